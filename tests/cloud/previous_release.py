"""The release that `tests/support/build-previous-release` names."""

import os
import re
from pathlib import Path

from processes import ROOT, run

SCRIPT = ROOT / "tests/support/build-previous-release"
COMMIT = re.search(r"^release=(\w+)$", SCRIPT.read_text(), re.MULTILINE)[1]


def previous_programs():
    """Their directory. The script also replaces those of an older release."""
    if named := os.environ.get("CASEMATE_PREVIOUS_BIN"):
        return Path(named)
    run(SCRIPT, timeout=3600)
    return Path(os.environ.get("CARGO_TARGET_DIR", ROOT / "target")) / "debug/previous"


def previous_text(file):
    return run("git", "show", f"{COMMIT}:{file.relative_to(ROOT)}", cwd=ROOT).stdout

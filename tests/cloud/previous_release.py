"""The release that `tests/support/build-previous-release` names."""

import contextlib
import os
import re
from pathlib import Path
from unittest import mock

from processes import BIN, ROOT, run

SCRIPT = ROOT / "tests/support/build-previous-release"
COMMIT = re.search(r"^release=(\w+)$", SCRIPT.read_text(), re.MULTILINE)[1]


def previous_programs():
    """Their directory. The script also replaces those of an older release."""
    if named := os.environ.get("CASEMATE_PREVIOUS_BIN"):
        return Path(named)
    run(SCRIPT, timeout=3600)
    return Path(os.environ.get("CARGO_TARGET_DIR", ROOT / "target")) / "debug/previous"


@contextlib.contextmanager
def previous_front_end(cloud):
    """Front ends that start inside run the previous release. They keep this release's daemon, because theirs may not open its data."""
    with mock.patch.dict(cloud.settings["hsms"], program=str(BIN / "casemate-hsmd")), mock.patch("installation.BIN", previous_programs()):
        yield

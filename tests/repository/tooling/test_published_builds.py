"""What keeps a release repeatable. The stage `reproducible` compiles the real programs."""

import os
import re
import shutil
import subprocess
from pathlib import Path

import pytest

ROOT = Path(__file__).resolve().parents[3]
BUILT = "# make dist\n# Rust: 1\naa  casemate\nbb  casemate-hsmd\n"


def test_every_action_is_pinned_to_a_commit():
    actions = [it for file in (ROOT / ".github").rglob("*.yml") for it in re.findall(r"uses: (?!\./)(.*)", file.read_text())]
    assert actions and [it for it in actions if not re.fullmatch(r"\S+@[0-9a-f]{40} # v\S+", it)] == []


def test_packaging_compiles_only_through_its_own_cargo():
    pattern = r'''(^|\s)cargo (build|"\$)|\["cargo"'''
    found = subprocess.check_output(["git", "grep", "--untracked", "-lP", pattern, "packaging"], cwd=ROOT, text=True)
    assert found.split() == ["packaging/cargo"]


@pytest.fixture
def check(tmp_path):
    """Runs check-programs in a checkout whose `make dist` writes BUILT."""
    for folder in "packaging", "target/dist":
        (tmp_path / folder).mkdir(parents=True)
    shutil.copy(ROOT / "packaging/check-programs", tmp_path / "packaging")
    (tmp_path / "packaging/compilers").write_text("#!/bin/sh\necho '# Rust: 1'\n")
    (tmp_path / "packaging/compilers").chmod(0o755)
    (tmp_path / "Cargo.toml").write_text('version = "1.0"\n')
    (tmp_path / "built").write_text(BUILT)
    (tmp_path / "Makefile").write_text("dist:\n\ttest -z '$(CASEMATE_BIN)'\n\tcp built target/dist/casemate-1.0.programs\n")

    def run(released):
        # The build overwrites this file.
        file = tmp_path / "target/dist/casemate-1.0.programs"
        file.write_text(released)
        environment = {"PATH": os.environ["PATH"], "CASEMATE_BIN": "/prebuilt"}
        return subprocess.run([tmp_path / "packaging/check-programs", file], env=environment, capture_output=True, text=True, check=False)

    return run


def test_the_same_programs_pass_also_from_another_compiler(check):
    same = check(BUILT)
    assert (same.returncode, same.stderr) == (0, "") and "all 2 files" in same.stdout

    other = check(BUILT.replace("Rust: 1", "Rust: 2"))
    assert other.returncode == 0 and "may differ:\n# Rust: 1" in other.stderr


@pytest.mark.parametrize(
    ("released", "message"),
    [
        (BUILT.replace("bb", "cc"), "-cc  casemate-hsmd\n+bb  casemate-hsmd"),
        (BUILT + "cc  casemate-cloud\n", "-cc  casemate-cloud"),
        (BUILT.replace("aa  casemate\n", ""), "+aa  casemate"),
        ("# make dist\n", "lists no program"),
        (BUILT.replace("dist", "install"), "is not a list of programs"),
        (BUILT.replace("dist", "appliance"), "put the release's casemate-appliance.packages beside"),
    ],
)
def test_any_other_list_fails(check, released, message):
    done = check(released)
    assert done.returncode == 1 and message in done.stderr

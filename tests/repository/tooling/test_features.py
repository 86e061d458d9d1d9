"""`make up`, `make cloud` and a test of one crate reuse the tests' build only if each crate has the same features in all of them."""

import subprocess
from pathlib import Path

ROOT = Path(__file__).resolve().parents[3]


def features(*selection):
    command = ["tests/support/cargo", "tree", "--locked", "--prefix=none", "--format={p} {f}", *selection]
    return {line.removesuffix(" (*)") for line in subprocess.check_output(command, cwd=ROOT, text=True).splitlines() if line}


def test_a_build_of_some_programs_has_the_features_of_the_whole_workspace():
    whole = features("--workspace", "--edges=normal,build,dev")
    some = features("--package=casemate-pkcs11", "--edges=normal,build")
    assert len(some) > 200
    assert some - whole == set(), "enable these crates' further features in tests/support/features/Cargo.toml"

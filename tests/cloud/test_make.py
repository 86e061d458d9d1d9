"""`make cloud` and `make up` in a checkout whose path has a space."""

import os
import re

import pytest
from processes import BIN, ROOT, loopback_network, run

pytestmark = pytest.mark.slow


@pytest.fixture
def shell(tmp_path):
    """Runs a script in such a checkout, whose programs are built. Returns what it has printed."""
    checkout = tmp_path / "a checkout"
    programs = checkout / "target/debug"
    programs.mkdir(parents=True)
    run("cp", "--recursive", "--parents", "Makefile", "tests/support", checkout, cwd=ROOT)
    # Copies, because a program resolves a link to itself.
    run("cp", *(BIN / it for it in ("casemate", "casemate-hsmd", "casemate-cloud", "libcasemate_pkcs11.so")), programs)
    with loopback_network() as network:
        path = os.pathsep.join(it for it in os.get_exec_path() if it != str(BIN))
        env = {"CASEMATE_BIN": str(programs), "CASEMATE_NETWORK": str(network), "CASEMATE_PASSWORD_ROUNDS": "1000", "PATH": path, "MAKELEVEL": "0"}
        yield lambda script: run("bash", "-euo", "pipefail", "-c", script, cwd=checkout, env=env).stdout
        for program in "casemate", "casemate-cloud":
            run(programs / program, "dev", "down", cwd=checkout, check=False)


def test_make_cloud_ends_with_one_next_step_that_works(shell):
    printed = shell("make cloud")
    (step,) = re.findall("^To point AWS clients at it: (.*)", printed, re.MULTILINE)
    assert printed.startswith("The local cloud is ready") and printed.endswith(f"{step}\n")
    assert "123456789012:key/" in shell(f"{step}; aws kms create-key")


def test_make_up_ends_with_one_block_of_next_steps_that_work_also_when_it_is_repeated(shell):
    for _ in range(2):
        before, steps = shell("make up").split("In this shell, try:\n")
        assert "Verified OK" in before and "export " not in before
        assert "label:      first" in shell(steps)

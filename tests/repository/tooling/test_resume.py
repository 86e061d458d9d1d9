"""The stage runner, on stages of a scratch repository."""

import os
import re
import subprocess
import sys
from pathlib import Path

import pytest

SUPPORT = Path(__file__).resolve().parents[2] / "support"
STAGES = f"""#!/usr/bin/env bash
set -euo pipefail
script=./stages target=$PWD/target reuse=${{REUSE:-unchanged}} reads_head=(installed)
needs_of() {{ [[ $1 != second ]] || echo build; }}
stage_build() {{ eval "${{BUILD:-}}"; }}
stage_first() {{ :; }}
stage_second() {{ eval "${{SECOND:-}}"; true; }}
stage_installed() {{ :; }}
stage_suite() {{ PYTHONPATH={SUPPORT}/python {sys.executable} -m pytest -p resume -p no:cacheprovider -n "${{WORKERS:-0}}" suite.py; }}
[[ $1 != --run ]] || {{ echo "$2" >>target/ran; "stage_$2"; exit; }}
. {SUPPORT}/runner
plan "$@"
run_in_background build
wait_for_background
has_failed || run_in_order "$@"
summarize
"""
SUITE = """
import os, pytest

@pytest.fixture(params=["good one", "call", "teardown"])
def name(request):
    yield request.param
    assert not (os.environ.get("BROKEN") and request.param == "teardown")

def test(name):
    open("target/ran", "a").write(name + "\\n")
    assert not (os.environ.get("BROKEN") and name == "call")
"""


class Checkout:
    def __init__(self, path):
        self.path = path
        for name, text in {"stages": STAGES, "suite.py": SUITE, ".gitignore": "target\n__pycache__\n", "source": ""}.items():
            (path / name).write_text(text)
        (path / "stages").chmod(0o755)
        (path / "target").mkdir()
        self.shell("git init")
        self.commit()

    def shell(self, script, code=0, **variables):
        env = {name: it for name, it in os.environ.items() if name not in ("REUSE", "WORKERS") and not name.startswith("GIT_")}
        env |= {"GIT_CONFIG_GLOBAL": os.devnull} | variables
        # A run in the background inherits an ignored SIGINT, which no shell can trap.
        command = ["env", "--default-signal=INT", "bash", "-c", script]
        done = subprocess.run(command, cwd=self.path, env=env, capture_output=True, text=True, check=False, start_new_session=True)
        assert done.returncode == code, done
        return done.stdout + done.stderr

    def commit(self):
        self.shell("git add -A; git -c user.name=test -c user.email=test@example.test commit --allow-empty -m test")
        self.head = self.shell("git rev-parse --short HEAD").strip()

    def run(self, stages, code=0, **variables):
        """Returns the stages and tests that ran."""
        (self.path / "target/ran").write_text("")
        self.printed = self.shell(f"exec ./stages {stages}", code, **variables)
        return (self.path / "target/ran").read_text().splitlines()


@pytest.fixture
def checkout(tmp_path):
    return Checkout(tmp_path)


@pytest.mark.parametrize(("end", "code"), [("trap 'exit 2' INT; kill -INT 0", 130), ("kill -KILL 0", -9), ("false", 1)])
def test_a_run_resumes_at_the_stage_that_did_not_pass(checkout, end, code):
    assert checkout.run("first second", code, SECOND=end) == ["build", "first", "second"]
    assert checkout.run("first second") == ["build", "second"]
    assert re.search(f"^first +reused from {checkout.head}$", checkout.printed, re.MULTILINE)
    assert checkout.run("first second") == []


@pytest.mark.parametrize("change", ["echo >source", "rm source", "touch 'new file'", "chmod +x source", "mv source other"])
def test_a_changed_file_ends_the_reuse_unless_that_is_requested(checkout, change):
    checkout.run("first")
    checkout.shell(change)
    assert checkout.run("first", REUSE="passed") == []
    assert f"reused from {checkout.head}, on other inputs" in checkout.printed
    assert checkout.run("first") == ["first"]
    assert checkout.run("first") == [] and f"reused from {checkout.head}+changes\n" in checkout.printed


def test_settings_count_as_inputs_and_the_commit_only_where_it_is_read(checkout):
    checkout.run("first installed")
    checkout.commit()
    assert checkout.run("first installed") == ["installed"]
    assert checkout.run("first", SEED="7") == ["first"]


def test_a_later_failure_replaces_a_pass(checkout):
    checkout.run("second")
    assert checkout.run("second", 1, REUSE="none", SECOND="false") == ["build", "second"]
    assert checkout.run("second", REUSE="passed") == ["build", "second"]


def test_a_pass_during_an_edit_counts_for_neither_version(checkout):
    for afterwards in "git checkout source", "true":
        checkout.run("second", REUSE="none", SECOND="echo >source")
        checkout.shell(afterwards)
        assert checkout.run("second") == ["build", "second"]


def test_two_runs_can_record_the_same_stage_at_once(checkout):
    # The first run's mv starts the second run, which then records the shared build before it.
    second = 'mkdir target/once 2>/dev/null && ./stages "second" >target/second'
    checkout.shell(f"mv() {{ {second}; command mv \"$@\"; }}; export -f mv; ./stages second")
    assert "2 passed, 0 failed" in checkout.shell("cat target/second")


def test_a_failed_build_and_unknown_names_run_no_stage(checkout):
    assert checkout.run("second", 1, BUILD="false") == ["build"] and re.search("second +did not run", checkout.printed)
    assert checkout.run("first third", 2) == [] and "unknown stage 'third'" in checkout.printed
    assert checkout.run("first", 2, REUSE="all") == [] and "REUSE must be" in checkout.printed


@pytest.mark.parametrize("workers", ["0", "2"])
def test_a_python_suite_repeats_only_the_tests_that_did_not_pass(checkout, workers):
    assert len(checkout.run("suite", 1, BROKEN="1", WORKERS=workers)) == 4
    assert sorted(checkout.run("suite", WORKERS=workers)) == ["call", "suite", "teardown"]
    assert f"1 tests reused from {checkout.head}" in checkout.printed


def test_tests_that_passed_on_other_inputs_do_not_count_for_these(checkout):
    checkout.run("suite", 1, BROKEN="1")
    checkout.shell("echo >source")
    assert "good one" not in checkout.run("suite", REUSE="passed")
    assert "good one" in checkout.run("suite")

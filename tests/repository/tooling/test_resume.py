"""The stage runner, on stages of a scratch repository."""

import os
import re
import subprocess
import sys
from pathlib import Path

import pytest

ROOT = Path(__file__).resolve().parents[3]
SUPPORT = ROOT / "tests/support"
STAGES = f"""#!/usr/bin/env bash
set -euo pipefail
script=./stages target=$PWD/target reuse=${{REUSE:-unchanged}} reads_head=(installed)
needs_of() {{ [[ $1 != second ]] || echo build; }}
stage_build() {{ eval "${{BUILD:-}}"; }}
stage_first() {{ eval "${{FIRST:-}}"; }}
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
    if name == "good one":
        open("docs/a.md").close()
    assert not (os.environ.get("BROKEN") and name == "call")
"""


class Checkout:
    def __init__(self, path):
        self.path = path
        (path / "docs").mkdir()
        files = {"stages": STAGES, "suite.py": SUITE, ".gitignore": "target\n__pycache__\n"}
        for name, text in (files | dict.fromkeys(["source", "README.md", "docs/a.md", "docs/b.md"], "")).items():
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


@pytest.mark.parametrize("change", ["echo >source", "rm source", "touch 'new file'", "chmod +x source", "mv source other", "mv docs/{a,c}.md"])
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


def test_a_page_ends_the_reuse_of_only_the_stages_that_read_it(checkout):
    checkout.run("first second", FIRST="cat docs/a.md", SECOND="cd docs; cat a.md ../README.md")
    checkout.shell("echo >docs/b.md")
    assert checkout.run("first second") == []

    checkout.shell("echo >README.md")
    assert checkout.run("first second", REUSE="passed") == [] and checkout.printed.count("on other inputs") == 2
    assert checkout.run("first second") == ["build", "second"]

    # `second` has read no page in its last run.
    checkout.shell("echo >docs/a.md")
    assert checkout.run("first second") == ["first"]


def test_a_stage_depends_on_every_page_if_its_reads_cannot_be_observed(checkout):
    # The watcher does not start without its standard library.
    checkout.run("first", PYTHONHOME=os.devnull)
    assert checkout.run("first") == []

    checkout.shell("echo >docs/b.md")
    assert checkout.run("first") == ["first"]


def test_a_pass_on_a_page_that_was_edited_during_the_run_is_not_reused(checkout):
    checkout.run("first second", FIRST="echo >docs/a.md", SECOND="cat docs/a.md")
    checkout.shell("git checkout docs/a.md")
    assert checkout.run("second") == ["build", "second"]


def test_no_program_embeds_a_page():
    """The compiler would read that page instead of the stage, which would then not depend on it."""
    names = subprocess.check_output(["git", "grep", "-lE", "include_(str|bytes)!", "*.rs"], cwd=ROOT, text=True).splitlines()
    assert [name for name in names if re.search(r'include_(str|bytes)!\([^;]*\.md"', (ROOT / name).read_text())] == []


def test_a_tag_reuses_nothing(checkout):
    checkout.run("first")
    checkout.shell("git tag v1.0.0")
    assert checkout.run("first") == checkout.run("first", REUSE="passed") == ["first"]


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


def test_a_reused_test_still_depends_on_the_page_that_it_read(checkout):
    checkout.run("suite", 1, BROKEN="1")
    assert "good one" not in checkout.run("suite")

    checkout.shell("echo >docs/a.md")
    assert "good one" in checkout.run("suite")


def test_the_playbooks_installations_share_one_build_and_resume_separately(checkout):
    """Runs the real list of stages, with scripts that only note their names."""
    scripts = sorted(it.name for it in (ROOT / "tests/deployment/playbook").iterdir() if it.is_file() and "source=site\n" in it.read_text())
    (checkout.path / "target/stub").write_text('#!/bin/sh\necho "${0#tests/}" "$@" >>target/ran\n[ "${0##*/}" != "$FAILS" ]\n')
    checkout.shell(f"""set -e; chmod +x target/stub; mkdir -p tests/support/setup tests/deployment/packages tests/deployment/playbook
        cp {SUPPORT}/{{stages,runner,results,watch-pages}} tests/support
        for it in support/{{cargo,build-previous-release,setup/install,setup/require}} deployment/packages/run \
            deployment/playbook/{{checks,{",".join(scripts)}}}; do cp target/stub tests/$it; done
        install -D /dev/null target/debug/casemate
        printf '#!/bin/sh\\nexec tests/support/stages "$@"' >stages""")

    def run(code, fails):
        ran = checkout.run("playbook", code, FAILS=fails, CARGO_TARGET_DIR=str(checkout.path / "target"))
        return [it.removeprefix("deployment/").removeprefix("playbook/") for it in ran if it.startswith("deployment/")]

    assert run(1, "run") == ["checks", "packages/run dist"] and checkout.printed.count("did not run") == 10

    built, *installed = run(1, "next-debian")
    assert built == "packages/run dist" and sorted(installed) == sorted(["previous unsealed", *scripts])

    assert run(0, "") == ["packages/run dist", "next-debian"]

"""A pytest plugin that records each test that passes, and leaves out those that are recorded already.

tests/support/results owns the file, and keeps in it only what may be reused.
"""

import os
from pathlib import Path

import pytest


class Resume:
    def __init__(self, file, origin):
        self.file, self.origin, self.called = file, origin, set()
        self.passed = [line.split(" ", 2)[2] for line in file.read_text().splitlines()]

    def pytest_configure_node(self, node):
        node.workerinput["passed"] = self.passed

    def pytest_runtest_logreport(self, report):
        if report.passed and report.when == "call":
            self.called.add(report.nodeid)
        elif report.passed and report.when == "teardown" and report.nodeid in self.called:
            with self.file.open("a") as file:
                print(self.origin, report.nodeid, file=file)

    def pytest_sessionfinish(self, session):
        if self.passed and session.exitstatus == pytest.ExitCode.NO_TESTS_COLLECTED:
            session.exitstatus = pytest.ExitCode.OK


PASSED = pytest.StashKey()


def pytest_configure(config):
    # Neither the workers nor a pytest that a test starts may write to the file.
    if file := os.environ.pop("PASSED_TESTS", None):
        resume = Resume(Path(file), os.environ["PASSED_TESTS_ORIGIN"])
        config.pluginmanager.register(resume)
        config.stash[PASSED] = resume.passed
    else:
        config.stash[PASSED] = getattr(config, "workerinput", {}).get("passed", [])


def pytest_collection_modifyitems(config, items):
    passed = set(config.stash[PASSED])
    config.hook.pytest_deselected(items=[it for it in items if it.nodeid in passed])
    items[:] = [it for it in items if it.nodeid not in passed]

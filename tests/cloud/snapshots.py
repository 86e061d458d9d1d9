"""Snapshots of an installation's parts, as a hypervisor or a file system takes them."""

import shutil
import tempfile
from pathlib import Path

from backup_store import kill_everything, store_directory
from disasters import wrong_clock
from processes import BIN, run

# What the operator and the customers keep elsewhere.
ELSEWHERE = ("*.toml", "*.key", "*.pub", "log-*", "tmp*")
PARTS = {
    "database": "metadata.sqlite*",
    "service HSMs": "instances/service-*/data",
    "a tenant's HSMs": "instances/hsm-*/data",
    "store": "*",
    "credentials": "credentials.json",
    "machine": "*",
}


def paths(cloud, part):
    root = store_directory(cloud) if part == "store" else cloud.directory
    return [it for it in root.glob(PARTS[part]) if not any(map(it.match, ELSEWHERE))]


def empty(cloud, part):
    """Leaves everything stopped."""
    kill_everything(cloud)
    for path in paths(cloud, part):
        shutil.rmtree(path) if path.is_dir() else path.unlink()


class Snapshot:
    """Taking it and returning to it leave everything stopped."""

    def __init__(self, cloud, part):
        kill_everything(cloud)
        directory = Path(tempfile.mkdtemp(dir=cloud.directory))
        self.cloud, self.part = cloud, part
        self.copies = {path: directory / str(index) for index, path in enumerate(paths(cloud, part))}
        assert self.copies
        for path, copy in self.copies.items():
            run("cp", "-a", path, copy)

    def roll_back(self):
        empty(self.cloud, self.part)
        for path, copy in self.copies.items():
            run("cp", "-a", copy, path)


class PostgresSnapshot:
    """The server runs again after each step."""

    def __init__(self, server):
        self.server = server
        self.copy("data", "snapshot")

    def copy(self, source, target):
        self.server.kill()
        run("rm", "-rf", target, cwd=self.server.directory)
        run("cp", "-a", source, target, cwd=self.server.directory)
        self.server.start()

    def roll_back(self):
        self.copy("snapshot", "data")


def start_later(cloud, days):
    """Restarts everything with clocks that are that many days ahead. Returns the environment for commands."""
    kill_everything(cloud)
    late = wrong_clock(f"+{days}d") | {"NO_FAKE_STAT": "1"}
    # A front end does not pass its environment on to the HSMs.
    (program := cloud.directory / "casemate-hsmd-late").write_text(f'#!/bin/sh\nexec env {" ".join(map("=".join, late.items()))} {BIN}/casemate-hsmd "$@"\n')
    program.chmod(0o755)
    cloud.settings["hsms"]["program"], cloud.front_end.environment = str(program), late
    cloud.front_end.start()
    return late

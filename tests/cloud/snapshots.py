"""Snapshots of an installation's parts, as a hypervisor or a file system takes them."""

import shutil
import tempfile
from pathlib import Path

from backup_store import kill_everything, store_directory
from processes import run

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

"""Snapshots of the disks of a cluster's hosts, as a hypervisor takes them."""

import contextlib
import os
import re
import shutil
import signal
from collections.abc import Iterator
from pathlib import Path

from pool import Host

# The first two fields of the message in a host's claim file (crates/hsm/hsmd/src/standby/record.rs).
CLAIM = re.compile(rb"\n[\x80-\xff]*.\n.(?P<daemon>[\w-]+)\x12.(?P<cluster>[\w-]+)", re.DOTALL)


def daemons_of(cluster: str, hosts: list[Host]) -> dict[int, str]:
    """By host. It reads the disks, because `status` does not list the daemon of a host that is down."""
    daemons = {}
    for index, host in enumerate(hosts):
        with contextlib.suppress(FileNotFoundError):
            claim = CLAIM.match((host.directory / "data/claim").read_bytes())
            assert claim, f"the claim of host {index} has an unknown format"
            if claim["cluster"].decode() == cluster:
                daemons[index] = claim["daemon"].decode()
    return daemons


def take(cluster: str, hosts: list[Host], directory: Path) -> dict[int, str]:
    """Copies all of the cluster's disks as of one moment, and returns their daemons."""
    daemons = daemons_of(cluster, hosts)
    with contextlib.ExitStack() as stack:
        for index in daemons:
            stack.enter_context(frozen(hosts[index]))
        for index, daemon in daemons.items():
            shutil.copytree(hosts[index].directory / "data", directory / daemon)
    return daemons


def put_back(daemon: str, host: Host, directory: Path) -> None:
    """The host must be down."""
    host.wipe()
    shutil.copytree(directory / daemon, host.directory / "data")


@contextlib.contextmanager
def frozen(host: Host) -> Iterator[None]:
    with host.supervisor.lock:
        process = host.supervisor.process
        process.send_signal(signal.SIGSTOP)
        try:
            if process.returncode is None:
                with contextlib.suppress(ChildProcessError):
                    os.waitid(os.P_PID, process.pid, os.WSTOPPED | os.WEXITED | os.WNOWAIT)
            yield
        finally:
            process.send_signal(signal.SIGCONT)

"""CPU quotas, with which processes on one machine stand for machines of their own."""

import contextlib
import sys
from collections.abc import Iterator
from pathlib import Path

PERIOD_MICROS = 100_000
CGROUPS_V1, CGROUPS_V2 = Path("/sys/fs/cgroup/cpu"), Path("/sys/fs/cgroup")


@contextlib.contextmanager
def cpu_quota(pid: int, percent: int) -> Iterator[None]:
    """Limits a process to a share of one core. The children that it already has are not limited."""
    root, quota = (CGROUPS_V1, "cpu.cfs_quota_us") if CGROUPS_V1.exists() else (CGROUPS_V2, "cpu.max")
    group = root / f"casemate-bench-{pid}"
    try:
        group.mkdir()
    except OSError as error:
        sys.exit(f"cannot create a cgroup, which needs root: {error}")
    try:
        (group / quota).write_text(str(PERIOD_MICROS * percent // 100))
        (group / "cgroup.procs").write_text(str(pid))
        yield
    finally:
        for member in (group / "cgroup.procs").read_text().split():
            (root / "cgroup.procs").write_text(member)
        group.rmdir()

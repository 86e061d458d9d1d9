"""Running programs and waiting for their effects."""

import contextlib
import fcntl
import os
import random
import subprocess
import tempfile
import time
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
BIN = Path(os.environ.get("CASEMATE_BIN", ROOT / "target/debug"))
# In a user namespace, root would lose its access to the files of other users, such as PostgreSQL's socket.
UNSHARE = ["unshare", "--map-root-user"] if os.getuid() else ["unshare"]


def run(*command, check=True, env=None, timeout=300, **options):
    done = subprocess.run(
        list(map(str, command)),
        capture_output=True,
        text=True,
        check=False,
        timeout=timeout,
        env=os.environ | (env or {}),
        **options,
    )
    assert not check or done.returncode == 0, f"{command}:\n{done.stdout}{done.stderr}"
    return done


def wait_for(condition, describe=lambda: "", timeout=120):
    """Returns the first true result of `condition`."""
    deadline = time.monotonic() + timeout
    while not (result := condition()):
        assert time.monotonic() < deadline, f"timed out: {describe()}"
        time.sleep(0.1)
    return result


@contextlib.contextmanager
def loopback_network(fixed=None):
    """Reserves 127.M.0.0/16 with the lock files that the other suites use, and yields M. Waits for a `fixed` one."""
    locks = Path(tempfile.gettempdir()) / f"casemate-networks-{os.getuid()}"
    locks.mkdir(mode=0o700, exist_ok=True)
    for number in [fixed] if fixed else random.sample(range(10, 251), 241):
        with open(locks / str(number), "w") as lock:
            try:
                fcntl.flock(lock, fcntl.LOCK_EX | (0 if fixed else fcntl.LOCK_NB))
            except BlockingIOError:
                continue
            if not run("ss", "-Hltn", f"src 127.{number}.0.0/16").stdout:
                yield number
                return
    raise RuntimeError("no free loopback network")

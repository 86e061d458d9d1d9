"""Commands, waits, files and units on a managed machine."""

import grp
import os
import pwd
import subprocess
import tempfile
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any, TypeVar

from ansible.module_utils.basic import AnsibleModule

T = TypeVar("T")
COMMAND_SECONDS = 150
WAIT_SECONDS = 300


class StepError(Exception):
    """Its message is shown to the operator."""


class UnloggedModule(AnsibleModule):
    def log(self, msg: str, log_args: object = None) -> None:
        """Ansible writes a module's arguments to the journal, and fails to hide a nested secret that has several lines."""


def serve(task: Callable[..., dict[str, Any]], **arguments: dict[str, Any]) -> None:
    """Runs a function as an Ansible module."""
    module = UnloggedModule(argument_spec=arguments)
    try:
        module.exit_json(**task(**module.params))
    except (StepError, OSError) as error:
        module.fail_json(msg=str(error))


def run(*command: str, codes: tuple[int, ...] = (0,), stdin: str = "") -> str:
    """Returns the standard output, which may be secret and so is in no error."""
    try:
        done = subprocess.run(command, input=stdin, capture_output=True, text=True, cwd="/", timeout=COMMAND_SECONDS, check=False)
    except subprocess.TimeoutExpired as error:
        raise StepError(str(error)) from None
    if done.returncode not in codes:
        raise StepError(f"`{' '.join(command)}` exited with {done.returncode}: {done.stderr.strip()}")
    return done.stdout


def retry(attempt: Callable[[], T], steady_seconds: float = 0, seconds: int = WAIT_SECONDS) -> T:
    """Repeats an attempt until it has succeeded for `steady_seconds` without a failure."""
    deadline, since = time.monotonic() + seconds, None
    while True:
        try:
            result = attempt()
            since = since or time.monotonic()
            if time.monotonic() - since >= steady_seconds:
                return result
        except (StepError, OSError) as error:
            since = None
            if time.monotonic() > deadline:
                raise StepError(f"gave up after {seconds} seconds: {error}") from None
        time.sleep(1)


def write(path: Path, content: bytes, mode: int, owner: str = "root", group: str = "root") -> bool:
    """Replaces a file atomically, unless it is already as wanted. Returns whether it did."""
    ids = pwd.getpwnam(owner).pw_uid, grp.getgrnam(group).gr_gid
    if path.exists():
        found = path.stat()
        if (found.st_uid, found.st_gid) == ids and found.st_mode & 0o777 == mode and path.read_bytes() == content:
            return False
    for directory in reversed(path.parents):
        if not directory.exists():
            directory.mkdir()
            directory.chmod(0o755)
    with tempfile.NamedTemporaryFile(dir=path.parent, prefix=".", delete=False) as new:
        new.write(content)
        new.flush()
        os.fchown(new.fileno(), *ids)
        os.fchmod(new.fileno(), mode)
        os.fsync(new.fileno())
    os.replace(new.name, path)
    parent = os.open(path.parent, os.O_RDONLY)
    os.fsync(parent)
    os.close(parent)
    return True


def is_newer(files: list[str], moment: float) -> bool:
    """Compares the inodes' change times, because dpkg preserves modification times."""
    return any(os.path.exists(file) and os.stat(file).st_ctime > moment for file in files)


class Unit:
    """A systemd service, as it was when this object was created."""

    def __init__(self, name: str) -> None:
        wanted = "--property=ActiveState,UnitFileState,NeedDaemonReload,ExecMainStartTimestamp"
        self.name = name
        self.state = dict(line.split("=", 1) for line in run("systemctl", "show", "--timestamp=us+utc", wanted, name).splitlines())

    def started_at(self) -> float:
        return float(run("date", "+%s.%N", "--date", self.state["ExecMainStartTimestamp"]))

    def is_running(self) -> bool:
        return self.state["ActiveState"] in ("active", "activating", "reloading") and bool(self.state["ExecMainStartTimestamp"])

    def reload_for(self, files: list[str]) -> bool:
        """Reloads it if it has not read these files yet. Returns whether it did."""
        reloaded = Path(f"/run/casemate-reloaded-{self.name}")
        if not is_newer(files, max(self.started_at(), reloaded.stat().st_mtime if reloaded.exists() else 0)):
            return False
        self.control("reload")
        reloaded.touch()
        return True

    def control(self, *action: str) -> None:
        if self.state["NeedDaemonReload"] == "yes":
            run("systemctl", "daemon-reload")
        run("systemctl", *action, self.name)

    def start(self, *options: str) -> bool:
        """Enables and starts it. Returns whether that was necessary."""
        if (self.state["ActiveState"], self.state["UnitFileState"]) == ("active", "enabled"):
            return False
        self.control("enable", "--now", *options)
        return True

"""A run's installation: two front ends with their links to a replicated database, a pool in three zones, an S3 store and a trail."""

import collections
import contextlib
import datetime
import hashlib
import json
import re
import shutil
import signal
import subprocess
import tempfile
import threading
import time
from collections.abc import Iterable, Iterator
from pathlib import Path
from typing import Any

from database_link import DatabaseLink
from history import METADATA, Command, Daemon, DiskLost, HostDown, HostUp, Merged, Recorder, Recovery
from linked_pool import LinkedPool
from log_pipe import LogPipe
from pool import Host
from processes import BIN, loopback_network, run
from recorded_store import RecordedStore
from replicated_database import ROLES, ReplicatedDatabase, url_of
from shared_disk import SharedDisk
from surviving_copies import CHOOSING_COMMANDS
from trail_store import TrailStore

ZONES = "abc"
# Each zone has a host for a service HSM, one for a customer's HSM or witness, and a spare.
HOSTS_PER_ZONE = 3
# Shorter than many outages of a run, so that HSMs are replaced.
GRACE_SECONDS = 8
COMMAND_SECONDS = 700
TIME = r"\d{4}-\d\d-\d\dT[\d:.]+Z"
COPY = re.compile(rf"^copy (\S+) ({TIME}) ", re.MULTILINE)


def parse_time(text: str) -> float:
    return datetime.datetime.fromisoformat(text).timestamp()


def format_time(seconds: float) -> str:
    return datetime.datetime.fromtimestamp(seconds, datetime.UTC).isoformat(timespec="milliseconds").replace("+00:00", "Z")


def reported_copies(output: str) -> dict[str, float]:
    """The times of the copies that `restore all` or `cluster recover` has used, by stream."""
    return {stream: parse_time(text) for stream, text in COPY.findall(output)}


def reported_merges(began: float, output: str) -> list[Merged]:
    """The clusters' chains that `restore merge` has read. A cluster's offers come in the order of its copies."""
    offers = collections.defaultdict(list)
    for stream, backup in re.findall(r"^offered (\S+) (\S+)", output, re.MULTILINE):
        offers[stream].append(backup)
    copies = [(stream, parse_time(text)) for stream, text in COPY.findall(output) if stream != METADATA]
    return [Merged(began, stream, copy_time, offers[stream].pop(0) if offers[stream] else None) for stream, copy_time in copies]


class Testbed(contextlib.ExitStack):
    """A context manager. Hosts and front ends are known by their index, and stay down until their last fault ends."""

    def __init__(self, recorder: Recorder, logs: Path) -> None:
        super().__init__()
        self.recorder, self.logs = recorder, logs
        # There is one operator, who does one thing at a time.
        self.operator = threading.RLock()
        self.hosts_lock, self.front_ends_lock = threading.RLock(), threading.RLock()
        self.host_faults: collections.Counter[int] = collections.Counter()
        self.front_end_faults: collections.Counter[int] = collections.Counter()
        self.is_ending = threading.Event()
        # The daemons as `status` last listed them.
        self.daemons: list[Daemon] = []
        self.moves = 0
        # The command that the operator owes a copy from before `rotate credentials`.
        self.catch_up: list[str] = []

    def start(self, s3: Any, backup: dict[str, Any], prefix: str) -> None:
        network = self.enter_context(loopback_network())
        self.store = self.enter_context(RecordedStore(f"127.{network}.1.1", s3, prefix, self.recorder))
        self.database = self.enter_context(ReplicatedDatabase(f"127.{network}.2.1", f"127.{network}.2.2"))
        self.links = [self.enter_context(DatabaseLink(index, self.database.servers, self.recorder)) for index in range(len(ROLES))]
        urls = [url_of(role, link.addresses) for role, link in zip(ROLES, self.links, strict=True)]
        hosts, hsms = [Host(zone) for zone in ZONES * HOSTS_PER_ZONE], {"service_hsms": 3, "grace_seconds": GRACE_SECONDS}
        self.trail = TrailStore(Path(self.enter_context(tempfile.TemporaryDirectory(prefix="casemate-trail-"))))
        stores = {"backup": backup | self.store.settings} | self.trail.settings
        self.cloud = LinkedPool(hosts, urls, hsms=hsms, database=self.database.url, **stores)
        self.cloud.front_end.rename_host("second")
        self.disk = self.cloud.enter_context(SharedDisk(self.cloud.directory / "hosts"))

        pipes = Path(self.enter_context(tempfile.TemporaryDirectory(prefix="casemate-logs-")))
        self.log_pipes = [self.cloud.enter_context(LogPipe(pipes / it.log.name, it.log)) for it in self.cloud.front_ends]
        for front_end, pipe in zip(self.cloud.front_ends, self.log_pipes, strict=True):
            front_end.wrapper += pipe.wrapper

        self.enter_context(self.cloud)
        self.drill_network = f"127.{network}.128.0/17"
        self.callback(self.save_logs)
        # The newest comes first. Only the first `needed_keys` of them may be needed for the newest backup.
        self.recovery_keys: list[Path] = [self.cloud.recovery_key]
        self.needed_keys = 1
        self.newest_key_is_in_use = True

    def save_logs(self) -> None:
        for log in self.cloud.directory.glob("log-*"):
            shutil.copy(log, self.logs / f"front-end-{log.name.removeprefix('log-')}.log")
        for index, host in enumerate(self.cloud.hosts):
            shutil.copy(host.directory / "log", self.logs / f"host-{index}.log")

    def pause(self, seconds: float) -> None:
        self.is_ending.wait(seconds)

    def command(self, *words: object, remedy: bool = False, at: float | None = None, kill_after: float | None = None) -> Command:
        """Runs `casemate-cloud` as the operator, and records the recoveries that it reports."""
        with self.operator:
            began, arguments = time.time(), list(map(str, words))
            try:
                done = self.cloud.command(*arguments, check=False, timeout=kill_after or COMMAND_SECONDS)
            except subprocess.TimeoutExpired as killed:
                if not kill_after:
                    raise
                done = subprocess.CompletedProcess(arguments, -signal.SIGKILL, (killed.stdout or b"").decode(), "")
            if "have the current secrets" in done.stdout:
                self.catch_up = []
            elif "`casemate-cloud rotate credentials --catch-up" in done.stdout:
                self.catch_up = ["rotate", "credentials", "--catch-up"]
            command = Command(began, time.time(), arguments, done.returncode, done.stdout + done.stderr, remedy)
        self.recorder.add(command)
        if arguments[:2] == ["restore", "merge"]:
            for merged in reported_merges(began, done.stdout):
                self.recorder.add(merged)
        elif (name := " ".join(arguments[:2])) in CHOOSING_COMMANDS:
            for stream, copy_time in reported_copies(done.stdout).items():
                self.recorder.add(Recovery(began, command.ended, stream, copy_time, name, at))
        return command

    def oldest_credentials_in_use(self) -> int:
        credentials = json.loads((self.cloud.directory / "credentials.json").read_text())
        return len(credentials.get("retired_generations", [])) - int(credentials.get("rotation", {}).get("stage") == "moving")

    @contextlib.contextmanager
    def hosts_down(self, indexes: Iterable[int], lose_disks: bool = False) -> Iterator[None]:
        chosen = list(indexes)
        with self.hosts_lock:
            for index in chosen:
                self.host_faults[index] += 1
                self.recorder.add(HostDown(time.time(), index))
                self.cloud.hosts[index].kill()
            for index in chosen if lose_disks else []:
                self.recorder.add(DiskLost(time.time(), index))
                with contextlib.suppress(FileNotFoundError):
                    self.cloud.hosts[index].wipe()
        try:
            yield
        finally:
            with self.hosts_lock:
                for index in chosen:
                    self.host_faults[index] -= 1
                    if not self.host_faults[index]:
                        self.cloud.hosts[index].start()
                        self.recorder.add(HostUp(time.time(), index))

    @contextlib.contextmanager
    def front_ends_down(self, indexes: Iterable[int] = (0, 1), orderly: bool = True) -> Iterator[None]:
        chosen = list(indexes)
        with self.front_ends_lock:
            # They stop side by side, because each waits for its calls to time out while the HSMs are down.
            for index in chosen:
                self.front_end_faults[index] += 1
                if orderly:
                    self.cloud.front_ends[index].process.terminate()
            deadline = time.monotonic() + (30 if orderly else 0)
            for front_end in (self.cloud.front_ends[index] for index in chosen):
                with contextlib.suppress(Exception):
                    front_end.process.wait(max(deadline - time.monotonic(), 0))
                front_end.kill()
        try:
            yield
        finally:
            with self.front_ends_lock:
                self.front_end_faults.subtract(chosen)
                self.start_front_ends()

    def start_front_ends(self) -> None:
        """Starts those that should run and do not, as a service manager does."""
        with self.front_ends_lock:
            for index, front_end in enumerate(self.cloud.front_ends):
                if not self.front_end_faults[index] and front_end.process.poll() is not None:
                    front_end.start(wait=False)

    def note_recovery_key(self, key: Path) -> None:
        if key not in self.recovery_keys:
            self.recovery_keys.insert(0, key)
            self.needed_keys += 1
            self.newest_key_is_in_use = True
            self.cloud.name_recovery_key(key)

    def name_current_recovery_key(self) -> None:
        """Has the hosts name the operator's key that the credentials have. A restore can go back to an earlier one."""
        public_key = json.loads((self.cloud.directory / "credentials.json").read_text())["recovery_key"]
        current = hashlib.sha256(bytes.fromhex(public_key)).hexdigest()
        for key in self.recovery_keys:
            if run(BIN / "casemate-cloud", "pool", "fingerprint", key).stdout.strip() == current:
                self.cloud.name_recovery_key(key)

    def restart_front_ends(self) -> None:
        for index in range(len(self.cloud.front_ends)):
            with self.front_ends_down([index]):
                pass

    def list_hosts(self) -> None:
        """Writes `pool.hosts`, which front ends read when they start."""
        self.cloud.settings["pool"] |= {"hosts": [{"address": host.address, "zone": host.zone} for host in self.cloud.hosts]}
        for front_end in self.cloud.front_ends:
            front_end.configure()

    def address_of(self, index: int) -> str:
        return f"127.{self.cloud.network}.{128 + self.moves}.{index + 1}"

    def add_host(self, zone: str) -> None:
        with self.operator:
            host = Host(zone)
            host.address = self.address_of(len(self.cloud.hosts))
            host.directory = self.cloud.directory / "hosts" / host.address
            host.directory.mkdir()
            self.cloud.hosts.append(host)
            self.cloud.callback(host.kill)
            self.list_hosts()
            self.cloud.configure(host)
            self.name_current_recovery_key()
            host.start()
            self.restart_front_ends()

    def move_hosts(self) -> None:
        """Gives every host a new address. They must be down."""
        self.moves += 1
        for index, host in enumerate(self.cloud.hosts):
            host.address = self.address_of(index)
        self.list_hosts()
        for host in self.cloud.hosts:
            self.cloud.configure(host)

    def lose_front_end_disks(self) -> None:
        """Leaves the configuration, the recovery keys, the logs, and what belongs to hosts and customers."""
        for path in self.cloud.directory.iterdir():
            if path.suffix not in (".toml", ".key") and not path.name.startswith(("log-", "tmp", "hosts")):
                shutil.rmtree(path) if path.is_dir() else path.unlink()

"""The faults and operator commands of a run. To add one, write a function and put it in `KINDS`."""

import random
import shutil
import tempfile
import time
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path

import disk_snapshots
import rotation
from checker import READ_BACK_NOTICE
from claim_rules import EVIDENCE_AGE, SERVED_NOTICE
from crowd import listing_grants
from customer import Customer
from database_link import DIRECTIONS
from faulty_s3 import UNREADABLE
from history import (
    CONNECTION_LIMIT,
    FULL_DISK,
    LINK_STALL,
    LOCKED_TABLE,
    METADATA,
    SERVICE,
    SNAPSHOT,
    STALLED_LOG,
    DiskLost,
    Outage,
    Problem,
    Recovery,
    Restart,
)
from replicated_database import POOL_SIZE
from serving_rules import CACHE_STALENESS_SECONDS
from testbed import ZONES, Testbed, format_time

RESTORE_ATTEMPTS, RESTORE_PAUSE_SECONDS = 6, 5
# Enough for a few samples of `status`.
NOTICE_MARGIN_SECONDS = 10
# Long enough for a false claim of `status` to be a finding.
OUTAGE_SECONDS, REFUSAL_SECONDS = EVIDENCE_AGE + 5, SERVED_NOTICE + 10
# Long enough for abandoned statements to use up the server's connections, and for the caches to expire after that.
LOCK_SECONDS = 40 + CACHE_STALENESS_SECONDS
# The poll needs one connection, and a write may need two.
CONNECTIONS_MIN = 3


class Abandoned(Exception):
    """The installation is down for good, and a `Problem` says why."""


@dataclass(frozen=True)
class Occasion:
    """One occurrence of a fault."""

    bed: Testbed
    customer: Customer
    chance: random.Random
    duration: float
    # The starts of this round and the earlier ones.
    round_times: list[float]

    def hosts_of(self, stream: str, witnesses: bool = True) -> list[int]:
        return sorted(it.host for it in self.bed.daemons if it.stream == stream and it.is_running and (witnesses or not it.is_witness))

    def some(self, hosts: list[int], count: int = 1) -> list[int]:
        return self.chance.sample(hosts, min(count, len(hosts)))

    def any_member(self) -> list[int]:
        return self.some(self.hosts_of(self.chance.choice([SERVICE, self.customer.cluster.id])))

    def take_down(self, hosts: list[int], seconds: float, lose_disks: bool = False) -> str:
        with self.bed.hosts_down(hosts, lose_disks):
            self.bed.pause(seconds)
        return f"hosts {hosts}"


def reboot_host(it: Occasion) -> str:
    return it.take_down(it.any_member(), it.duration)


def lose_host(it: Occasion) -> str:
    return it.take_down(it.any_member(), it.duration, lose_disks=True)


def stop_zone(it: Occasion) -> str:
    zone = it.chance.choice(ZONES)
    return it.take_down([index for index, host in enumerate(it.bed.cloud.hosts) if host.zone == zone], it.duration + 5)


def stop_customer_hosts(it: Occasion) -> str:
    return it.take_down(it.hosts_of(it.customer.cluster.id), it.duration)


def lose_customer_disks(it: Occasion) -> str:
    return it.take_down(it.some(it.hosts_of(it.customer.cluster.id, witnesses=False), it.chance.randint(1, 3)), 1, lose_disks=True)


def lose_service_disks(it: Occasion) -> str:
    return it.take_down(it.some(it.hosts_of(SERVICE), it.chance.randint(1, 3)), 1, lose_disks=True)


def roll_back_cluster(it: Occasion, stream: str) -> str:
    """The operator knows how old the snapshot is, so that time counts as reported. A disk that was lost since stays lost."""
    bed, hosts = it.bed, it.bed.cloud.hosts
    with tempfile.TemporaryDirectory(prefix="casemate-snapshot-") as directory:
        with bed.operator, bed.hosts_lock:
            credentials, copy_time = bed.oldest_credentials_in_use(), time.time()
            copied = disk_snapshots.take(stream, hosts, Path(directory))
        bed.pause(it.duration)
        with bed.operator, bed.hosts_lock:
            daemons = disk_snapshots.daemons_of(stream, hosts)
            if not daemons or daemons.items() - copied.items():
                return "overtaken by a change of members"
            if bed.oldest_credentials_in_use() != credentials:
                return "overtaken by new passphrases"
            with bed.hosts_down(daemons):
                began = time.time()
                for index, daemon in daemons.items():
                    bed.recorder.add(DiskLost(began, index))
                    disk_snapshots.put_back(daemon, hosts[index], Path(directory))
                bed.recorder.add(Recovery(began, time.time(), stream, copy_time, SNAPSHOT))
    return f"hosts {list(daemons)}, back by {began - copy_time:.0f} s"


def move_hosts(it: Occasion) -> str:
    with it.bed.operator, it.bed.front_ends_down(), it.bed.hosts_down(range(len(it.bed.cloud.hosts))):
        it.bed.move_hosts()
    return f"from {it.bed.address_of(0)} on"


def kill_front_end(it: Occasion) -> str:
    index = it.chance.randrange(len(it.bed.cloud.front_ends))
    with it.bed.front_ends_down([index], orderly=False):
        it.bed.pause(it.duration)
    return f"front end {index}"


def lose_redundancy(it: Occasion) -> str:
    bed, part = it.bed, it.chance.choice(["a front end", "the standby", "a service HSM"])
    if part == "a service HSM":
        return it.take_down(it.some(it.hosts_of(SERVICE)), OUTAGE_SECONDS + it.duration)
    with bed.operator, bed.front_ends_down([1], orderly=False) if part == "a front end" else bed.database.standby_frozen():
        began = time.time()
        bed.pause(OUTAGE_SECONDS + it.duration)
        bed.recorder.add(Outage(began, time.time(), part))
    return part


def refuse_writes(it: Occasion) -> str:
    """The operator waits, so that no dump or standby keeps the fault."""
    with it.bed.operator, it.bed.database.refusing_changes_of_keys():
        it.bed.pause(REFUSAL_SECONDS + it.duration)
    return ""


def stall_link(it: Occasion) -> str:
    index = it.chance.randrange(len(it.bed.links))
    direction = it.chance.choice(DIRECTIONS)

    with it.bed.links[index].stalled(direction):
        began = time.time()
        it.bed.pause(CACHE_STALENESS_SECONDS + it.duration)
        it.bed.recorder.add(Outage(began, time.time(), f"the link of front end {index}"))
    return f"front end {index}, {direction}"


def lock_table(it: Occasion) -> str:
    # The table does not exist in the middle of a restore.
    with it.bed.operator:
        session = it.bed.database.lock_table("kms_grants")

    # The lock ends first, because the crowd waits for its answers.
    with listing_grants(it.customer), session:
        it.bed.pause(LOCK_SECONDS + it.duration)
    return ""


def limit_connections(it: Occasion) -> str:
    """The limit refuses only new connections, and a running front end has all that it needs. So one front end restarts."""
    bed = it.bed
    limit = it.chance.randrange(CONNECTIONS_MIN, POOL_SIZE - 1)
    index = it.chance.randrange(len(bed.links))
    earlier_refusals = bed.links[index].refusals

    with bed.database.limiting_connections(limit):
        began = time.time()
        with bed.front_ends_down([index]):
            bed.recorder.add(Restart(began, time.time(), index))
        with listing_grants(it.customer):
            bed.pause(CACHE_STALENESS_SECONDS + it.duration)
    return f"{limit} connections, front end {index}, {bed.links[index].refusals - earlier_refusals} refused"


def fill_disk(it: Occasion) -> str:
    """The operator waits, because commands configure hosts. A reboot makes the daemons log, and start without free space."""
    with it.bed.operator, it.bed.disk.full():
        rebooted = it.take_down(it.some(it.hosts_of(SERVICE)), 1)
        it.bed.pause(it.duration + 5)
    return f"{rebooted} rebooted"


def stall_logs(it: Occasion) -> str:
    """The loss of an HSM makes both front ends log."""
    first, second = it.bed.log_pipes
    with first.stalled(), second.stalled():
        rebooted = it.take_down(it.some(it.hosts_of(SERVICE)), 1)
        it.bed.pause(it.duration + 5)
    return f"{rebooted} rebooted"


def unmount_trail(it: Occasion) -> str:
    with it.bed.trail.unreachable():
        it.bed.pause(it.duration + 5)
    return ""


def lose_event_disk(it: Occasion) -> str:
    """The front ends share that disk. The outage lets events collect on it."""
    bed, orderly = it.bed, it.chance.choice([False, True])
    with bed.trail.unreachable():
        bed.pause(it.duration)
        with bed.operator, bed.front_ends_down(orderly=orderly):
            # A restore in the same round may have left none.
            shutil.rmtree(bed.cloud.directory / "events", ignore_errors=True)
    return "stopped" if orderly else "killed"


def rewind_database(it: Occasion, cause: str, copy: Callable[[], float], prepare: Callable[[], None], rewind: Callable[[], None]) -> str:
    """The operator of a database knows how old its standby or dump is, so that time counts as reported."""
    with it.bed.operator:
        epoch, credentials, copy_time = it.bed.database.epoch, it.bed.oldest_credentials_in_use(), copy()
    it.bed.pause(it.duration)
    with it.bed.operator:
        if it.bed.database.epoch != epoch:
            return "overtaken by the loss of everything"
        prepare()
        began = time.time()
        rewind()
        it.bed.recorder.add(Recovery(began, time.time(), METADATA, copy_time, cause))
        if it.bed.oldest_credentials_in_use() > credentials:
            it.bed.catch_up = ["restore", "merge", "--catch-up", "--recovery-key", "RECOVERY_KEY"]
    return f"back by {began - copy_time:.0f} s"


def fail_over(it: Occasion) -> str:
    database = it.bed.database
    return rewind_database(it, "failover", database.stop_replication, lambda: None, database.fail_over)


def roll_back_database(it: Occasion) -> str:
    database, dump = it.bed.database, it.bed.cloud.directory / "dump"
    return rewind_database(it, "rollback", lambda: database.dump(dump), lambda: database.load(dump), database.replace)


def stall_store(it: Occasion) -> str:
    with it.bed.store.stalled():
        it.bed.pause(it.duration + 5)
    return ""


def throttle_store(it: Occasion) -> str:
    it.bed.store.hang_next_upload(seconds=60)
    for _ in range(round(it.duration / 4)):
        it.bed.store.slow_down(1)
        it.bed.pause(4)
    return ""


def roll_back_store(it: Occasion) -> str:
    snapshot = it.bed.store.snapshot()
    it.bed.pause(it.duration)
    return f"{it.bed.store.return_to(snapshot)} objects"


def damage_objects(it: Occasion) -> str:
    """One increment of a current chain, and one of any chain. A chain's first point stays, so that something can be restored."""
    store, way, stream = it.bed.store, it.chance.choice(UNREADABLE), it.chance.choice([METADATA, SERVICE])
    current = store.chains(stream)[-1:]
    others = [chain for name in (METADATA, SERVICE, it.customer.cluster.id) for chain in store.chains(name)]
    increments = ([name for chain in chains for name in chain[1:]] for chains in (current, others))
    names = sorted({it.chance.choice(found) for found in increments if found})
    with it.bed.operator, it.bed.front_ends_down():
        for name in names:
            store.damage(name, way)
    deadline = time.monotonic() + READ_BACK_NOTICE + NOTICE_MARGIN_SECONDS
    while any(name in chain for chain in store.chains(stream)[-1:] for name in names) and time.monotonic() < deadline:
        if it.bed.is_ending.wait(1):
            break
    return f"{way}: {', '.join(names)}"


def operator_command(*words: str) -> Callable[[Occasion], str]:
    """The other faults may make it fail, which must do no harm."""
    return lambda it: f"exit code {it.bed.command(*words).code}"


def rotate_recovery_key(it: Occasion) -> str:
    bed = it.bed
    with bed.operator:
        key = bed.cloud.directory / f"recovery-{it.chance.getrandbits(32):08x}.key"
        done = bed.command("rotate", "recovery-key", "--new-key", key)
        rotation.note_written_keys(bed, done.output)
        if done.code:
            return f"exit code {done.code}"
        bed.note_recovery_key(key)
        bed.restart_front_ends()
    return key.name


def rotate_credentials(it: Occasion) -> str:
    """Half of the runs are killed. `status` then names the command that resumes them."""
    bed = it.bed
    with bed.operator:
        key = bed.cloud.directory / f"recovery-{it.chance.getrandbits(32):08x}.key"
        code = rotation.rotate(bed, "--new-key", key, kill_after=it.chance.choice([None, it.duration])).code
        if key.exists():
            bed.note_recovery_key(key)
    return f"exit code {code}"


def lose_everything(it: Occasion, at: float | None = None) -> str:
    bed = it.bed
    with bed.operator, bed.front_ends_down(orderly=False):
        with bed.hosts_down(range(len(bed.cloud.hosts)), lose_disks=True):
            bed.database.lose()
            bed.lose_front_end_disks()
            bed.cloud.name_recovery_key(bed.recovery_keys[0])
        # A rotation that `status` has not confirmed yet may be lost with the rest.
        bed.newest_key_is_in_use = bed.needed_keys == 1
        return restore(bed, at)


def lose_everything_and_go_back(it: Occasion) -> str:
    return lose_everything(it, at=it.chance.choice(it.round_times[-3:]))


def restore(bed: Testbed, at: float | None) -> str:
    """Repeats the command as the manual says, and adds only the options that it names."""
    keys = bed.recovery_keys[: bed.needed_keys] if at is None else bed.recovery_keys
    options = [] if at is None else ["--at", format_time(at)]
    options += ["--catch-up"] if bed.catch_up else []
    for attempt in range(1, RESTORE_ATTEMPTS + 1):
        done = bed.command("restore", "all", *options, *(word for key in keys for word in ("--recovery-key", key)), at=at)
        if "The installation is restored" in done.output:
            bed.name_current_recovery_key()
            return " ".join([*options, f"attempt {attempt}, exit code {done.code}"])
        if outdated := rotation.outdated_hosts(done.output):
            rotation.configure_hosts(bed, outdated)
        elif "--partial" in done.output and "--partial" not in options:
            options.append("--partial")
        elif "unless the store has no backup from since then" in done.output and bed.needed_keys > 1:
            # The rotation that wrote the newest key was lost with the rest.
            bed.recovery_keys, keys = bed.recovery_keys[1:], keys[1:]
            bed.needed_keys -= 1
            bed.cloud.name_recovery_key(bed.recovery_keys[0])
        elif "--recovery-key" in done.output and keys != bed.recovery_keys:
            bed.recorder.add(Problem(done.time, "recovery key", f"the newest backup needs a retired key: {done.output.splitlines()[-1]}"))
            keys = bed.recovery_keys
        else:
            bed.pause(RESTORE_PAUSE_SECONDS)
    bed.recorder.add(Problem(time.time(), "not restored", done.output.strip()))
    raise Abandoned


def add_hsm(it: Occasion) -> str:
    return "added" if it.customer.add_hsm() else "not added"


def delete_hsm(it: Occasion) -> str:
    hsms = sorted((it.customer.describe() or {}).get("Hsms", []), key=lambda hsm: hsm["AvailabilityZone"])
    return "deleted" if hsms and it.customer.call("delete-hsm", HsmId=it.chance.choice(hsms)["HsmId"]) else "not deleted"


@dataclass(frozen=True)
class Kind:
    description: str
    # Returns when the fault is over, with a few words on what it hit.
    inject: Callable[[Occasion], str]


KINDS = {
    "reboot": Kind("the host of an HSM or witness reboots slowly", reboot_host),
    "host-loss": Kind("such a host is lost, and an empty one takes its address", lose_host),
    "zone-outage": Kind("all hosts of a zone are down", stop_zone),
    "cluster-outage": Kind("all hosts of the customer's cluster are down", stop_customer_hosts),
    "customer-disks": Kind("some or all of the customer's HSMs lose their disks", lose_customer_disks),
    "service-disks": Kind("some or all service HSMs lose their disks", lose_service_disks),
    "customer-rollback": Kind("all disks of the customer's cluster return to a snapshot", lambda it: roll_back_cluster(it, it.customer.cluster.id)),
    "service-rollback": Kind("all disks of the service cluster return to a snapshot", lambda it: roll_back_cluster(it, SERVICE)),
    "new-addresses": Kind("all hosts get new addresses and keep their disks", move_hosts),
    "front-end": Kind("a front end is killed", kill_front_end),
    "long-outage": Kind("a front end, the standby or a service HSM's host is down for longer than `status` may take to say so", lose_redundancy),
    "write-errors": Kind("the database refuses every change of a key for more than a minute, and works otherwise", refuse_writes),
    "trail-outage": Kind("the trail's store is unreachable", unmount_trail),
    "event-disk": Kind("the same, and the front ends are replaced without their event log", lose_event_disk),
    "failover": Kind("the database fails over to a lagging standby", fail_over),
    "rollback": Kind("the database is replaced by an older dump", roll_back_database),
    "store-stall": Kind("the store does not answer", stall_store),
    "store-throttle": Kind("the store answers `SlowDown`, and one upload hangs", throttle_store),
    "store-rollback": Kind("the store loses its newest objects", roll_back_store),
    "store-unreadable": Kind("objects are archived or rotten until the next round, and the front ends restart", damage_objects),
    "rotate-recovery-key": Kind("`rotate recovery-key`, and a restart of the front ends", rotate_recovery_key),
    "rotate-credentials": Kind("`rotate credentials`, which may be killed, and a new configuration for every host", rotate_credentials),
    "rotate-escrow-key": Kind("`rotate escrow-key`", operator_command("rotate", "escrow-key")),
    "rotate-secrets-key": Kind("`rotate secrets-key`", operator_command("rotate", "secrets-key")),
    "new-generation": Kind("`backup claim`", operator_command("backup", "claim")),
    "restore": Kind("every disk and the database are lost; `restore all`", lose_everything),
    "restore-at": Kind("the same; `restore all --at` the start of this round or an earlier one", lose_everything_and_go_back),
    "add-hsm": Kind("the customer adds an HSM", add_hsm),
    "delete-hsm": Kind("the customer deletes an HSM, which may be the last", delete_hsm),
    LINK_STALL: Kind("one front end's link to the database stalls in one direction for more than 30 seconds", stall_link),
    LOCKED_TABLE: Kind("the table of grants is locked for more than a minute, while many clients list grants", lock_table),
    CONNECTION_LIMIT: Kind("the database allows each front end fewer connections than `pool_size`, and one restarts under the same load", limit_connections),
    FULL_DISK: Kind("the disks of all hosts, which also hold their logs, are full, and a service HSM's host reboots", fill_disk),
    STALLED_LOG: Kind("nothing reads the front ends' logs, and a service HSM's host reboots", stall_logs),
}

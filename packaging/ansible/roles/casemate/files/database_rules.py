"""What `casemate-database` decides. It has no I/O."""

from dataclasses import dataclass, field
from typing import Any

from link_rules import View

# The timeline, and the offset in the WAL.
Position = tuple[int, int]


@dataclass(frozen=True)
class Server:
    """A Patroni's description of its PostgreSQL."""

    state: str = "silent"
    is_primary: bool = False
    position: Position | None = None
    is_held: bool = False
    is_replay_paused: bool = False
    streams_to: frozenset[str] = frozenset()

    @classmethod
    def parse(cls, answer: dict[str, Any]) -> "Server":
        wal, timeline = answer.get("xlog", {}), answer.get("timeline")
        # A standby can receive WAL that does not continue its own, so only what it has replayed counts.
        offset = wal.get("location") or wal.get("replayed_location")
        return cls(
            state=answer.get("state", "silent"),
            is_primary="location" in wal,
            position=(timeline, offset) if timeline and offset else None,
            is_held=bool(answer.get("tags", {}).get("nofailover")),
            is_replay_paused=bool(wal.get("paused")),
            streams_to=frozenset(it["application_name"] for it in answer.get("replication", []) if it["state"] == "streaming"),
        )


@dataclass(frozen=True)
class Records:
    """What Patroni keeps in etcd."""

    leader: str | None = None
    last_primary: str | None = None
    synchronous: frozenset[str] = frozenset()
    # A primary records its offset in each of Patroni's cycles.
    last_offset: int | None = None
    is_paused: bool = False
    # What `casemate-lease` has recorded, by member.
    disk_faults: dict[str, str] = field(default_factory=dict)
    # What `casemate-database` has recorded, by member.
    views: dict[str, str] = field(default_factory=dict)


@dataclass(frozen=True)
class Survey:
    """The dictionaries have every machine, by its member's name in Patroni."""

    servers: dict[str, Server]
    records: Records | None = None
    etcd: dict[str, str] = field(default_factory=dict)
    # Only the report uses the views. Every decision here rests on what this machine has heard itself.
    view: View = field(default_factory=dict)

    def primary(self) -> str | None:
        """An isolated primary may not know yet that it has a successor."""
        primaries = [(it.position, name) for name, it in self.servers.items() if it.is_primary and it.position]
        return max(primaries)[1] if primaries else None

    def positions(self) -> dict[str, Position]:
        return {name: it.position for name, it in self.servers.items() if it.position}


def replicates(name: str, earlier: Survey, now: Survey) -> bool:
    primary, position = now.primary(), now.servers[name].position
    if not primary or not position or primary != earlier.primary():
        return False
    return name in now.servers[primary].streams_to and position >= earlier.positions()[primary]


def may_lead(name: str, earlier: Survey, now: Survey) -> bool:
    """Whether a server that has started, perhaps on an older disk, has shown that its data is current."""
    positions, records = now.positions(), now.records
    if now.primary():
        return now.primary() == name or replicates(name, earlier, now)
    # A server whose position still moves has more WAL to replay.
    if not records or records.leader or positions != earlier.positions() or len(positions) <= len(now.servers) // 2:
        return False
    if positions.get(name) != max(positions.values()):
        return False
    has_heard_all_standbys = set(now.servers) - set(positions) <= {records.last_primary}
    return has_heard_all_standbys or records.last_offset is not None and positions[name][1] >= records.last_offset


def is_stalled(name: str, before: Position | None, position: Position | None, now: Survey) -> bool:
    """Whether a standby is behind the leader and has made no progress. One that is ahead has the only copy of some writes."""
    primary, server = now.primary(), now.servers[name]
    if not primary or not now.records or now.records.leader != primary or now.records.is_paused or server.is_replay_paused:
        return False
    if server.is_primary or server.state in ("silent", "creating replica") or position is None or position != before:
        return False
    # After a rewind, a server that cannot start records the position that it has yet to reach.
    return position < now.positions()[primary] or position == now.positions()[primary] and server.state == "starting"


def must_yield(name: str, now: Survey) -> bool:
    """Whether a server that cannot write leads, although others could commit: that takes its synchronous standby, and a standby for that one."""
    records = now.records
    if not records or records.leader != name or records.is_paused:
        return False
    healthy = {it for it, server in now.servers.items() if server.state == "running" and now.etcd[it] == "healthy"} - {name, *records.disk_faults}
    return len(healthy) >= 2 and any(not now.servers[it].is_held for it in healthy & records.synchronous)


def describe(name: str, earlier: Survey, now: Survey) -> dict[str, Any]:
    """A machine as `casemate-cloud status` reads it."""
    server, records = now.servers[name], now.records or Records()
    if name == now.primary():
        state = "primary"
    elif server.state == "silent":
        state = "silent"
    else:
        state = "replicating" if replicates(name, earlier, now) else "detached"
    is_candidate = name == records.last_primary or name in records.synchronous
    role = {"is_candidate": is_candidate, "is_held": server.is_held, "may_have_lease": not now.records or records.leader == name}
    return {"etcd": now.etcd[name], "server": state, "position": server.position, **role, "disk_fault": records.disk_faults.get(name)}

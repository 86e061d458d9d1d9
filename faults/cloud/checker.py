"""Judges a history. It does no I/O, and knows nothing of how faults are injected."""

import bisect
import itertools
import math
import re
from collections.abc import Callable, Iterator
from dataclasses import dataclass

import claim_rules
import serving_rules
from event_rules import changes_missing_from_the_trail, with_events_as_writes, writes_without_events
from history import (
    METADATA,
    NO_STATUS,
    SERVICE,
    SNAPSHOT,
    Finished,
    History,
    HostDown,
    HostUp,
    Merged,
    Problem,
    Recovery,
    Removed,
    Round,
    Sample,
    Stored,
    TrailCheck,
    Unreadable,
    Verification,
    Write,
)
from surviving_copies import COPY_TIME_ERROR, Copies, holds, restore_points

# The manual's promises, in seconds: a restore has every older write, and `status` notices a fault that soon.
RECOVERY_POINT = NOTICE = 10
# Added to both: `status` answers from observations that are a few seconds old.
STATUS_AGE = 5
# A front end that has started reads its chains back, and finds an unreadable object, within this time.
READ_BACK_NOTICE = 120
# Of a cluster of three voters. No cluster of a run has more.
MAJORITY = 2
# How the findings begin which say that no backup is known to be current.
DOUBTS_OF_ALL_BACKUPS = (NO_STATUS, "Backups fail.", "Another installation writes to the backup store.", "The backup of metadata is not confirmed.")


@dataclass(frozen=True)
class Finding:
    time: float
    rule: str
    text: str


@dataclass(frozen=True)
class Loss:
    write: Write
    verification: Verification
    # Why nothing excuses it, or `None` if a recovery does.
    objection: str | None
    # The cause of that recovery.
    excuse: str | None = None


def losses(history: History) -> Iterator[Loss]:
    """Each time that a write stops holding. A write that stays lost is judged once."""
    copies = Copies(history)
    for write in history.of(Write):
        since, is_lost = write.time, False
        for verification in history.of(Verification):
            if verification.time <= write.acknowledged:
                continue
            if holds(write, verification):
                since, is_lost = verification.time, False
            elif str(write.id) in verification.lost and not is_lost:
                is_lost = True
                recoveries = [it for it in history.of(Recovery) if it.stream in write.streams and since <= it.ended and it.time <= verification.ended]
                objections = [objection(copies, write, it, verification) for it in recoveries]
                if None in objections:
                    yield Loss(write, verification, None, cause_of(recoveries[objections.index(None)]))
                else:
                    yield Loss(write, verification, "; ".join(map(str, objections)) or "no recovery reported the time of a copy")


def cause_of(recovery: Recovery) -> str:
    stream = recovery.stream if recovery.stream in (METADATA, SERVICE) else "the customer's cluster"
    return f"{recovery.cause}{'' if recovery.at is None else ' --at'} of {stream}"


def objection(copies: Copies, write: Write, recovery: Recovery, verification: Verification) -> str | None:
    """Why this recovery does not excuse the loss of the write."""
    subject = f"{recovery.cause} of {recovery.stream}"
    if (margin := recovery.copy_time - write.acknowledged) > COPY_TIME_ERROR:
        return f"the {subject} reported a copy from {margin:.0f} s after the write"
    for merged in copies.history.of(Merged) if recovery.cause == SNAPSHOT else []:
        if merged.stream == recovery.stream and recovery.time <= merged.time <= verification.time:
            margin = merged.copy_time - write.acknowledged
            if merged.offered and margin >= 0:
                return None
            if not merged.offered and margin > COPY_TIME_ERROR:
                return f"after the {subject}, the merge reported a copy from {margin:.0f} s after the write"
    survivor = copies.survivor(write, recovery, verification.time)
    return survivor and f"at the {subject}, {survivor}"


def acknowledged_writes_hold(history: History) -> Iterator[Finding]:
    for loss in losses(history):
        if loss.objection:
            write, seen = loss.write, loss.verification.lost[str(loss.write.id)]
            yield Finding(loss.verification.time, "lost write", f"{write.kind} {write.subject} (write {write.id}): {seen}; {loss.objection}")


def acknowledged_changes_have_events(history: History) -> Iterator[Finding]:
    for loss in losses(with_events_as_writes(history)):
        if loss.objection:
            yield Finding(loss.verification.time, "lost event", f"{loss.write.kind} (request {loss.write.subject}): {loss.objection}")
    for write, audit in writes_without_events(history):
        yield Finding(audit.time, "lost event", f"{write.kind} {write.subject} (write {write.id}) holds, but has no event")
    for change, trail_audit in changes_missing_from_the_trail(history):
        yield Finding(trail_audit.time, "lost event", f"{change.operation} (request {change.request_id}) is in the event history, but not in the trail")


def status_reports_a_missed_recovery_point(history: History) -> Iterator[Finding]:
    """A stream whose chains have no intact point from after a write cannot have that write."""
    points = restore_points(history, history.of(Removed))
    for stream in sorted({stream for write in history.of(Write) for stream in write.streams}):
        writes = sorted((it for it in history.of(Write) if stream in it.streams), key=lambda it: it.acknowledged)
        recoveries = [it for it in history.of(Recovery) if it.stream == stream]
        is_customers, emptied = stream not in (METADATA, SERVICE), -math.inf
        for sample in history.of(Sample):
            emptied = sample.time if sample.is_empty else emptied
            write = last_due_write(writes, recoveries, sample)
            if not write or is_customers and not sample.active_hsms:
                continue
            # The deletion of a cluster's last HSM ends its chain, and puts its final backup into the database.
            holders = [stream, METADATA] if is_customers and write.acknowledged < emptied else [stream]
            if sample.claims.get("safe") != "yes" and any(doubts_backup(sample, it) for it in holders):
                continue
            noticed = sample.time - NOTICE - STATUS_AGE
            intact = (it for holder in holders for it in points.get(holder, []) if it.broken > max(noticed, it.stored))
            if not any(write.time < it.stored <= sample.ended for it in intact):
                age = sample.time - write.acknowledged
                yield Finding(sample.time, "recovery point", f"status trusts the backup of {stream}, but no restore has a write from {age:.0f} s ago")


def status_reports_an_unreadable_chain(history: History) -> Iterator[Finding]:
    for damage in history.of(Unreadable):
        _, generation, stream, chain, _ = damage.name.split("/")
        ends = min((it.time for it in history.of(Round) if it.time > damage.time), default=math.inf)
        points = ((it.time, it.name.split("/")) for it in history.of(Stored) if it.is_point)
        replaced = min((time for time, it in points if it[2] == stream and (it[1], it[3]) > (generation, chain)), default=math.inf)
        for sample in history.of(Sample) if stream in (METADATA, SERVICE) else []:
            is_due = damage.time + READ_BACK_NOTICE < sample.time and sample.ended < min(ends, replaced)
            if is_due and (sample.claims.get("safe") == "yes" or not sample.findings):
                yield Finding(sample.time, "recovery point", f"status trusts the backup of {stream}, but {damage.name} is unreadable")


def the_trail_verifies(history: History) -> Iterator[Finding]:
    """The manual allows for log files that a restore or a lost disk has left unsigned."""
    for checked in (it for it in history.of(TrailCheck) if it.code):
        files = [line for line in checked.output.splitlines() if re.match(r"\S+\.json\.gz: (?!not signed yet)", line)]
        faults = [line for line in files if not re.match(r"\S+/CloudTrail/\S+: inserted", line)]
        is_explained = checked.output.rstrip().endswith(f"the trail has {len(files)} faults")
        for text in faults or ([] if is_explained else [checked.output.strip()]):
            yield Finding(checked.time, "trail", text)


def doubts_backup(sample: Sample, stream: str) -> bool:
    return any(it.startswith((f"The backup of {stream} ", *DOUBTS_OF_ALL_BACKUPS)) for it in sample.findings)


def last_due_write(writes: list[Write], recoveries: list[Recovery], sample: Sample) -> Write | None:
    """The newest write that the store must have. One that a recovery may have undone is left to the rule "lost write"."""
    due = bisect.bisect(writes, sample.time - RECOVERY_POINT - STATUS_AGE, key=lambda it: it.acknowledged)
    undone = [(it.copy_time - COPY_TIME_ERROR, it.time) for it in recoveries if it.time <= sample.ended]
    return next((it for it in reversed(writes[:due]) if not any(start <= it.acknowledged and it.time <= end for start, end in undone)), None)


def clean_status_survives_a_zone(history: History) -> Iterator[Finding]:
    """A customer who has one HSM or several in one zone, or who sees that the cluster is not ACTIVE, has no such promise."""
    unsafe_since: dict[str, float] = {}
    for sample in history.of(Sample):
        down = hosts_down_at(history, sample.time)
        promised = {SERVICE} | {it.stream for it in sample.daemons if sample.active_hsms > 1 and not customer_chose_a_zone_twice(sample)}
        layouts = {stream: sorted(it.zone for it in sample.daemons if it.stream == stream and it.is_running and it.host not in down) for stream in promised}
        unsafe = {stream: zones for stream, zones in layouts.items() if len(zones) - max(map(zones.count, zones), default=0) < MAJORITY}
        unsafe_since = {stream: unsafe_since.get(stream, sample.time) for stream in unsafe}
        for stream, zones in unsafe.items():
            lasted = sample.time - unsafe_since[stream]
            # Each host is a machine of its own.
            is_claimed = stream == SERVICE and len(zones) <= MAJORITY and sample.claims.get("survives") == "yes"
            if is_claimed and lasted > claim_rules.EVIDENCE_AGE and hosts_down_at(history, sample.time - claim_rules.EVIDENCE_AGE) & down:
                yield Finding(sample.time, "false claim", f"status says that it survives a machine, but {stream} runs on {len(zones)} hosts")
            if not sample.findings and lasted > NOTICE + STATUS_AGE:
                yield Finding(sample.time, "zones", f"status is clean, but {stream} runs in the zones [{', '.join(zones)}]")


def customer_chose_a_zone_twice(sample: Sample) -> bool:
    """The product chooses only the witness's zone. An HSM that is moving has two daemons."""
    zones = [it.zone for it in sample.daemons if it.stream != SERVICE and not it.is_witness]
    return len(set(zones)) < len(zones) == sample.active_hsms


def hosts_down_at(history: History, time: float) -> set[int]:
    def latest(events: list[HostDown] | list[HostUp]) -> dict[int, float]:
        return {it.host: it.time for it in events if it.time <= time}

    up = latest(history.of(HostUp))
    return {host for host, down in latest(history.of(HostDown)).items() if down > up.get(host, -math.inf)}


def claims_are_true(history: History) -> Iterator[Finding]:
    for rule in claim_rules.RULES:
        yield from (Finding(time, "false claim", text) for time, text in rule(history))


def revocations_hold_in_time(history: History) -> Iterator[Finding]:
    yield from (Finding(time, "late revocation", text) for time, text in serving_rules.late_revocations(history))


def cached_keys_keep_working(history: History) -> Iterator[Finding]:
    yield from (Finding(time, "cached key", text) for time, text in serving_rules.failed_cached_keys(history))


def the_run_ends_in_order(history: History) -> Iterator[Finding]:
    """Without these, a run could pass because nothing was checked."""
    yield from (Finding(it.time, it.rule, it.text) for it in history.of(Problem))
    if history.of(Problem):
        return
    if not history.of(Finished):
        yield Finding(math.inf, "incomplete", "the run was interrupted")
    verified = max((it.time for it in history.of(Verification)), default=-math.inf)
    if not history.of(Write) or any(it.acknowledged >= verified for it in history.of(Write)):
        yield Finding(math.inf, "incomplete", "there are no writes, or some were never verified")
    if all(it.findings for it in history.of(Sample)):
        yield Finding(math.inf, "incomplete", "status was never clean")
    yield from (Finding(math.inf, "incomplete", text) for text in serving_rules.missing_evidence(history))
    # No fault steals a disk, and the run's installation is not sealed. The zones of its database are not visible.
    for claim in sorted({claim for it in history.of(Sample) for claim in it.claims} - {"survives_theft", "survives_zone"}):
        if not claim_rules.saying(history, claim, "yes"):
            yield Finding(math.inf, "incomplete", f"status never said yes to the claim {claim}")


CHECKS: list[Callable[[History], Iterator[Finding]]] = [
    acknowledged_writes_hold,
    acknowledged_changes_have_events,
    the_trail_verifies,
    status_reports_a_missed_recovery_point,
    status_reports_an_unreadable_chain,
    clean_status_survives_a_zone,
    claims_are_true,
    revocations_hold_in_time,
    cached_keys_keep_working,
    the_run_ends_in_order,
]


def check(history: History) -> list[Finding]:
    return sorted(itertools.chain.from_iterable(it(history) for it in CHECKS), key=lambda it: it.time)

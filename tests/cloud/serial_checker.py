"""Decides whether a history of concurrent calls has a serial order that respects real time and `serial_model`.

The search places the call that ends first, after any of the concurrent changes that can affect it. Changes of other tables
commute with that call, so their orders are not tried.
"""

import math
from collections.abc import Iterator
from dataclasses import replace

from serial_model import GRANTEE, INVALID, OK, READ, Call, Quotas, State, changed, is_change, permissions, refusals

# The default of `limits.cache_staleness_seconds`. Caches lag by a second at most, but only on a machine that is not busy.
LAG_SECONDS = 30


def violations(calls: list[Call], events: dict[str, list[str]], initial: State, quotas: Quotas) -> list[str]:
    """`events` has the outcomes of each call's events, by the call's id.

    Every call without an outcome must have ended before the reads.
    """
    found = [f"{call} has the events {events.get(call.id, [])}" for call in calls if not has_its_event(call, events.get(call.id, []))]
    before_reads = math.nextafter(min((it.start for it in calls if it.operation == READ), default=math.inf), 0)
    committed = [replace(it, outcome=OK, end=before_reads) for it in calls if it.outcome is None and OK in events.get(it.id, [])]
    history = [it for it in calls if it.outcome is not None] + committed
    found += [f"{call} was accepted" for call in history if call.operation == INVALID and call.outcome == OK]
    history = [it for it in history if it.operation != INVALID and not has_lost_a_race(it, history)]
    return found + Search(history, quotas).run(initial)


def has_its_event(call: Call, outcomes: list[str]) -> bool:
    if call.outcome is None:
        return outcomes.count(OK) <= 1
    return outcomes == [OK] if is_change(call) else OK not in outcomes


def overlap(call: Call, other: Call) -> bool:
    return call.start <= other.end and other.start <= call.end


def may_miss(call: Call, change: Call) -> bool:
    """A change applies at once on the front end that has accepted it, and later on the others."""
    lag = 0 if change.front_end == call.front_end else LAG_SECONDS
    return is_change(change) and change is not call and overlap(call, replace(change, end=change.end + lag))


def rivals(call: Call, history: list[Call]) -> list[Call]:
    """The concurrent changes of the same entry."""
    return [it for it in history if it is not call and is_change(it) and (it.table, it.name) == (call.table, call.name) and overlap(call, it)]


def has_lost_a_race(call: Call, history: list[Call]) -> bool:
    """Whether a concurrent change explains an error that no serial order has. Clients retry it."""
    if call.outcome != "ServiceUnavailable":
        return False
    if call.operation in ("UpdateAlias", "DeleteAlias") and rivals(call, history):
        return True
    keys = {call.table[1]}
    if call.table[0] == "aliases":
        # Moving or deleting an alias also needs a permission on its present key.
        keys = {call.value} | {it.table[1] for it in history if call.operation != "CreateAlias"}
    policies = {("attached", call.caller)} | {("policy", key) for key in keys}
    return any(it.table in policies and it.operation != "AttachUserPolicy" and may_miss(call, it) for it in history)


class Search:
    def __init__(self, history: list[Call], quotas: Quotas):
        self.calls, self.quotas = sorted(history, key=lambda it: it.end), quotas
        self.permissions = [permissions(it) for it in self.calls]
        self.tables = [{call.table, *(it.table for it in needed)} for call, needed in zip(self.calls, self.permissions, strict=True)]
        self.started = [{index for index, it in enumerate(self.calls) if it.start <= call.end} for call in self.calls]
        self.conflicts = [self.conflicts_of(it) for it in range(len(self.calls))]
        self.overwriters = [self.overwriters_of(it) if is_change(it) else [] for it in self.calls]
        self.waived = [self.waived_errors(it) for it in self.calls]

    def waived_errors(self, call: Call) -> set[str]:
        """A grantee's permission comes from a cache."""
        revocations = [it for it in self.calls if it.operation == "RevokeGrant" and it.table == call.table]
        if call.caller == GRANTEE and any(it.name == permissions(call)[-1].name and may_miss(call, it) for it in revocations):
            return {"AccessDenied"}
        return set()

    def errors(self, index: int, state: State) -> set[str]:
        call = self.calls[index]
        return refusals(call, state[call.table], self.quotas) | {it.denial for it in self.permissions[index] if not it.holds(state)}

    def fits(self, index: int, state: State) -> bool:
        call = self.calls[index]
        if call.operation == READ:
            return call.value == state[call.table]
        errors = self.errors(index, state)
        return errors <= self.waived[index] if call.outcome == OK else call.outcome in errors

    def ready(self, left: frozenset[int]) -> frozenset[int]:
        """The calls that no other call in `left` precedes in real time."""
        return left and left & self.started[min(left)]

    def settle(self, left: frozenset[int], state: State) -> frozenset[int]:
        """A call that changes nothing is best placed as soon as it fits."""
        while placed := {it for it in self.ready(left) if not is_change(self.calls[it]) and self.fits(it, state)}:
            left -= placed
        return left

    def conflicts_of(self, index: int) -> set[int]:
        """The calls of which one changes a table that the other uses."""

        def affects(one: int, other: int) -> bool:
            return is_change(self.calls[one]) and self.calls[one].table in self.tables[other]

        return {it for it in range(len(self.calls)) if affects(index, it) or affects(it, index)}

    def relevant(self, left: frozenset[int]) -> list[int]:
        """The call that ends first, and the ready calls that conflict with it, directly or through others."""
        found, others = [min(left)], self.ready(left) - {min(left)}
        for index in found:
            found += others & self.conflicts[index]
            others -= self.conflicts[index]
        return sorted(found)

    def overwriters_of(self, call: Call) -> list[set[int]]:
        """For each later read that does not show this change, the changes that can explain it. One of them must follow the change.

        Without this, the search would notice a wrong order of two changes only at the read.
        """

        def is_shown(change: Call, read: Call) -> bool:
            return changed(change, read.value) == read.value

        reads = [it for it in self.calls if it.operation == READ and it.table == call.table and call.end < it.start]
        alike = {index: it for index, it in enumerate(self.calls) if is_change(it) and (it.table, it.name) == (call.table, call.name)}
        return [{index for index, it in alike.items() if is_shown(it, read)} for read in reads if not is_shown(call, read)]

    def steps(self, left: frozenset[int], state: State) -> Iterator[tuple[frozenset[int], State]]:
        for index in self.relevant(left):
            call = self.calls[index]
            if is_change(call) and self.fits(index, state) and all(it & left for it in self.overwriters[index]):
                after = state | {call.table: changed(call, state[call.table])}
                yield self.settle(left - {index}, after), after

    def run(self, initial: State) -> list[str]:
        state = dict.fromkeys(set().union(*self.tables), frozenset()) | initial
        furthest = self.settle(frozenset(range(len(self.calls))), state), state
        stack, seen = [furthest], set()
        while stack:
            left, state = stack.pop()
            if not left:
                return []
            if (position := (left, *state.values())) not in seen:
                seen.add(position)
                furthest = max(furthest, (left, state), key=lambda it: min(it[0]))
                stack += reversed(list(self.steps(left, state)))
        return [self.describe(*furthest)]

    def describe(self, left: frozenset[int], state: State) -> str:
        call, tables = self.calls[min(left)], self.tables[min(left)]
        related = [it for it in self.calls if it.table in tables and (it.operation == READ or (is_change(it) and it.start <= call.end))]
        lines = [f"no serial order explains {call}", *(f"{it} may be {sorted(state[it])}" for it in tables), "beside:", *related[-20:]]
        return "\n    ".join(map(str, lines))

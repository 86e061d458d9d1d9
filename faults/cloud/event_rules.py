"""Judges whether changes have their events. Like the checker, it reads only the history."""

from collections.abc import Iterator

from history import METADATA, Audit, Change, Command, Event, History, TrailAudit, Verification, Write
from surviving_copies import holds

# The probes of other writes also pass if their subject was lost with them.
PROVEN_BY_THEIR_PROBE = ("CreateKey", "DisableKey", "CancelKeyDeletion")


def with_events_as_writes(history: History) -> History:
    """An event is a write to the database, so a recovery excuses its loss on the same terms."""
    ids = {it.request_id: id for id, it in enumerate(history.of(Change))}
    events: list[Event] = [it for kind, all_of_kind in history.by_kind.items() if kind not in (Write, Verification) for it in all_of_kind]
    events += [Write(it.time, it.acknowledged, ids[it.request_id], it.operation, it.request_id, [METADATA]) for it in history.of(Change)]
    events += [Verification(it.time, it.ended, {str(ids[request]): "no event" for request in it.missing}, []) for it in history.of(Audit)]
    return History(events)


def writes_without_events(history: History) -> Iterator[tuple[Write, Audit]]:
    """Nothing excuses these: the change exists, and its event does not. An audit follows each verification.

    A key that was lost with its event can return later from its record alone. That is a new change, which has the merge's event.
    """
    returned = [it for command in history.of(Command) for it in command.output.splitlines() if "its record had vanished" in it]
    audits = [(verification, audit, set(audit.missing)) for verification, audit in zip(history.of(Verification), history.of(Audit), strict=False)]
    for write in (it for it in history.of(Write) if it.kind in PROVEN_BY_THEIR_PROBE and not any(it.subject in line for line in returned)):
        for verification, audit, missing in audits:
            if write.acknowledged < verification.time and holds(write, verification) and write.request_id in missing:
                yield write, audit
                break


def changes_missing_from_the_trail(history: History) -> Iterator[tuple[Change, TrailAudit]]:
    """Nothing excuses these either: the database had the event. Each is found once."""
    for change in history.of(Change):
        if audit := next((it for it in history.of(TrailAudit) if change.request_id in it.missing), None):
            yield change, audit

"""The checker of `test_serial_writes.py` accepts what a correct service can do, and rejects injected violations."""

import itertools
import random
from dataclasses import replace

import pytest
from serial_checker import LAG_SECONDS, violations
from serial_model import EFFECTS, GRANTEE, IN_KEY_POLICY, INVALID, OK, PARENT_GRANT, READ, Call, Quotas, changed, is_change, permissions, refusals

QUOTAS = Quotas(keys=1, aliases_per_key=1, grants_per_key=2, sessions_per_account=2, sessions_per_principal=1)
PRESENT = frozenset({("", "")})
INITIAL = (
    {("access key", it): PRESENT for it in ("ana", "ben", IN_KEY_POLICY, GRANTEE)}
    | {("attached", it): PRESENT for it in ("ana", "ben")}
    | {("policy", "key"): frozenset({("", IN_KEY_POLICY)}), ("grants", "key"): frozenset({(PARENT_GRANT, "")})}
)
IDS = itertools.count()


def call(start, end, operation, outcome=OK, of="", **members):
    return Call(str(next(IDS)), operation, table=(EFFECTS.get(operation, [""])[0], of), start=start, end=end, outcome=outcome, **members)


def alias(start, end, outcome=OK, verb="Create", name="a", value="key", **members):
    return call(start, end, f"{verb}Alias", outcome, name=name, value=value, **members)


def grant(start, end, outcome=OK, verb="Create", name="a", **members):
    return call(start, end, f"{verb}Grant", outcome, of="key", name=name, **members)


def tag(start, end, outcome=OK, value="1", **members):
    return call(start, end, "TagResource", outcome, of="key", name="a", value=value, **members)


def session(start, end, role, outcome=OK):
    return call(start, end, "AssumeRole", outcome, name=str(start), value=role)


def key_policy(start, end, **members):
    return call(start, end, "PutKeyPolicy", of="key", value="new", **members)


def read(kind, of="", **entries):
    return Call("read", READ, table=(kind, of), value=frozenset(entries.items()), start=90, end=91, outcome=OK)


def check(calls, events=None):
    return violations(calls, {it.id: [OK] for it in calls if is_change(it)} | (events or {}), INITIAL, QUOTAS)


DEACTIVATION, DETACHMENT = call(1, 4, "DeactivateAccessKey", of="ana"), call(1, 4, "DetachUserPolicy", of="ana")
PARENT_REVOCATION = grant(1, 4, verb="Revoke", name=PARENT_GRANT)
# The calls before, a last call that is correct, and a last call that is not.
CASES = {
    "a quota is exceeded": ([grant(1, 4)], grant(2, 3, "LimitExceeded", name="b"), grant(2, 3, name="b")),
    "a quota refuses early": ([grant(3, 4)], grant(1, 3.5, "LimitExceeded", name="b"), grant(1, 2, "LimitExceeded", name="b")),
    "a repeated grant counts": ([grant(1, 2)], grant(3, 4), grant(3, 4, "LimitExceeded")),
    "a key too many": ([call(1, 4, "CreateKey", name="a")], call(2, 3, "CreateKey", "LimitExceeded"), call(2, 3, "CreateKey", name="b")),
    "a role has a session too many": ([session(1, 4, "a")], session(2, 3, "b"), session(2, 3, "a")),
    "an account has a session too many": ([session(1, 4, "a"), session(2, 4, "b")], session(3, 4, "c", "LimitExceeded"), session(3, 4, "c")),
    "an alias is created twice": ([alias(1, 4)], alias(2, 3, "AlreadyExists", value="other"), alias(2, 3, value="other")),
    "an alias moves to a full key": (
        [alias(1, 2), alias(1, 2, name="b", value="other")], alias(3, 4, "LimitExceeded", "Update", "b"), alias(3, 4, OK, "Update", "b"),
    ),
    "a refusal precedes its commit": ([alias(1, 9), alias(2, 3, "AlreadyExists")], alias(2, 5, "NotFound", "Delete"), alias(4, 5, "NotFound", "Delete")),
    "a refusal rests on a lost write": ([alias(1, 2, None)], alias(3, 4), alias(3, 4, "AlreadyExists")),
    "a write follows a deactivation": ([DEACTIVATION], tag(3, 6, caller="ana", front_end=1), tag(5, 6, caller="ana", front_end=1)),
    "a write follows a detachment": ([DETACHMENT], tag(5, 6, "AccessDenied", caller="ana"), tag(5, 6, caller="ana", front_end=1)),
    "a write follows a denial": ([DEACTIVATION, tag(1, 2, "UnrecognizedClient", caller="ana")], tag(1, 4, caller="ana"), tag(3, 4, caller="ana")),
    "a write follows a key policy": ([key_policy(1, 4)], tag(3, 6, caller=IN_KEY_POLICY), tag(5, 6, caller=IN_KEY_POLICY, front_end=1)),
    "a write follows its grant": ([PARENT_REVOCATION], grant(5, 6, caller=GRANTEE, front_end=1), grant(5, 6, caller=GRANTEE)),
    "users revoke each other": (
        [replace(DEACTIVATION, caller="ben")],
        call(2, 3, "DetachUserPolicy", "UnrecognizedClient", of="ben", caller="ana"),
        call(2, 3, "DetachUserPolicy", of="ben", caller="ana"),
    ),
    "a user undoes a revocation": (
        [DEACTIVATION, call(2, 3, "ActivateAccessKey", of="ana", caller="ana")], read("access key", "ana"), read("access key", "ana", **{"": ""}),
    ),
    "a denial has no cause": ([DEACTIVATION], tag(2, 3, "UnrecognizedClient", caller="ana"), tag(2, 3, "UnrecognizedClient", caller="ben")),
    "a change is lost": ([tag(1, 2)], read("tags", "key", a="1"), read("tags", "key")),
    "an older change wins": ([tag(1, 2), tag(3, 6, value="2"), tag(4, 5, value="3")], read("tags", "key", a="2"), read("tags", "key", a="1")),
    "a refused call has an effect": ([alias(1, 2), alias(1, 2, "LimitExceeded", name="b")], read("aliases", a="key"), read("aliases", a="key", b="key")),
    "a change has no event": ([alias(1, 2, None)], read("aliases"), read("aliases", a="key")),
    "an invalid call is accepted": ([], call(1, 2, INVALID, "Validation"), call(1, 2, INVALID)),
    "an invalid call fails another": ([call(1, 4, INVALID, "InternalFailure")], tag(2, 3), tag(2, 3, "InternalFailure")),
    "a retry has no race": ([DETACHMENT], tag(2, 3, "ServiceUnavailable", caller="ana"), tag(2, 3, "ServiceUnavailable", caller="ben")),
    "a front end misses its own change": ([key_policy(1, 2)], tag(3, 4, "ServiceUnavailable", front_end=1), tag(3, 4, "ServiceUnavailable")),
    "a cache stays outdated": (
        [key_policy(1, 2, front_end=1)], tag(3, 4, "ServiceUnavailable"), tag(3 + LAG_SECONDS, 4 + LAG_SECONDS, "ServiceUnavailable"),
    ),
    "a conflict has no race": ([alias(1, 2), alias(3, 5, verb="Delete")], alias(4, 6, "ServiceUnavailable", "Delete"), alias(6, 7, "ServiceUnavailable", "Delete")),
    "a grant is revoked twice": ([PARENT_REVOCATION], replace(PARENT_REVOCATION, id="", outcome="NotFound"), replace(PARENT_REVOCATION, id="")),
}


@pytest.mark.parametrize("case", CASES)
def test_a_violation_is_told_from_a_similar_correct_history(case):
    before, correct, wrong = CASES[case]
    assert check([*before, correct]) == []
    assert check([*before, wrong])


@pytest.mark.parametrize(
    ("outcome", "events"), [(OK, []), (OK, [OK, OK]), (OK, ["InternalFailure"]), (OK, [OK, "InternalFailure"]), (None, [OK, OK]), ("Tag", [OK])]
)
def test_wrong_events_are_rejected(outcome, events):
    made = tag(1, 2, outcome)
    assert "has the events" in check([made], {made.id: events})[0]


def test_an_unanswered_call_with_an_event_takes_effect_before_the_reads():
    abandoned = alias(1, 0, None)
    assert check([abandoned, alias(5, 6, "NotFound", "Delete"), read("aliases", a="key")], {abandoned.id: [OK]}) == []
    assert check([abandoned, read("aliases")], {abandoned.id: [OK]})


def errors(made, state):
    return refusals(made, state.get(made.table, frozenset()), QUOTAS) | {it.denial for it in permissions(made) if not it.holds(state)}


def after(made, state):
    return state | {made.table: changed(made, state.get(made.table, frozenset()))} if is_change(made) else state


def has_an_order(calls, state):
    """Tries every order."""
    return not calls or any(
        has_an_order([it for it in calls if it is not made], after(made, state))
        for made in calls
        if all(made.start <= it.end for it in calls)
        and (made.value == state.get(made.table, frozenset()) if made.operation == READ else made.outcome in (errors(made, state) or {OK}))
    )


def test_the_search_agrees_with_trying_every_order():
    generator, verdicts = random.Random(0), []
    pick = generator.choice
    for _ in range(500):
        calls, state = [], INITIAL
        for moment in range(7):
            start, end, caller = moment - generator.uniform(0, 3), moment + generator.uniform(0, 3), pick(["root", "ana", "ben"])
            made = pick([
                alias(start, end, verb=pick(["Create", "Update", "Delete"]), name=pick("ab"), value=pick("xy"), caller=caller),
                grant(start, end, name=pick("abc"), caller=caller),
                call(start, end, pick(["DeactivateAccessKey", "DetachUserPolicy"]), of=pick(["ana", "ben"]), caller=caller),
            ])
            calls.append(replace(made, outcome=pick(sorted(errors(made, state)) or [OK])))
            state = after(calls[-1], state)
        index = generator.randrange(len(calls))
        calls.append(read("aliases", **dict(state.get(("aliases", ""), []))))
        assert check(calls) == []
        calls[index] = replace(calls[index], outcome=pick([OK, OK, pick(calls).outcome]))
        verdicts.append(has_an_order(calls, INITIAL))
        assert (check(calls) == []) == verdicts[-1], calls
    assert min(verdicts.count(True), verdicts.count(False)) > 50

"""What the playbook makes of a command's JSON outcome, and of the findings of `status`."""

import json
import re
import sys
from pathlib import Path

import pytest

ANSIBLE = Path(__file__).resolve().parents[3] / "packaging/ansible"
sys.path[:0] = [str(ANSIBLE / "filter_plugins"), str(ANSIBLE / "module_utils")]
import casemate_outcomes as outcomes
from casemate_findings import describe, is_moving_members

HEALTHY = {"findings": [], "releases": [], "has_losses": False}
NOTE = {"kind": "note", "text": "The installation is restored. Start the front ends."}
COPY = {"kind": "copy", "text": "copy service-1 noon store", "stream": "service-1"}
MERGED = {"kind": "change", "text": "merged kms_keys k: created", "is_left": False}
LEFTOVER = {"kind": "leftover", "text": "left 192.0.2.41: the host trusts the old CA"}
KILLED = {"rc": -9, "stdout": "", "stderr": "Loading the database."}
WITHOUT_JSON = {"rc": 2, "stdout": "", "stderr": "error: unexpected argument '--json' found\n\nUsage: casemate-cloud"}


def material(difference, location="service-1"):
    return {"kind": "material", "text": f"{difference} {location} 01 arn", "difference": difference, "location": location, "id": "01"}


def unchecked(location):
    return {"kind": "unchecked", "text": f"Not checked: 1 keys in {location}.", "location": location}


def printed(result, /, *facts, exit_code=None, **members):
    """What Ansible registers for a command with this outcome."""
    stdout = json.dumps({"result": result, "message": None, "needs": [], "facts": facts, **members})
    return {"rc": int(result != "complete") if exit_code is None else exit_code, "stdout": stdout, "stderr": "\n".join(it["text"] for it in facts)}


def read(*arguments, **members):
    return outcomes.outcome(printed(*arguments, **members))


def rotation(*commands):
    state = {}
    for command in commands:
        state = outcomes.rotation_after(state, command)
    return state


@pytest.mark.parametrize(
    ("result", "exit_code", "has_ended"),
    [("complete", 0, True), ("incomplete", 1, True), ("unneeded", 1, True), ("refused", 2, False), ("stopped", 1, False), ("stopped", 4, False)],
)
def test_the_result_decides_whether_a_command_has_ended_whatever_its_words(result, exit_code, has_ended):
    command = read(result, NOTE, exit_code=exit_code, message="needs no recovery; nothing was changed")
    assert outcomes.has_outcome(command) and outcomes.has_ended(command) == has_ended


@pytest.mark.parametrize(
    "command",
    [
        KILLED,
        {"rc": 0, "stdout": NOTE["text"], "stderr": ""},
        {"rc": 0, "stdout": "", "stderr": ""},
        {"rc": 0, "stdout": "[]"},
        {"rc": 0, "stdout": '{"result": "complete"}'},
        {"rc": 0, "stdout": printed("complete")["stdout"][:-1]},
        {"rc": 0, "stdout": printed("complete")["stdout"] * 2},
        {"msg": "Unable to change directory before execution"},
        printed("complete", exit_code=1),
        printed("incomplete", exit_code=0),
        printed("stopped", exit_code=0),
        printed("stopped", exit_code=124),
        printed("postponed"),
        printed("complete", facts=[{"kind": "copy"}]),
        printed("complete", message=1),
    ],
)
def test_other_output_is_no_outcome_and_no_success(command):
    found = outcomes.outcome(command)
    assert not outcomes.has_outcome(found) and not outcomes.has_ended(found)
    assert "no outcome" in outcomes.stop_report(found)[0]


def test_the_log_has_whatever_a_command_without_an_outcome_has_said():
    assert outcomes.outcome({"rc": 1, "stdout": "out", "stderr": "error"})["log"] == ["error", "out"]
    assert outcomes.outcome({"msg": "cannot start"})["log"] == ["cannot start"]


def test_a_release_without_json_is_named_as_the_cause():
    found = outcomes.outcome(WITHOUT_JSON)
    assert not outcomes.has_outcome(found) and not outcomes.has_ended(found)
    assert "'--json'" in found["message"][0] and "older than this playbook" in found["message"][1]


def test_a_summary_leaves_notes_and_unknown_kinds_to_the_log():
    later = {"kind": "later", "text": "a later release's line"}
    command = read("complete", NOTE, {**COPY, "later": 1}, later, message="The drill passed.", later=1)
    assert outcomes.summary(command) == [COPY["text"], "The drill passed."]
    assert command["log"] == [NOTE["text"], COPY["text"], later["text"]]


def test_only_a_restore_that_has_ended_is_not_repeated():
    ended, stopped = (outcomes.restore_stop_report(read(it, material("missing"), message="why")) for it in ("incomplete", "stopped"))
    assert ended[:2] == stopped[:2] == [material("missing")["text"], "why"]
    assert "is not repeated" in ended[2] and stopped[2] == outcomes.AGAIN


def test_a_rotation_is_resumed_once_it_may_have_begun():
    refused, stopped = read("refused"), read("stopped", message="nothing was changed")
    assert not rotation(refused, refused)["has_begun"] and not rotation(outcomes.outcome(WITHOUT_JSON))["has_begun"]
    assert rotation(refused, stopped)["has_begun"] and rotation(stopped, refused)["has_begun"] and rotation(outcomes.outcome(KILLED))["has_begun"]


def test_hosts_are_renewed_only_while_the_rotation_needs_that():
    needy = read("stopped", needs=["later", "host_configuration"])
    assert rotation(needy)["renews_hosts"]
    assert not rotation(needy, read("stopped", {"kind": "leftover", "text": "left pool host-config: a thief's name"}))["renews_hosts"]


def test_a_rotation_is_repeated_while_the_playbook_helps_but_not_forever():
    stopped = [read("stopped")] * outcomes.ROUNDS_MAX
    assert not outcomes.rotation_is_stuck(rotation(*stopped[1:]), True) and not outcomes.rotation_is_stuck(rotation(read("refused")), True)
    assert outcomes.rotation_is_stuck(rotation(*stopped), True) and outcomes.rotation_is_stuck(rotation(stopped[0]), False)
    assert outcomes.rotation_is_stuck(rotation(outcomes.outcome(KILLED)), True)


@pytest.mark.parametrize("result", ["complete", "incomplete"])
def test_a_rotation_that_has_ended_is_not_repeated(result):
    state = rotation(*[read("stopped")] * outcomes.ROUNDS_MAX, read(result))
    assert state["has_ended"] and not outcomes.rotation_is_stuck(state, False)


def test_a_rotations_report_does_not_list_the_pool_key_that_the_playbook_replaces():
    kept = [{"kind": "not_replaced", "name": it, "text": f"not replaced: {it}"} for it in (outcomes.POOL_KEY, "access keys")]
    assert outcomes.rotation_summary(read("complete", *kept, message="done")) == ["not replaced: access keys", "done"]


def test_a_stopped_rotation_names_what_is_left_and_the_playbooks_remedies():
    left, appliance, remedy = outcomes.rotation_stop_report(read("stopped", NOTE, LEFTOVER, needs=["host_configuration"]))
    assert left == LEFTOVER["text"] and "appliance" in appliance and "casemate_rotation_ignore" in remedy
    assert outcomes.rotation_stop_report(read("refused", message="why")) == ["why", outcomes.AGAIN]


def test_a_rotations_summary_has_what_was_not_replaced():
    kept = {"kind": "not_replaced", "text": "not replaced: cks-1: it is not connected"}
    advice = {"kind": "advice", "text": "not replaced: the material of KMS keys"}
    summary = outcomes.summary(read("complete", NOTE, kept, advice, message="Complete.\nKeep the old one."))
    assert summary == [kept["text"], advice["text"], "Complete.", "Keep the old one."]


def test_a_key_that_the_merge_has_brought_back_is_not_shown_as_unknown():
    recovery = read("complete", NOTE, COPY, material("unknown"))
    report = outcomes.recovery_report(recovery, read("complete", NOTE, MERGED, message="The merge is complete."), HEALTHY)
    assert "keys" not in report and recovery["log"] == [NOTE["text"], COPY["text"]]
    assert report["clusters"] == [COPY["text"]] and report["database"] == [MERGED["text"], "The merge is complete."]
    assert report["result"] == ["The cloud serves, and no loss is known."]


@pytest.mark.parametrize("merge", [{}, read("stopped"), read("complete", material("unknown")), read("complete", unchecked("service-1"))])
def test_a_key_stays_unknown_unless_a_merge_has_found_otherwise(merge):
    report = outcomes.recovery_report(read("complete", material("unknown")), merge, HEALTHY)
    assert report["keys"].count(material("unknown")["text"]) == 1


def test_material_that_the_merge_has_recovered_is_not_missing():
    recovery, merge = read("incomplete", material("missing")), read("complete", material("recovered"), unchecked("cks-1"))
    assert outcomes.recovery_report(recovery, merge, HEALTHY)["keys"] == [material("recovered")["text"], unchecked("cks-1")["text"]]
    assert "could not be checked" in outcomes.recovery_report(recovery, merge, HEALTHY)["result"][0]
    assert not outcomes.recovery_has_failed(recovery, merge, HEALTHY)


@pytest.mark.parametrize(
    ("recovery", "merge", "has_losses"),
    [
        (read("complete"), {}, True),
        (read("incomplete", material("missing")), {}, False),
        (read("incomplete", {"kind": "loss", "text": "loss service-1 writes", "stream": "service-1"}), read("complete"), False),
        (read("incomplete", {"kind": "retired", "text": "Warning: retired secrets remain."}), read("complete"), False),
        (read("complete"), read("incomplete", {"kind": "loss", "text": "loss metadata writes", "stream": "metadata"}), False),
        (read("complete"), read("incomplete", {"kind": "conflict", "text": "conflict aliases a: both\n  id  c"}), False),
        (read("complete"), read("refused"), False),
        (read("unneeded"), read("stopped"), False),
    ],
)
def test_a_recovery_fails_and_reports_it_if_anything_is_lost_or_left(recovery, merge, has_losses):
    status = {**HEALTHY, "has_losses": has_losses}
    report = outcomes.recovery_report(recovery, merge, status)
    assert outcomes.recovery_has_failed(recovery, merge, status) and "lost or left" in report["result"][0]

    reported = [line for section in report.values() for line in section]
    facts = recovery["facts"] + merge.get("facts", [])
    assert all(reported.count(line) == 1 for it in facts for line in it["text"].splitlines())


def test_a_repeated_recovery_succeeds_and_ends_with_what_status_says():
    status = {"findings": ["A finding."], "releases": ["casemate-cloud pool release 192.0.2.21 --daemon d"], "has_losses": False}
    report = outcomes.recovery_report(read("unneeded", message="needs no recovery"), {}, status)
    assert not outcomes.recovery_has_failed(read("unneeded"), {}, status)
    assert report["remaining"][0] == "A finding." and report["former_hsms"][0].endswith(status["releases"][0])
    assert list(report) == sorted(report) and list(report)[-1] == "result"


def test_a_merge_that_has_not_ended_is_the_first_thing_left_to_do():
    report = outcomes.recovery_report(read("complete"), read("stopped", message="why"), HEALTHY)
    assert report["database"] == ["why"] and "restore merge" in report["remaining"][0]


def test_the_tasks_use_every_filter():
    tasks = "".join(it.read_text() for it in (ANSIBLE / "roles/casemate/tasks").iterdir())
    assert set(outcomes.FilterModule().filters()) <= set(re.findall(r"\| (casemate_\w+)", tasks))


@pytest.mark.parametrize(("cause", "shown"), [(None, ""), ("it was restored", " Cause: it was restored."), ("It is full.", " Cause: It is full.")])
def test_a_findings_cause_and_action_are_apart(cause, shown):
    assert describe({"summary": "Suspended.", "cause": cause, "action": "Review."}) == f"Suspended.{shown} Action: Review."


def test_only_an_exposure_that_the_reconciler_ends_is_awaited():
    def state(cluster, remedy=(), wanted=3):
        clusters = {"service-1": {"members": {"wanted": wanted}}, "service-2": {"members": None}}
        return {"service_clusters": clusters, "reconciler": {"exposed": [{"cluster": cluster, "remedy": list(remedy)}]}}

    assert is_moving_members(state("service-1")) and is_moving_members(state("cluster-a", wanted=1))
    assert not is_moving_members(state("service-1", [{"do": "add_host", "zone": "c"}]))
    assert not is_moving_members(state("service-1", wanted=2)) and not is_moving_members({"service_clusters": {}, "reconciler": None})

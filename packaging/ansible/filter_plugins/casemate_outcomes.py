"""Reads the JSON outcome of a restore, a recovery, a merge, a rotation or a drill, and decides what the playbook does and reports.

It imports nothing from Ansible, so that its tests need none. No decision reads `message` or a fact's `text`.
"""

import json
from collections.abc import Callable, Iterable, Mapping, Sequence
from typing import Any, TypedDict

Fact = Mapping[str, Any]

# The command has run to its end, and is not repeated.
ENDED = ("complete", "incomplete", "unneeded")
RESULTS = (*ENDED, "refused", "stopped")
# The playbook's own results, for a command that has printed none.
USAGE_ERROR, NO_OUTCOME = "usage_error", "no_outcome"
USAGE_EXIT_CODE = 2
ROUNDS_MAX = 12

SECRETS = ("retired", "leftover", "not_replaced")
KEYS = ("material", "unchecked")
RECORDS = ("damage", "gap", "change", "conflict")
STREAMS = ("copy", "loss")
CLUSTERS = ("not_restored", "offered", "moved")
# A note says what the command was doing, or advises a step that the playbook takes, so only the log has notes.
REPORTED = (*SECRETS, *KEYS, *RECORDS, *STREAMS, *CLUSTERS, "advice")

POOL_KEY = "the pool key"

AGAIN = "Resolve this, and run the playbook again."
OLDER_RELEASE = (
    "casemate-cloud has rejected its options, and changed nothing. If it has no --json, it is older than this playbook: put this release's "
    "packages into casemate_packages, and run install.yml, or repeat the restore or recovery that has begun."
)


class Outcome(TypedDict):
    result: str
    message: list[str]
    needs: list[str]
    facts: list[Fact]
    log: list[str]


class Rotation(TypedDict):
    """What every machine knows between two runs of `rotate credentials`."""

    rounds: int
    result: str
    has_outcome: bool
    has_begun: bool
    has_ended: bool
    renews_hosts: bool


class Status(TypedDict):
    """From the module `casemate_health`."""

    findings: list[str]
    releases: list[str]
    has_losses: bool


def is_outcome(printed: object, exit_code: object) -> bool:
    """The exit code must agree, because a command can be killed after it has printed."""
    if not isinstance(printed, dict) or printed.get("result") not in RESULTS:
        return False
    facts = printed.get("facts")
    return (
        exit_code in ([0] if printed["result"] == "complete" else range(1, 124))
        and isinstance(printed.get("message"), (str, type(None)))
        and isinstance(printed.get("needs"), list)
        and isinstance(facts, list)
        and all(isinstance(it, dict) and isinstance(it.get("kind"), str) and isinstance(it.get("text"), str) for it in facts)
    )


def outcome(command: Mapping[str, Any]) -> Outcome:
    """Takes the result of Ansible's `command`, which has only `msg` if the program did not start."""
    stdout, exit_code = command.get("stdout", ""), command.get("rc")
    log = (command.get("stderr") or ("" if stdout else command.get("msg", ""))).splitlines()
    try:
        printed = json.loads(stdout)
    except ValueError:
        printed = None

    if is_outcome(printed, exit_code):
        # A later merge may bring their records back. A report lists those that stay unknown.
        unknown = {it["text"] for it in printed["facts"] if it["kind"] == "material" and it.get("difference") == "unknown"}
        message = (printed["message"] or "").splitlines()
        log = [it for it in log if it not in unknown]
        return Outcome(result=printed["result"], message=message, needs=printed["needs"], facts=printed["facts"], log=log)

    if exit_code == USAGE_EXIT_CODE and not stdout:
        return Outcome(result=USAGE_ERROR, message=[*log[:1], OLDER_RELEASE], needs=[], facts=[], log=log)
    cause = f"casemate-cloud has ended with exit code {exit_code} and no outcome. It may have been killed, and may have changed something."
    return Outcome(result=NO_OUTCOME, message=[cause], needs=[], facts=[], log=log + stdout.splitlines())


def has_outcome(command: Outcome) -> bool:
    return command["result"] in RESULTS


def has_ended(command: Outcome) -> bool:
    return command["result"] in ENDED


def lines(facts: Iterable[Fact], kinds: Sequence[str] = REPORTED) -> list[str]:
    """Those of these kinds. A fact that two commands have found appears once."""
    texts = dict.fromkeys(it["text"] for it in facts if it["kind"] in kinds)
    return [line for text in texts for line in text.splitlines()]


def summary(command: Outcome) -> list[str]:
    return lines(command["facts"]) + command["message"]


def rotation_summary(rotation: Outcome) -> list[str]:
    """The command leaves the pool key, but the playbook replaces it."""
    return lines(it for it in rotation["facts"] if (it["kind"], it.get("name")) != ("not_replaced", POOL_KEY)) + rotation["message"]


def stop_report(command: Outcome) -> list[str]:
    return [*summary(command), AGAIN]


def restore_stop_report(restore: Outcome) -> list[str]:
    if not has_ended(restore):
        return stop_report(restore)
    return [*summary(restore), "The restore has ended, and is not repeated. Review what it lacks, and run the playbook again to start the front ends."]


def rotation_after(before: Mapping[str, Any], command: Outcome) -> Rotation:
    """`before` is empty in the first round. A rotation that may have begun is resumed from then on, so that no second one begins."""
    return Rotation(
        rounds=before.get("rounds", 0) + 1,
        result=command["result"],
        has_outcome=has_outcome(command),
        has_begun=before.get("has_begun", False) or command["result"] not in ("refused", USAGE_ERROR),
        has_ended=has_ended(command),
        renews_hosts="host_configuration" in command["needs"],
    )


def rotation_is_stuck(rotation: Rotation, has_helped: bool) -> bool:
    """`has_helped` says whether the playbook has changed a machine since the command stopped."""
    return not rotation["has_ended"] and not (rotation["has_outcome"] and has_helped and rotation["rounds"] < ROUNDS_MAX)


def rotation_stop_report(command: Outcome) -> list[str]:
    if command["result"] != "stopped":
        return stop_report(command)
    report = summary(command)
    if "host_configuration" in command["needs"]:
        report.append("The playbook renews its own hosts and relays. An appliance must boot with its new file from casemate_secrets.")
    return [*report, "Resolve this, or list what may stay in casemate_rotation_ignore. Then run the playbook again, instead of --resume."]


def final_keys(recovery: Outcome, merge: Outcome | None) -> list[Fact]:
    """A merge ends with a check of all keys, which replaces the recovery's wherever the cluster has answered."""
    earlier = [it for it in recovery["facts"] if it["kind"] in KEYS]
    if not merge:
        return earlier
    later = [it for it in merge["facts"] if it["kind"] in KEYS]
    unchecked = {it["location"] for it in later if it["kind"] == "unchecked"}
    mentioned = {(it["location"], it.get("id")) for it in later}
    unexamined = [it for it in earlier if not has_ended(merge) or it["location"] in unchecked]
    return [it for it in unexamined if (it["location"], it.get("id")) not in mentioned] + later


def recovery_has_failed(recovery: Outcome, merge: Outcome | None, status: Status) -> bool:
    """Missing material is the only shortfall of `cluster recover` that a complete merge disproves."""
    is_short = any(it["kind"] in ("loss", "retired", "leftover") for it in recovery["facts"])
    return status["has_losses"] or is_short or (merge or recovery)["result"] not in ("complete", "unneeded")


def recovery_report(recovery: Outcome, merge: Outcome | None, status: Status) -> dict[str, list[str]]:
    """The state after `cluster recover` and `restore merge`, if that was needed. Ansible sorts the sections by name."""
    facts = [*recovery["facts"], *(merge["facts"] if merge else [])]
    of_database = [it for it in facts if it["kind"] in RECORDS or it.get("stream") == "metadata"]
    of_clusters = [it for it in facts if it["kind"] in STREAMS + CLUSTERS and it.get("stream") != "metadata"]

    database = lines(of_database) + (merge["message"] if merge else ["The database has every write that reached the backup store."])
    remaining = list(status["findings"])
    if merge and not has_ended(merge):
        remaining.insert(0, "The merge has not ended. Resolve its error, and run `casemate-cloud restore merge` with the recovery key on a front end.")

    keys = final_keys(recovery, merge)
    if recovery_has_failed(recovery, merge, status):
        result = "The cloud serves, but something is lost or left: see above."
    elif any(it["kind"] == "unchecked" for it in keys):
        result = "The cloud serves, and no loss is known, but some keys could not be checked: see above."
    else:
        result = "The cloud serves, and no loss is known."

    sections = {
        "clusters": lines(of_clusters) or ["This run has restored no cluster from a copy."],
        "database": database,
        "former_hsms": [f"Once no key is missing, free its host: {it}" for it in status["releases"]],
        "keys": lines(keys),
        "limit": ["A write that reached neither a survivor nor the store is lost, and cannot be listed."],
        "old_secrets": lines(facts, SECRETS),
        "remaining": [*remaining, "Follow `casemate-cloud status`, and move the recovery key offline. Then run install.yml, which replaces the pool key."],
        "result": [result],
    }
    return {name: section for name, section in sections.items() if section}


class FilterModule:
    def filters(self) -> dict[str, Callable[..., object]]:
        functions: list[Callable[..., object]] = [outcome, has_outcome, has_ended, summary, stop_report, restore_stop_report]
        functions += [rotation_summary, rotation_after, rotation_is_stuck, rotation_stop_report, recovery_has_failed, recovery_report]
        return {f"casemate_{it.__name__}": it for it in functions}

"""Waits for a state of the installation, and returns what `status` then says."""

import time
from typing import Any

from ansible.module_utils.casemate_cloud import MERGEABLE, STEADY_SECONDS, own_hosts, redundant, serving
from ansible.module_utils.casemate_findings import describe
from ansible.module_utils.casemate_machines import check_peers
from ansible.module_utils.casemate_pool import restart_faults, watch_faults
from ansible.module_utils.casemate_system import WAIT_SECONDS, StepError, retry, serve

LOSSES = MERGEABLE | {"restored_with_losses", "merge_conflicts"}


def settled(since: float) -> dict[str, Any]:
    """Fails unless the installation is redundant, upgraded and backed up."""
    report = redundant()
    state = report["state"]
    streams = (state["backup"] or {}).get("streams", {})
    lags = {name: streams.get(name, {}).get("lag_seconds") for name in [*streams, *state["service_clusters"]]}
    faults = [f"The backup of {name} is behind." for name, lag in lags.items() if lag is None or lag > time.monotonic() - since]
    faults += [f"{it['address']} runs {it['version']}." for it in own_hosts(report) if it["state"] == "running" and it["version"] != state["version"]]
    if state["database_machines"] and not state["standbys"]:
        faults.append("The front end has not examined the standbys yet.")
    # A repair or a rotation must be able to end while an intruder's change is still reported.
    if faults or any(it["severity"] != "warning" and it["id"] != "service_cluster_changed" for it in report["findings"]):
        raise StepError(" ".join(faults + [describe(it) for it in report["findings"]]))
    return report


def survivable() -> dict[str, Any]:
    """Fails unless all machines are healthy. A site's own database may hide its standbys, which leaves the claim unknown."""
    check_peers()
    report = redundant()
    claim = report["claims"]["survives"]
    if claim["answer"] == "no" or claim["answer"] != "yes" and report["state"]["database_machines"]:
        raise StepError(f"the installation may not survive the loss of a machine: {claim['reason']}")
    if faults := [describe(it) for it in report["findings"] if it["id"] in ("machine_fault", "link_broken", "relay_fault", "key_store_down")]:
        raise StepError(" ".join(faults))
    return report


def restartable(absent: list[str]) -> dict[str, Any]:
    """Fails unless every member is back, apart from those on the `absent` hosts."""
    report = serving()
    if faults := restart_faults(report["state"], absent):
        raise StepError(" ".join(faults + [describe(it) for it in report["findings"]]))
    return report


def unchanged() -> dict[str, Any]:
    """Fails unless the service clusters have only the installation's own changes."""
    report = serving()
    if faults := watch_faults(report):
        raise StepError(" ".join(["The pool gets no pool key yet.", *faults, "Follow `casemate-cloud status`, and run the playbook again."]))
    return report


def compared(since: float) -> dict[str, Any]:
    """Fails until the database has been compared with the store, which precedes its backup, and the keys with the HSMs."""
    report, elapsed = serving(), time.monotonic() - since
    checks, lag = report["state"]["checks"], report["state"]["backup"]["streams"]["metadata"]["lag_seconds"]
    if lag is None or lag > elapsed or not checks or checks["time"] - (checks["keys"]["completed"] or 0) > 1000 * elapsed:
        raise StepError(" ".join(["The backup or the check of the keys has not run."] + [describe(it) for it in report["findings"]]))
    return report


def wait(state: str, seconds: int, is_steady: bool, absent: list[str]) -> dict[str, Any]:
    start = time.monotonic()
    attempts = {"serving": serving, "redundant": redundant, "survivable": survivable, "settled": lambda: settled(start), "compared": lambda: compared(start)}
    attempts |= {"restartable": lambda: restartable(absent), "unchanged": unchanged}
    report = retry(attempts[state], STEADY_SECONDS if is_steady or state == "compared" else 0, seconds)
    set_aside = [it for it in report["state"].get("hosts", []) if it.get("set_aside")]
    ids = {it["id"] for it in report["findings"]}
    return {
        "findings": [describe(it) for it in report["findings"] if "follows_from" not in it],
        "last_drill": (report["state"]["checks"] or {}).get("last_drill"),
        "releases": [f"casemate-cloud pool release {it['address']} --daemon {it['daemon']}" for it in set_aside],
        "expected_standbys": len((report["state"].get("standbys") or {}).get("expected", [])),
        "needs_merge": bool(ids & MERGEABLE),
        "has_losses": bool(ids & LOSSES),
    }


if __name__ == "__main__":
    serve(
        wait,
        state={"choices": ["serving", "redundant", "survivable", "settled", "compared", "restartable", "unchanged"], "required": True},
        seconds={"type": "int", "default": WAIT_SECONDS},
        is_steady={"type": "bool", "default": False},
        absent={"type": "list", "elements": "str", "default": []},
    )

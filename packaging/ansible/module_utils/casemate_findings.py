"""Interprets the JSON of `status` and `pool list`. It imports nothing from Ansible, so that its tests need none."""

from typing import Any


def describe(finding: dict[str, Any]) -> str:
    """With the labels that `status` prints. A cause is no sentence of its own."""
    cause = f" Cause: {finding['cause'].rstrip('.')}." if finding["cause"] else ""
    return f"{finding['summary']}{cause} Action: {finding['action']}"


def is_moving_members(state: dict[str, Any]) -> bool:
    """Whether a cluster depends on one zone only until the reconciler has added, repaired or moved a member."""
    # Such a cluster has no remedy either, because only another `service_hsms` spreads it.
    too_small = [name for name, it in state["service_clusters"].items() if it["members"] and it["members"]["wanted"] < 3]
    return any(not it["remedy"] and it["cluster"] not in too_small for it in (state["reconciler"] or {}).get("exposed", []))

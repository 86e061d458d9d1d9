"""Waits for a state of Patroni's cluster.

elected    there is a primary; in a new etcd cluster, the most advanced of `founders` becomes it
spare      the others have all the writes of `machine`, and would have a primary without it
succeeded  the same, and one of them is the primary
held       this server is the primary, or may not become it
"""

from typing import Any

from ansible.module_utils.casemate_machines import PEER_SECONDS, check_databases, database_machines, settings
from ansible.module_utils.casemate_system import StepError, Unit, retry, run, serve


def elect(founders: list[str]) -> None:
    before, machines = database_machines(), database_machines()
    if any(it["server"] == "primary" for it in machines):
        return
    earlier, positions = ({it["address"]: it["position"] for it in report if it["address"] in founders} for report in (before, machines))
    if len(founders) == 1 or all(positions.values()) and positions == earlier and positions[settings()["address"]] == max(positions.values()):
        run("/usr/local/sbin/casemate-database", "release")
    raise StepError("the database has no primary; see `journalctl -u patroni`")


def check_spare(name: str, may_be_primary: bool) -> None:
    machines = database_machines()
    own, others = next(it for it in machines if it["name"] == name), [it for it in machines if it["name"] != name]
    primary = next((it for it in others if it["server"] == "primary"), None)
    if own["server"] == "primary" and may_be_primary:
        check_databases(others)
    elif not primary or sum(it["etcd"] == "healthy" for it in others) <= len(machines) // 2:
        raise StepError(f"without {name}, there is no primary or no majority of etcd, so its data may be needed; see `casemate-cloud status`")
    elif own["server"] == "replicating":
        if not any(it["server"] == "replicating" for it in others):
            raise StepError(f"{name} has the only standby that replicates; see `casemate-cloud status`")
    elif own["position"] and own["position"] > primary["position"]:
        raise StepError(f"{name} has writes that the primary lacks")


def hold() -> bool:
    """Returns whether this server is the primary."""
    is_primary = any(it["server"] == "primary" and it["address"] == settings()["address"] for it in database_machines())
    if not is_primary:
        # This service would end the hold.
        Unit("casemate-database").control("stop")
        run("/usr/local/sbin/casemate-database", "hold")
    return is_primary


def wait(state: str, founders: list[str], machine: str) -> dict[str, Any]:
    if state == "held":
        return {"changed": True, "is_primary": hold()}
    if state == "elected":
        retry(lambda: elect(founders))
    else:
        retry(lambda: check_spare(machine, may_be_primary=state == "spare"), seconds=PEER_SECONDS)
    return {"changed": state == "elected"}


if __name__ == "__main__":
    states = ["elected", "spare", "succeeded", "held"]
    serve(wait, state={"choices": states, "required": True}, founders={"type": "list", "elements": "str"}, machine={})

"""Starts a service, and restarts or reloads it if its files are newer than its process.

A handler would be forgotten if the run failed before it.
"""

from typing import Any

from ansible.module_utils.casemate_machines import await_peers, front_end_health, settings
from ansible.module_utils.casemate_system import Unit, is_newer, serve


def is_in_service(name: str) -> bool:
    """Whether its restart interrupts anything. A front end that fails may need the restart, as may all the others."""
    if name == "casemate-cloud":
        return front_end_health(settings()["address"])[0]
    return name in ("etcd", "patroni", "keepalived")


def converge(name: str, restart_for: list[str], reload_for: list[str], stop_first: list[str], absent: str) -> dict[str, Any]:
    unit = Unit(name)
    if unit.start():
        return {"changed": True}
    if not is_newer(restart_for, unit.started_at()):
        return {"changed": unit.reload_for(reload_for)}
    if is_in_service(name):
        await_peers(absent)
    try:
        for other in stop_first:
            Unit(other).control("stop")
        unit.control("restart")
    finally:
        for other in stop_first:
            Unit(other).start()
    return {"changed": True}


if __name__ == "__main__":
    names = {"type": "list", "elements": "str", "default": []}
    serve(converge, name={"required": True}, restart_for=names, reload_for=names, stop_first=names, absent={"default": ""})

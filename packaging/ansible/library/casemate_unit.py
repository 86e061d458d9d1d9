"""Starts a service, and restarts or reloads it if its files are newer than its process.

A handler would be forgotten if the run failed before it.
"""

from pathlib import Path
from typing import Any

from ansible.module_utils.casemate_system import Unit, is_newer, serve


def converge(name: str, restart_for: list[str], reload_for: list[str], stop_first: list[str]) -> dict[str, Any]:
    unit, reloaded = Unit(name), Path(f"/run/casemate-reloaded-{name}")
    if unit.start():
        return {"changed": True}
    started = unit.started_at()
    if is_newer(restart_for, started):
        for other in stop_first:
            Unit(other).control("stop")
        unit.control("restart")
    elif is_newer(reload_for, max(started, reloaded.stat().st_mtime if reloaded.exists() else 0)):
        unit.control("reload")
        reloaded.touch()
    else:
        return {"changed": False}
    return {"changed": True}


if __name__ == "__main__":
    names = {"type": "list", "elements": "str", "default": []}
    serve(converge, name={"required": True}, restart_for=names, reload_for=names, stop_first=names)

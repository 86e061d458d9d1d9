"""Starts a machine's relay, renews one with a former CA or program, or removes one that is no longer wanted."""

import time
from pathlib import Path
from typing import Any

from ansible.module_utils.casemate_cloud import STEADY_SECONDS, cloud
from ansible.module_utils.casemate_machines import await_peers
from ansible.module_utils.casemate_secrets import write_secret
from ansible.module_utils.casemate_system import Unit, is_newer, retry, serve

CONFIG = Path("/etc/casemate/relay.toml")


def without_key(config: str) -> str:
    """The address and the CA."""
    return config.partition("\ncertificate = ")[0]


def converge(address: str, wanted: bool) -> dict[str, Any]:
    unit, current = Unit("casemate-relay"), CONFIG.read_text() if CONFIG.exists() else ""
    if not wanted:
        if current:
            unit.control("disable", "--now")
            CONFIG.unlink()
        return {"changed": bool(current)}
    fresh = retry(lambda: cloud("pool", "relay-config", address))
    if without_key(fresh) != without_key(current):
        write_secret(CONFIG, fresh.encode())
    if unit.start():
        return {"changed": True}
    if not is_newer([str(CONFIG), "/usr/bin/casemate-cloud"], unit.started_at()):
        return {"changed": False}
    await_peers()
    unit.control("restart")
    # Clients return to this zone before the next relay restarts.
    time.sleep(STEADY_SECONDS)
    return {"changed": True}


if __name__ == "__main__":
    serve(converge, address={"required": True}, wanted={"type": "bool", "required": True})

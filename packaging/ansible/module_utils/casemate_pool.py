"""The rules for a pool's hosts and for a change of their pool key. It imports nothing from Ansible, so that its tests need none."""

import re
import tomllib
from typing import Any

POOL_KEY_SETTING = "pool.key_sha256"
IDENTITY = ("ca", "certificate", "key")
WATCH_FINDINGS = ("service_cluster_changed", "service_cluster_unchecked")


def with_pool_key(config: str, fingerprint: str) -> str:
    """The playbook's `cloud.toml` has no table headers, so a setting can be its last line."""
    rest = re.sub(rf"(?m)^{re.escape(POOL_KEY_SETTING)} = .*\n?", "", config)
    return f'{rest.rstrip()}\n{POOL_KEY_SETTING} = "{fingerprint}"\n' if fingerprint else rest


def is_plain_host(config: str, address: str, directory: str) -> bool:
    """Whether a front end has chosen nothing but the host's identity. Any other setting would reach a daemon that has the pool key."""
    try:
        found = tomllib.loads(config)
        identity = {it: found["provider"][it] for it in IDENTITY}
    except (ValueError, KeyError, TypeError):
        return False

    ports = {"listen": f"{address}:2223", "peer_listen": f"{address}:2224", "provider": {"listen": f"{address}:2225", **identity}}
    return found == {"data_directory": directory, "standby": {}, **ports}


def stale_hosts(hosts: list[dict[str, Any]], fingerprint: str, absent: list[str]) -> list[dict[str, Any]]:
    """The hosts that do not run with this key. The free ones come first, because a member with the key admits only hosts that have it."""
    stale = [it for it in hosts if not it["attested"] and it["address"] not in absent and (it["pool_key"] or "") != fingerprint]
    stale.sort(key=lambda it: bool(it["daemon"]))
    return [{"address": it["address"], "has_daemon": bool(it["daemon"]), "has_key": bool(it["pool_key"])} for it in stale]


def resumption_fault(host: dict[str, Any], fingerprint: str) -> str:
    """Why a host is not back from its restart or reload, with this pool key if there is one.

    The front ends name a new key last. Until then, a free host that has it is unusable, but has no fault.
    """
    is_down = host["state"] == "stopped" or host["state"] == "unusable" and host["fault"]
    if is_down and not host.get("set_aside"):
        return f"{host['address']} is {host['state']} after its restart or reload: {host['fault']}"
    if fingerprint and host["pool_key"] != fingerprint:
        return f"{host['address']} has not loaded the pool key. Check that no local unit overrides its ExecStart or ExecReload."
    return ""


def restart_faults(state: dict[str, Any], absent: list[str]) -> list[str]:
    """Why no further member may restart. Unlike full redundancy, this can hold while a machine is lost, or while a repair waits for the new key."""
    hosts = [it for it in state.get("hosts", []) if not it["attested"] and it["address"] not in absent]
    faults = [f"{it['address']} does not answer." for it in hosts if it["version"] is None]
    faults += [f"{it['address']} is stopped." for it in hosts if it["state"] == "stopped" and not it.get("set_aside")]

    for name, cluster in state["service_clusters"].items():
        voters = (cluster["members"] or {}).get("voters", [])
        if not voters or not all(it["is_healthy"] or it["address"] in absent for it in voters):
            faults.append(f"{name} lacks healthy HSMs.")
    if state["hsms"].get("DEGRADED", 0) > len(absent):
        faults.append("A tenant's HSM is degraded.")
    return faults


def watch_faults(report: dict[str, Any]) -> list[str]:
    """A pool key keeps out only later intruders, so nobody may have got in before."""
    unchecked = [f"{name} has not been checked for changes." for name, it in report["state"]["service_clusters"].items() if not it.get("watch")]
    return unchecked + [it["summary"] for it in report["findings"] if it["id"] in WATCH_FINDINGS]

"""Asks `casemate-cloud` on a managed machine about the installation."""

import hashlib
import json
from pathlib import Path
from typing import Any

from ansible.module_utils.casemate_findings import describe, is_moving_members
from ansible.module_utils.casemate_secrets import SEAL
from ansible.module_utils.casemate_system import StepError, retry, run

CONFIG = "/etc/casemate/cloud.toml"
CREDENTIALS = Path("/var/lib/casemate-cloud/credentials.json")
SEALING_KEY = CREDENTIALS.with_suffix(".json.tpm")
# A front end reports what it last polled, so one good answer may be from before a restart.
STEADY_SECONDS = 6
USAGE_EXIT_CODE = 2
# The findings that call for `restore merge`.
MERGEABLE = {"database_lost_writes", "cluster_lost_writes", "material_missing"}


def cloud(*arguments: str, codes: tuple[int, ...] = (0,), config: str = CONFIG, stdin: str = "") -> str:
    return run("casemate-cloud", *arguments, "--config", config, codes=codes, stdin=stdin)


def is_sealed() -> bool:
    return SEAL.exists() or SEALING_KEY.exists()


def credentials() -> bytes:
    """The plaintext. `--accept` records who has copied it, in place of a finding. The previous release has neither."""
    if not is_sealed():
        return CREDENTIALS.read_bytes()
    return (cloud("installation", "seal", "--export", "--accept", codes=(0, USAGE_EXIT_CODE)) or cloud("installation", "seal", "--export")).encode()


def credentials_digest() -> dict[str, Any]:
    """`sha256`, which is empty before the installation, and `fips_mode`. Only the previous release needs an export for that."""
    if not CREDENTIALS.exists():
        return {"sha256": "", "fips_mode": False}
    if is_sealed() and (digest := cloud("installation", "seal", "--digest", codes=(0, USAGE_EXIT_CODE))):
        return json.loads(digest)

    plaintext = credentials()
    return {"sha256": hashlib.sha256(plaintext).hexdigest(), "fips_mode": bool(json.loads(plaintext).get("fips_mode"))}


def pool_key_fingerprint(key: str) -> str:
    return run("casemate-cloud", "pool", "fingerprint", "/dev/stdin", stdin=key).strip()


def pool() -> dict[str, dict[str, Any]]:
    return {host["address"]: host for host in json.loads(cloud("pool", "list", "--json"))}


def status(*refused: str) -> dict[str, Any]:
    """Fails if a finding has one of these severities."""
    report = json.loads(cloud("status", "--json", codes=(0, 1)) or "null")
    if report is None:
        raise StepError("the front end does not answer `casemate-cloud status`")
    faults = [describe(it) for it in report["findings"] if it["severity"] in refused]
    if faults:
        raise StepError(" ".join(faults))
    return report


def serving() -> dict[str, Any]:
    """Fails unless this front end would also serve through a failover of the database."""
    report = status("unavailable", "degraded")
    if any(it["filling"] for it in report["state"]["caches"].values()):
        raise StepError("the front end is still filling its caches")
    return report


def own_hosts(report: dict[str, Any]) -> list[dict[str, Any]]:
    """The playbook neither starts nor upgrades an appliance."""
    return [it for it in report["state"].get("hosts", []) if not it["attested"]]


def redundant() -> dict[str, Any]:
    """Fails unless every cluster has all its members."""
    report = serving()
    state = report["state"]
    faults = [f"{it['address']} does not answer." for it in own_hosts(report) if it["version"] is None]
    faults += [f"{it['address']} is stopped." for it in own_hosts(report) if it["state"] == "stopped" and not it.get("set_aside")]
    for name, cluster in state["service_clusters"].items():
        members = cluster["members"]
        if not members or not members["set_up"] or members["healthy"] < members["wanted"]:
            faults.append(f"{name} lacks healthy HSMs.")
    if state["hsms"].get("DEGRADED"):
        faults.append("A tenant's HSM is degraded.")
    if is_moving_members(state) or any(it["state"] == "retired" for it in own_hosts(report)):
        faults.append("A repair is under way.")
    if faults:
        raise StepError(" ".join(faults + [describe(it) for it in report["findings"]]))
    return report


def await_redundancy() -> dict[str, Any]:
    return retry(redundant, STEADY_SECONDS)

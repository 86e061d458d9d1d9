"""Reports what a machine already has, and changes nothing."""

import json
import socket
import time
import tomllib
from pathlib import Path
from typing import Any

from ansible.module_utils import casemate_secrets as seal
from ansible.module_utils.casemate_cloud import CONFIG, SEALING_KEY, credentials_digest, pool_key_fingerprint
from ansible.module_utils.casemate_machines import SETTINGS
from ansible.module_utils.casemate_system import run, serve

STATE = Path("/var/lib/casemate-cloud")
PROVIDER_PORT = 2225
# A machine that has just started gets its key within this time.
UNLOCK_SECONDS = 8


def answers(address: str) -> bool:
    with socket.socket() as probe:
        probe.settimeout(1)
        return probe.connect_ex((address, PROVIDER_PORT)) == 0


def stays_locked() -> bool:
    deadline = time.monotonic() + UNLOCK_SECONDS
    while seal.is_locked() and time.monotonic() < deadline:
        time.sleep(0.5)
    return seal.is_locked()


def former_front_ends() -> list[str]:
    """Their addresses at the last run."""
    try:
        return list(json.loads(SETTINGS.read_text())["machines"])
    except (FileNotFoundError, ValueError, KeyError):
        return []


def survey(pool: list[str]) -> dict[str, Any]:
    is_locked = stays_locked()
    rows = map(str.split, run("dpkg-query", "--show", "--showformat=${db:Status-Status} ${Package} ${Version}\n").splitlines())
    config = tomllib.loads(Path(CONFIG).read_text()) if Path(CONFIG).exists() else {}
    listed = config.get("pool", {}).get("hosts", [])
    digest = {"sha256": "", "fips_mode": False} if is_locked else credentials_digest()
    authorities, election = Path("/etc/casemate/ca.crt"), Path("/etc/casemate/election-ca.crt")
    return {
        "host_name": socket.gethostname(),
        "packages": {row[1]: row[2] for row in rows if row[0] == "installed"},
        "credentials": digest["sha256"],
        "is_fips": digest["fips_mode"],
        "has_credentials_key": SEALING_KEY.exists(),
        "has_seal": seal.SEAL.exists(),
        "bindings": seal.bindings(),
        "former_front_ends": former_front_ends(),
        "is_locked": is_locked,
        "awaited": "; ".join(f"{name}: {cause}" for name, cause in seal.failures().items()) or "see `systemctl status casemate-unseal`",
        "tang": seal.tang_thumbprint(),
        "hosts": [it.stem.removeprefix("standby-").replace("-", ".") for it in seal.SEAL.parent.glob("standby-*.toml")],
        "listed_hosts": [it["address"] for it in listed if not it.get("attested")],
        "pool_key": pool_key_fingerprint(seal.POOL_KEY.read_text()) if seal.POOL_KEY.exists() else "",
        "named_pool_key": config.get("pool", {}).get("key_sha256", ""),
        "is_pool_key_exposed": seal.POOL_KEY_EXPOSED.exists(),
        "recipient": seal.RECIPIENTS.read_text().strip() if seal.RECIPIENTS.exists() else "",
        "authorities": authorities.read_text() if authorities.exists() else "",
        "election_authorities": election.read_text() if election.exists() else "",
        "has_etcd": Path("/var/lib/etcd/casemate/member").exists(),
        "has_database": Path("/var/lib/postgresql/casemate/PG_VERSION").exists(),
        "is_restoring": (STATE / "playbook-restore").exists(),
        "is_recovering": (STATE / "playbook-recovery").exists(),
        "is_rotating": (STATE / "playbook-rotation").exists(),
        "has_keys": any(it.suffix in (".key", ".signer") or it.is_dir() for it in Path("/run/casemate-lent").glob("*")),
        "abandoned": [it["address"] for it in listed if pool and it["address"] not in pool and answers(it["address"])],
    }


if __name__ == "__main__":
    serve(survey, pool={"type": "list", "elements": "str", "required": True})

"""Reports what a machine already has, and changes nothing."""

import hashlib
import json
import socket
import time
import tomllib
from pathlib import Path
from typing import Any

from ansible.module_utils import casemate_secrets as seal
from ansible.module_utils.casemate_cloud import CONFIG, SEALING_KEY, credentials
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
    listed = [host["address"] for host in config.get("pool", {}).get("hosts", [])]
    plaintext = b"" if is_locked else credentials()
    authorities, election = Path("/etc/casemate/ca.crt"), Path("/etc/casemate/election-ca.crt")
    return {
        "host_name": socket.gethostname(),
        "packages": {row[1]: row[2] for row in rows if row[0] == "installed"},
        "credentials": hashlib.sha256(plaintext).hexdigest() if plaintext else "",
        "is_fips": bool(plaintext and json.loads(plaintext).get("fips_mode")),
        "has_credentials_key": SEALING_KEY.exists(),
        "has_seal": seal.SEAL.exists(),
        "bindings": seal.bindings(),
        "former_front_ends": former_front_ends(),
        "is_locked": is_locked,
        "awaited": "; ".join(f"{name}: {cause}" for name, cause in seal.failures().items()) or "see `systemctl status casemate-unseal`",
        "tang": seal.tang_thumbprint(),
        "hosts": [it.stem.removeprefix("standby-").replace("-", ".") for it in seal.SEAL.parent.glob("standby-*.toml")],
        "authorities": authorities.read_text() if authorities.exists() else "",
        "election_authorities": election.read_text() if election.exists() else "",
        "has_etcd": Path("/var/lib/etcd/casemate/member").exists(),
        "has_database": Path("/var/lib/postgresql/casemate/PG_VERSION").exists(),
        "is_restoring": (STATE / "playbook-restore").exists(),
        "is_recovering": (STATE / "playbook-recovery").exists(),
        "is_rotating": (STATE / "playbook-rotation").exists(),
        "has_keys": any(it.suffix in (".key", ".signer") or it.is_dir() for it in Path("/run/casemate-recovery").glob("*")),
        "abandoned": [address for address in listed if pool and address not in pool and answers(address)],
    }


if __name__ == "__main__":
    serve(survey, pool={"type": "list", "elements": "str", "required": True})

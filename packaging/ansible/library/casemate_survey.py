"""Reports what a machine already has, and changes nothing."""

import hashlib
import socket
import tomllib
from pathlib import Path
from typing import Any

from ansible.module_utils.casemate_cloud import CONFIG, SEALING_KEY, credentials
from ansible.module_utils.casemate_system import run, serve

STATE = Path("/var/lib/casemate-cloud")
PROVIDER_PORT = 2225


def answers(address: str) -> bool:
    with socket.socket() as probe:
        probe.settimeout(1)
        return probe.connect_ex((address, PROVIDER_PORT)) == 0


def survey(pool: list[str]) -> dict[str, Any]:
    rows = map(str.split, run("dpkg-query", "--show", "--showformat=${db:Status-Status} ${Package} ${Version}\n").splitlines())
    config = tomllib.loads(Path(CONFIG).read_text()) if Path(CONFIG).exists() else {}
    listed = [host["address"] for host in config.get("pool", {}).get("hosts", [])]
    plaintext, authorities, election = credentials(), Path("/etc/casemate/ca.crt"), Path("/etc/casemate/election-ca.crt")
    return {
        "host_name": socket.gethostname(),
        "packages": {row[1]: row[2] for row in rows if row[0] == "installed"},
        "credentials": hashlib.sha256(plaintext).hexdigest() if plaintext else "",
        "is_sealed": SEALING_KEY.exists(),
        "authorities": authorities.read_text() if authorities.exists() else "",
        "election_authorities": election.read_text() if election.exists() else "",
        "has_etcd": Path("/var/lib/etcd/casemate/member").exists(),
        "has_database": Path("/var/lib/postgresql/casemate/PG_VERSION").exists(),
        "is_restoring": (STATE / "playbook-restore").exists(),
        "is_recovering": (STATE / "playbook-recovery").exists(),
        "is_rotating": (STATE / "playbook-rotation").exists(),
        "has_keys": any(Path("/run/casemate-recovery").glob("*.key")),
        "abandoned": [address for address in listed if address not in pool and answers(address)],
    }


if __name__ == "__main__":
    serve(survey, pool={"type": "list", "elements": "str", "required": True})

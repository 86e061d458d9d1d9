"""A machine's seal, and the files that it protects."""

import grp
import json
from pathlib import Path
from typing import Any

from ansible.module_utils.casemate_system import StepError, run, write

SEAL = Path("/etc/casemate/seal.json")
MEMORY = Path("/run/casemate-secrets")
KEYS = MEMORY / ".keys"
TANG_KEYS = Path("/var/lib/tang")
POOL_KEY = Path("/etc/casemate/pool.key")
RECIPIENTS = Path("/etc/casemate/pool/recipients")
# The playbook's own record that it has yet to replace the pool key.
POOL_KEY_EXPOSED = Path("/etc/casemate/pool-key-exposed")


def seal(*options: str, stdin: str = "") -> None:
    run("casemate-cloud", "installation", "seal", *options, stdin=stdin)


def is_locked() -> bool:
    return SEAL.exists() and not KEYS.exists()


def bindings() -> list[str]:
    """`URL=THUMBPRINT` for a Tang server, or the provider's name. A damaged seal has none."""
    try:
        stored: list[dict[str, Any]] = json.loads(SEAL.read_text())["bindings"]
    except (FileNotFoundError, ValueError, KeyError):
        return []
    return [f"{it['url']}={it['thumbprint']}" if it["provider"] == "tang" else it["provider"] for it in stored]


def failures() -> dict[str, str]:
    """Why a binding did not release the key when it was last asked."""
    report = MEMORY / ".report.json"
    return json.loads(report.read_text())["failures"] if report.exists() else {}


def tang_thumbprint() -> str:
    """That of the signing key which this machine's Tang advertises. `tangd-keygen` names each key after its own."""
    uses = {}
    for file in sorted(TANG_KEYS.glob("[!.]*.jwk")):
        try:
            uses[json.loads(file.read_text())["alg"]] = file.stem
        except ValueError:
            continue
    return uses.get("ES512", "") if "ECMR" in uses else ""


def write_secret(path: Path, content: bytes, group: str = "root") -> bool:
    """Replaces a file that only root and this group read, unless it is already as wanted. Returns whether it did."""
    if not content.strip():
        raise StepError(f"the secret for {path} is empty")
    if not SEAL.exists():
        return write(path, content, 0o600 if group == "root" else 0o640, group=group)
    if path.resolve().parent == MEMORY and path.exists() and path.stat().st_gid == grp.getgrnam(group).gr_gid and path.read_bytes() == content:
        return False
    seal("--file", str(path), *([] if group == "root" else ["--group", group]), stdin=content.decode())
    return True

"""Returns a machine's credentials in Base64 and the fingerprint of their recovery key, or replaces them with such `content` or with the file `source`."""

import base64
import hashlib
import json
from pathlib import Path
from typing import Any

from ansible.module_utils.casemate_cloud import CREDENTIALS, cloud, credentials, credentials_digest, is_sealed
from ansible.module_utils.casemate_system import StepError, serve, write


def recovery_key(content: bytes) -> bytes:
    """Fails for anything but credentials. The service can replace their file with a link to a secret of root's, such as the pool key."""
    try:
        return bytes.fromhex(json.loads(content)["recovery_key"])
    except (ValueError, KeyError, TypeError):
        raise StepError("the credentials' file has no credentials") from None


def exchange(content: str, source: str, is_fips: bool) -> dict[str, Any]:
    wanted = Path(source).read_bytes() if source else base64.b64decode(content)
    if not wanted:
        present = credentials()
        return {"content": base64.b64encode(present).decode(), "recovery_key": hashlib.sha256(recovery_key(present)).hexdigest()}

    recovery_key(wanted)
    if hashlib.sha256(wanted).hexdigest() == credentials_digest()["sha256"]:
        return {"changed": False}
    if is_fips and not json.loads(wanted).get("fips_mode"):
        raise StepError("the installation in the store was created without FIPS mode, and that cannot be changed: remove casemate_fips")
    if is_sealed():
        cloud("installation", "seal", "--import", stdin=wanted.decode())
    else:
        write(CREDENTIALS, wanted, 0o600, "casemate-cloud", "casemate-cloud")
    return {"changed": True}


if __name__ == "__main__":
    serve(exchange, content={"no_log": True, "default": ""}, source={"default": ""}, is_fips={"type": "bool", "default": False})

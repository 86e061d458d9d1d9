"""Returns a machine's credentials in Base64, or replaces them with such `content` or with the file `source`."""

import base64
from pathlib import Path
from typing import Any

from ansible.module_utils.casemate_cloud import CREDENTIALS, SEALING_KEY, cloud, credentials
from ansible.module_utils.casemate_system import serve, write


def exchange(content: str, source: str) -> dict[str, Any]:
    present, wanted = credentials(), Path(source).read_bytes() if source else base64.b64decode(content)
    if not wanted:
        return {"content": base64.b64encode(present).decode()}
    if wanted == present:
        return {"changed": False}
    if SEALING_KEY.exists():
        cloud("installation", "seal-credentials", "--import", stdin=wanted.decode())
    else:
        write(CREDENTIALS, wanted, 0o600, "casemate-cloud", "casemate-cloud")
    return {"changed": True}


if __name__ == "__main__":
    serve(exchange, content={"no_log": True, "default": ""}, source={"default": ""})

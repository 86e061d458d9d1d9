"""Replaces `cloud.toml` if the program accepts the new one. An invalid file would stop every front end at its next start.

Without `content`, it changes only the pool key's fingerprint.
"""

from pathlib import Path
from typing import Any

from ansible.module_utils.casemate_cloud import CONFIG, CREDENTIALS, cloud
from ansible.module_utils.casemate_pool import with_pool_key
from ansible.module_utils.casemate_system import serve, write


def replace(content: str, pool_key: str) -> dict[str, Any]:
    file, candidate = Path(CONFIG), Path(f"{CONFIG}.new")
    content = with_pool_key(content or file.read_text(), pool_key)
    if file.exists() and file.read_text() == content:
        return {"changed": False}
    write(candidate, content.encode(), 0o640, group="casemate-cloud")
    if CREDENTIALS.exists():
        cloud("backup", "signer", config=str(candidate))
    candidate.replace(file)
    return {"changed": True}


if __name__ == "__main__":
    serve(replace, content={"default": ""}, pool_key={"required": True})

"""Writes several files in one round trip. Unlike `copy`, it puts no secret into a temporary directory.

On a sealed machine, it seals each file of /etc/casemate that not everyone may read.
"""

from pathlib import Path
from typing import Any

from ansible.module_utils.casemate_secrets import SEAL, write_secret
from ansible.module_utils.casemate_system import serve, write

FILE = {
    "path": {"required": True},
    "content": {"no_log": True, "default": ""},
    # A file on the machine, in place of `content`.
    "source": {},
    "only_if_absent": {"type": "bool", "default": False},
    "mode": {"default": "0644"},
    "group": {"default": "root"},
}


def write_one(file: dict[str, Any]) -> bool:
    path = Path(file["path"])
    source = path if file["only_if_absent"] and path.exists() else file["source"]
    content = Path(source).read_bytes() if source else file["content"].encode()
    if path.parent == SEAL.parent and file["mode"] in ("0600", "0640"):
        return write_secret(path, content, file["group"])
    return write(path, content, int(file["mode"], 8), group=file["group"])


def write_all(files: list[dict[str, Any]]) -> dict[str, Any]:
    written = [it["path"] for it in files if write_one(it)]
    return {"changed": bool(written), "written": written}


if __name__ == "__main__":
    serve(write_all, files={"type": "list", "elements": "dict", "options": FILE, "required": True})

"""Writes several files in one round trip. Unlike `copy`, it puts no secret into a temporary directory."""

from pathlib import Path
from typing import Any

from ansible.module_utils.casemate_system import serve, write

FILE = {
    "path": {"required": True},
    "content": {"required": True, "no_log": True},
    "mode": {"default": "0644"},
    "group": {"default": "root"},
}


def write_all(files: list[dict[str, str]]) -> dict[str, Any]:
    written = [it["path"] for it in files if write(Path(it["path"]), it["content"].encode(), int(it["mode"], 8), group=it["group"])]
    return {"changed": bool(written), "written": written}


if __name__ == "__main__":
    serve(write_all, files={"type": "list", "elements": "dict", "options": FILE, "required": True})

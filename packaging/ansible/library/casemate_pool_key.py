"""Reads or changes what a machine's pool hosts take from root: the pool key, and the name of the recovery key.

generated  returns a new key, and stores nothing
read       returns the machine's key
kept       stores `content` and `recipient` if they are given, and records that the key must be replaced if `is_exposed`
replaced   stores `content`, which no lost machine has
absent     the machine has neither hosts nor a key
"""

from typing import Any

from ansible.module_utils.casemate_cloud import pool_key_fingerprint
from ansible.module_utils.casemate_secrets import POOL_KEY, POOL_KEY_EXPOSED, RECIPIENTS, write_secret
from ansible.module_utils.casemate_system import run, serve, write


def keep(content: str, recipient: str, is_exposed: bool) -> bool:
    # A machine with the key no longer looks lost, so this record comes first.
    changes = [is_exposed and write(POOL_KEY_EXPOSED, b"", 0o644)]
    # Writing the machine's own key again seals it, if the machine has been sealed since.
    if content or POOL_KEY.exists():
        changes.append(write_secret(POOL_KEY, content.encode() or POOL_KEY.read_bytes()))
    if recipient:
        changes.append(write(RECIPIENTS, f"{recipient}\n".encode(), 0o644))
    return any(changes)


def remove() -> bool:
    configs = list(POOL_KEY.parent.glob("standby-*.toml"))
    for config in configs:
        run("systemctl", "disable", "--now", f"casemate-standby@{config.stem.removeprefix('standby-')}")

    files = [it for it in (*configs, POOL_KEY, POOL_KEY_EXPOSED, RECIPIENTS) if it.is_symlink() or it.exists()]
    for file in files:
        file.unlink()
    return bool(files)


def converge(state: str, content: str, recipient: str, is_exposed: bool) -> dict[str, Any]:
    if state in ("generated", "read"):
        key = run("casemate-cloud", "pool", "new-key") if state == "generated" else POOL_KEY.read_text()
        return {"content": key, "fingerprint": pool_key_fingerprint(key)}
    if state == "absent":
        return {"changed": remove()}

    changed = keep(content, recipient, is_exposed)
    if state == "replaced":
        POOL_KEY_EXPOSED.unlink(missing_ok=True)
    return {"changed": changed}


if __name__ == "__main__":
    serve(
        converge,
        state={"choices": ["generated", "read", "kept", "replaced", "absent"], "required": True},
        content={"no_log": True, "default": ""},
        recipient={"default": ""},
        is_exposed={"type": "bool", "default": False},
    )

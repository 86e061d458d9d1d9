"""Moves recovery keys from a machine to the operator's. It deletes a key only once its copy is durable, and overwrites none.

It also deletes the passphrases that the machine has borrowed.
"""

import base64
import hashlib
import os
from pathlib import Path
from typing import Any

from ansible.errors import AnsibleActionFail
from ansible.plugins.action import ActionBase

SUFFIXES = (".key", ".signer")


def keep(file: Path, key: bytes) -> None:
    if file.exists() and file.read_bytes() != key:
        keep(file.with_stem(f"{file.stem}-{hashlib.sha256(key).hexdigest()[:8]}"), key)
        return
    if not file.exists():
        file.touch(mode=0o600)
        file.write_bytes(key)
    for path in (file, file.parent):
        descriptor = os.open(path, os.O_RDONLY)
        os.fsync(descriptor)
        os.close(descriptor)


class ActionModule(ActionBase):
    def run(self, tmp: None = None, task_vars: dict[str, Any] | None = None) -> dict[str, Any]:
        def remote(module: str, **arguments: str) -> dict[str, Any]:
            result = self._execute_module(f"ansible.builtin.{module}", arguments, task_vars=task_vars)
            if result.get("failed"):
                raise AnsibleActionFail(result["msg"])
            return result

        # A pending key belongs to a rotation that was killed, and gets its name when that continues.
        found = remote("find", paths=self._task.args["source"], patterns=",".join(f"*{it}" for it in SUFFIXES), excludes="*.pending*")["files"]
        for path in (it["path"] for it in found):
            # The machine chooses the name, and the destination also has the CAs that every machine will trust.
            if not path.endswith(SUFFIXES):
                raise AnsibleActionFail("the machine has offered a file that is no recovery key")
            # A formatted string has the plain type that pathlib needs.
            keep(Path(f"{self._task.args['destination']}/{os.path.basename(path)}"), base64.b64decode(remote("slurp", src=path)["content"]))
            remote("file", path=path, state="absent")
        remote("file", path=f"{self._task.args['source']}/lent", state="absent")
        return {"changed": bool(found)}

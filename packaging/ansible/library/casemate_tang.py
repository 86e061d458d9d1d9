"""Runs Debian's Tang for the other machines, and returns the thumbprint of its signing key.

served     it has keys, and answers `clients` at `address`
rotated    the same, with new keys; the former ones are hidden, and still decrypt
pruned     its hidden keys are deleted
discarded  all its keys are deleted
"""

import os
from pathlib import Path
from typing import Any

from ansible.module_utils.casemate_secrets import TANG_KEYS, tang_thumbprint
from ansible.module_utils.casemate_system import Unit, run, serve, write

CLIENTS = Path("/etc/casemate/tang-clients")
SOCKET = Path("/etc/systemd/system/tangd.socket.d/casemate.conf")
SERVICE = Path("/etc/systemd/system/tangd@.service.d/casemate.conf")
MARK = "# Written by Casemate's playbook, which undoes changes.\n"


def sync(path: Path) -> None:
    descriptor = os.open(path, os.O_RDONLY)
    os.fsync(descriptor)
    os.close(descriptor)


def delete(pattern: str) -> bool:
    files = list(TANG_KEYS.glob(pattern))
    for file in files:
        run("shred", "--force", "--iterations=1", "--remove=unlink", str(file))
        sync(TANG_KEYS)
    return bool(files)


def generate() -> None:
    for file in list(TANG_KEYS.glob("[!.]*.jwk")):
        file.rename(file.with_name(f".{file.name}"))
    run("/usr/libexec/tangd-keygen", str(TANG_KEYS))
    for path in (*TANG_KEYS.glob("[!.]*.jwk"), TANG_KEYS):
        sync(path)


def listen(address: str, clients: list[str]) -> bool:
    files = {
        CLIENTS: "".join(f"{it}\n" for it in clients),
        # Unlike `IPAddressAllow`, this filter does not depend on the kernel's support for BPF.
        SERVICE: f"{MARK}[Unit]\nCollectMode=inactive-or-failed\n\n[Service]\nExecCondition=/usr/bin/grep -qxF -e ${{REMOTE_ADDR}} {CLIENTS}\n"
        "RuntimeMaxSec=30\nLogLevelMax=notice\n",
        # A flood of connections would otherwise stop the socket for good.
        SOCKET: f"{MARK}[Socket]\nListenStream=\nListenStream={address}\nFreeBind=yes\nTriggerLimitIntervalSec=0\nMaxConnectionsPerSource=8\n",
    }
    written = [path for path, content in files.items() if write(path, content.encode(), 0o644)]
    # Debian may have started it on port 80.
    if SERVICE in written or SOCKET in written or address not in run("systemctl", "list-sockets", "--full", "tangd.socket"):
        run("systemctl", "daemon-reload")
        run("systemctl", "restart", "tangd.socket")
    return Unit("tangd.socket").start() or bool(written)


def converge(state: str, address: str, clients: list[str]) -> dict[str, Any]:
    if state in ("pruned", "discarded"):
        return {"changed": delete(".*.jwk" if state == "pruned" else "*.jwk")}
    needs_keys = state == "rotated" or not tang_thumbprint()
    if needs_keys:
        generate()
    return {"changed": listen(address, clients) or needs_keys, "thumbprint": tang_thumbprint()}


if __name__ == "__main__":
    states = ["served", "rotated", "pruned", "discarded"]
    serve(converge, state={"choices": states, "required": True}, address={}, clients={"type": "list", "elements": "str"})

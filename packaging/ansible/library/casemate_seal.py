"""Changes or tests a machine's seal.

bound      it has these `bindings`, and each of them releases its key
proved     each of its bindings releases its key
discarded  a locked machine has lost its seal and its secrets, which the playbook then gives it again
"""

from pathlib import Path
from typing import Any

from ansible.module_utils import casemate_secrets as machine
from ansible.module_utils.casemate_cloud import CREDENTIALS
from ansible.module_utils.casemate_system import StepError, retry, run, serve

PROOF_SECONDS = 30
KEY_BYTES = 32
PROGRAM = Path("/usr/bin/casemate-cloud")


def runs_former_release() -> bool:
    """Such a front end cannot read sealed credentials."""
    process = run("systemctl", "show", "--value", "--property=MainPID", "casemate-cloud").strip()
    return process != "0" and not Path("/proc", process, "exe").samefile(PROGRAM)


def options(bindings: list[str]) -> list[str]:
    return ["--tpm"] if bindings == ["tpm"] else [f"--tang={it}" for it in bindings]


def bind(bindings: list[str]) -> dict[str, Any]:
    if not machine.SEAL.exists() and runs_former_release():
        return {"changed": False, "is_deferred": True}
    if machine.bindings() == bindings:
        try:
            machine.seal("--check")
        except StepError:
            pass
        else:
            return {"changed": finish()}
    retry(lambda: machine.seal(*options(bindings)), seconds=PROOF_SECONDS)
    return {"changed": True}


def finish() -> bool:
    """An interrupted run may have left the credentials in plaintext, or under the former key."""
    is_plain = CREDENTIALS.exists() and not CREDENTIALS.read_bytes().startswith(b"casemate sealed credentials 2")
    is_unfinished = is_plain or machine.KEYS.stat().st_size > KEY_BYTES
    if is_unfinished:
        machine.seal()
    return is_unfinished


def discard() -> None:
    # These units wait for the key, and would start without their files.
    run("systemctl", "stop", "casemate-*.service", "etcd.service", "patroni.service", "keepalived.service", codes=(0, 5))
    for path in machine.SEAL.parent.iterdir():
        if path.resolve().parent == machine.MEMORY:
            path.unlink()
    CREDENTIALS.unlink(missing_ok=True)
    machine.SEAL.unlink()


def converge(state: str, bindings: list[str]) -> dict[str, Any]:
    if state == "bound":
        return bind(bindings)
    if state == "proved" and machine.SEAL.exists():
        retry(lambda: machine.seal("--check"), seconds=PROOF_SECONDS)
    elif state == "discarded" and machine.is_locked():
        discard()
        return {"changed": True}
    return {"changed": False}


if __name__ == "__main__":
    serve(converge, state={"choices": ["bound", "proved", "discarded"], "required": True}, bindings={"type": "list", "elements": "str"})

"""Turns `casemate_recovery_key` into options, and into the files that a machine borrows for a command."""

import hashlib
from collections.abc import Callable, Mapping
from pathlib import Path
from typing import Any

from ansible.errors import AnsibleFilterError

KEYS = ("shares", "threshold", "passphrase_files", "recipient")


def passphrases(table: Mapping[str, Any]) -> dict[str, str]:
    """The operator's paths, by the names of their copies. The holder of a share may be absent."""
    return {f"lent/passphrase-{number}": path for number, path in enumerate(table.get("passphrase_files", []), 1) if Path(f"{path}").exists()}


def recipient(table: Mapping[str, Any]) -> dict[str, str]:
    """Each public key gets a name of its own, because the command writes the signer's file beside it."""
    if "recipient" not in table:
        return {}
    return {f"recovery-{hashlib.sha256(table['recipient'].encode()).hexdigest()[:8]}.pub": table["recipient"]}


def lent_files(table: Mapping[str, Any], makes_key: bool) -> list[dict[str, str]]:
    files = passphrases(table) | (recipient(table) if makes_key else {})
    return [{"name": name, "source": source} for name, source in files.items()]


def passphrase_options(table: Mapping[str, Any]) -> str:
    return "".join(f" --passphrase-file {name}" for name in passphrases(table))


def checked(table: object) -> Mapping[str, Any]:
    if not isinstance(table, Mapping) or not set(table) <= set(KEYS) or not isinstance(table.get("passphrase_files", []), list):
        raise AnsibleFilterError("casemate_recovery_key takes shares, threshold and a list of passphrase_files, or a recipient")
    return table


def new_key_options(table: Mapping[str, Any]) -> str:
    named = table.get("passphrase_files", [])
    if missing := [it for it in named if it not in passphrases(table).values()]:
        raise AnsibleFilterError(f"a new recovery key needs all of casemate_recovery_key.passphrase_files, and {missing[0]} is missing")
    numbers = "".join(f" --{key} {int(table[key])}" for key in ("shares", "threshold") if key in table)
    return numbers + passphrase_options(table) + "".join(f" --recipient {name}" for name in recipient(table))


class FilterModule:
    def filters(self) -> dict[str, Callable[..., object]]:
        functions: list[Callable[..., object]] = [lent_files, passphrase_options, checked, new_key_options]
        return {f"casemate_{it.__name__}": it for it in functions}

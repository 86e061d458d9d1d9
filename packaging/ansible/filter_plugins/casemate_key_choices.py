"""Decides which pool key the hosts' machines get, and which recovery key they name. It imports nothing from Ansible.

A *holder* is a machine of the inventory that runs pool hosts. No other machine gets the pool key, or is asked for it.
"""

import base64
import hashlib
import re
from collections import Counter
from collections.abc import Callable, Iterable, Mapping
from pathlib import Path
from typing import Any, NamedTuple, TypedDict

Survey = Mapping[str, Any]

# What precedes the fingerprint in a recovery key's block, or in a share's.
KEY_HEADER = b"\0\0\0\x18casemate/recovery-key/v1"
FINGERPRINT_BYTES = 32


class Plan(TypedDict):
    # The holder that has the key, or generates it if `is_new`. Empty in a pool that has yet to be migrated.
    source: str
    is_new: bool
    # The holders that get the key from `source` before any host starts.
    takers: list[str]
    # Whether cloud.toml names the key from the start of the run. A migration adds it last.
    is_named: bool
    # Whether a machine that is no holder any more may have the key.
    is_exposed: bool
    # The fingerprint of the recovery key, for a holder that names none.
    recipient: str


def most_common(values: Iterable[str]) -> str:
    counted = Counter(filter(None, values)).most_common(1)
    return counted[0][0] if counted else ""


def plan(holders: list[str], surveys: Mapping[str, Survey], rebuilt: str) -> Plan:
    """`surveys` has every machine that is present. The disk of `rebuilt` may be older than the others, so it supplies nothing."""
    held = {it: surveys[it] for it in holders if it in surveys}
    trusted = {name: it for name, it in held.items() if name != rebuilt}
    recipient = most_common(it["recipient"] for it in trusted.values())

    # The hosts of a pool without a key must not get one before the watch is known to be clean.
    has_hosts = any(it["hosts"] for it in held.values())
    is_named = not has_hosts or any(it["named_pool_key"] for it in surveys.values())
    key = most_common(it["pool_key"] for it in trusted.values())
    if not key:
        takers = list(held) if is_named else []
        source = takers[0] if takers else ""
        return Plan(source=source, is_new=is_named, takers=takers, is_named=is_named, is_exposed=is_named and has_hosts, recipient=recipient)

    # A host of the last run is lost unless its machine still has the key. Another key is left by an interrupted replacement, or by an older disk.
    listed = {address for it in surveys.values() for address in it["listed_hosts"]}
    kept = {address for it in held.values() if it["pool_key"] == key for address in it["hosts"]}
    is_exposed = bool(kept and listed - kept) or any(it["is_pool_key_exposed"] or it["pool_key"] not in ("", key) for it in held.values())

    source = next(name for name, it in trusted.items() if it["pool_key"] == key)
    takers = [name for name, it in held.items() if it["pool_key"] != key]
    return Plan(source=source, is_new=False, takers=takers, is_named=is_named, is_exposed=is_exposed, recipient=recipient)


class RecoveryKey(NamedTuple):
    fingerprint: str
    rotations: int


def read_words(path: str) -> str:
    """A copy of a key may have any white space in place of its line ends, and a mail's quotation marks."""
    return " ".join(Path(f"{path}").read_text(errors="replace").replace(">", " ").split())


def blocks(words: str, label: str) -> list[bytes]:
    return [base64.b64decode(it) for it in re.findall(rf"-----BEGIN {label}-----([\w+/= ]+)-----END", words)]


def recovery_keys(path: str) -> list[RecoveryKey]:
    """Reads only what a key's file shows without its passphrase."""
    words = read_words(path)
    rotations = max(map(int, re.findall(r"Rotations of the credentials: (\d+)", words)), default=0)
    keys = [it.removeprefix(KEY_HEADER) for it in blocks(words, "CASEMATE RECOVERY KEY") if it.startswith(KEY_HEADER)]
    return [RecoveryKey(it[:FINGERPRINT_BYTES].hex(), rotations) for it in keys]


def recipient(claimed: str, key_files: list[str], public_file: str, is_restore: bool) -> str:
    """The fingerprint of the recovery key to which the hosts may move the backups, or nothing if the operator's files do not show it.

    The credentials have `claimed`, but a thief may have written that. So it only chooses among the operator's newest keys.
    A restore's credentials may be older than the operator's newest key.
    """
    if public_file and not is_restore:
        candidates = {hashlib.sha256(it).hexdigest() for it in blocks(read_words(public_file), "CASEMATE RECOVERY PUBLIC KEY")}
    else:
        keys = [key for path in key_files for key in recovery_keys(path)]
        candidates = {it.fingerprint for it in keys if it.rotations == max(key.rotations for key in keys)}

    if claimed in candidates:
        return claimed
    return candidates.pop() if is_restore and len(candidates) == 1 else ""


class FilterModule:
    def filters(self) -> dict[str, Callable[..., object]]:
        return {"casemate_pool_key_plan": plan, "casemate_recipient": recipient}

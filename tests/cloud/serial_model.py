"""What the writes of one account do when they run one at a time.

A state is a set of tables, each of which maps names to values. A successful call puts or deletes one entry of one table.
"""

from dataclasses import dataclass
from typing import NamedTuple

OK = "OK"
ROOT = "root"
# The only permission of these users is a key's policy, and its grant of this name.
IN_KEY_POLICY, GRANTEE = "in-key-policy", "grantee"
PARENT_GRANT = "parent"
TAGS_PER_KEY = 50

# By operation: the kind of its table, and whether it deletes its entry.
EFFECTS = {
    "CreateAlias": ("aliases", False), "UpdateAlias": ("aliases", False), "DeleteAlias": ("aliases", True),
    "CreateGrant": ("grants", False), "RevokeGrant": ("grants", True),
    "TagResource": ("tags", False), "UntagResource": ("tags", True),
    "PutKeyPolicy": ("policy", False),
    "CreateKey": ("keys", False),
    "AssumeRole": ("sessions", False), "GetSessionToken": ("sessions", False),
    "ActivateAccessKey": ("access key", False), "DeactivateAccessKey": ("access key", True),
    "AttachUserPolicy": ("attached", False), "DetachUserPolicy": ("attached", True),
}
# A request that is wrong in every state, and a read of a whole table, whose entries are the call's value.
INVALID, READ = "Invalid", "Read"

Table = tuple[str, str]
Entries = frozenset[tuple[str, str]]
State = dict[Table, Entries]


class Quotas(NamedTuple):
    keys: int
    aliases_per_key: int
    grants_per_key: int
    sessions_per_account: int
    sessions_per_principal: int


@dataclass(frozen=True)
class Call:
    id: str
    operation: str
    caller: str = ROOT
    # A kind, and the key or user to which the table belongs.
    table: Table = ("", "")
    name: str = ""
    # An alias's key, a tag's value, a session's principal, or a key policy's author and version.
    value: str | Entries = ""
    front_end: int = 0
    start: float = 0
    end: float = 0
    # `OK`, an error code, or `None` if the call may have taken effect.
    outcome: str | None = None


class Permission(NamedTuple):
    """Holds while the table has this name, with a value that begins with `prefix`."""

    table: Table
    name: str
    denial: str
    prefix: str = ""

    def holds(self, state: State) -> bool:
        return any(name == self.name and value.startswith(self.prefix) for name, value in state[self.table])


def permissions(call: Call) -> list[Permission]:
    if call.caller == ROOT or call.operation == INVALID:
        return []
    needed, key = [Permission(("access key", call.caller), "", "UnrecognizedClient")], call.table[1]
    if call.caller == IN_KEY_POLICY:
        needed.append(Permission(("policy", key), "", "AccessDenied", IN_KEY_POLICY))
    elif call.caller == GRANTEE:
        needed.append(Permission(("grants", key), PARENT_GRANT, "AccessDenied"))
    elif call.operation != "GetSessionToken":
        needed.append(Permission(("attached", call.caller), "", "AccessDenied"))
    return needed


def refusals(call: Call, entries: Entries, quotas: Quotas) -> set[str]:
    """The errors that the entries of its table call for. Of several, the service may return any."""
    exists = any(name == call.name for name, _ in entries)
    alike = sum(value == call.value and name != call.name for name, value in entries)
    match call.operation:
        case "CreateAlias":
            reasons = {"AlreadyExists": exists, "LimitExceeded": alike >= quotas.aliases_per_key}
        case "UpdateAlias":
            reasons = {"NotFound": not exists, "LimitExceeded": alike >= quotas.aliases_per_key}
        case "DeleteAlias" | "RevokeGrant":
            reasons = {"NotFound": not exists}
        case "CreateGrant":
            reasons = {"LimitExceeded": not exists and len(entries) >= quotas.grants_per_key}
        case "TagResource":
            reasons = {"Tag": not exists and len(entries) >= TAGS_PER_KEY}
        case "CreateKey":
            reasons = {"LimitExceeded": len(entries) >= quotas.keys}
        case "AssumeRole" | "GetSessionToken":
            reasons = {"LimitExceeded": len(entries) >= quotas.sessions_per_account or alike >= quotas.sessions_per_principal}
        case "DetachUserPolicy":
            reasons = {"NoSuchEntity": not exists}
        case _:
            reasons = {}
    return {code for code, applies in reasons.items() if applies}


def is_change(call: Call) -> bool:
    return call.outcome == OK and call.operation in EFFECTS


def changed(call: Call, entries: Entries) -> Entries:
    others = frozenset(it for it in entries if it[0] != call.name)
    return others if EFFECTS[call.operation][1] else others | {(call.name, call.value)}

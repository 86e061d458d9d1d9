"""Names the variables of a machine's inventory that are unknown or have a wrong value. No message has a value, which may be secret.

Ansible's argument specs do not serve: they ignore unknown variables, print values, and pass a string where the tasks need a list.
"""

import difflib
import ipaddress
import os
import re
from collections.abc import Callable, Mapping
from typing import Any, NamedTuple

PREFIX = "casemate_"
# Some playbooks set these before the check.
EARLY_FACTS = {"casemate_rebuilt", "casemate_revoked", "casemate_unseals"}


class Form(NamedTuple):
    description: str
    accepts: Callable[[Any], object]


def text(description: str, pattern: str = ".*") -> Form:
    return Form(description, lambda it: isinstance(it, str) and re.fullmatch(pattern, it, re.DOTALL))


def number(least: int, most: int | None = None) -> Form:
    description = f"a whole number from {least} " + (f"to {most}" if most else "up")
    return Form(description, lambda it: str(it).isdecimal() and least <= int(it) <= (most or int(it)))


def parsed(description: str, parse: Callable[[str], object]) -> Form:
    def accepts(value: object) -> bool:
        try:
            return isinstance(value, str) and parse(value) is not None
        except ValueError:
            return False

    return Form(description, accepts)


def list_of(item: Form) -> Form:
    return Form(f"a list, each item {item.description}", lambda it: isinstance(it, list) and all(map(item.accepts, it)))


def either(first: Form, second: Form) -> Form:
    return Form(f"{first.description}, or {second.description}", lambda it: first.accepts(it) or second.accepts(it))


def or_empty(form: Form) -> Form:
    """For a variable that the tasks compare with the empty string."""
    return Form(form.description, lambda it: it == "" or form.accepts(it))


def optional(form: Form) -> Form:
    """For a variable of which the tasks ignore every false value."""
    return Form(form.description, lambda it: not it or form.accepts(it))


def is_store(table: object) -> bool:
    if not isinstance(table, dict) or not isinstance(table.get("url"), str):
        return False
    return all(FILE.accepts(table[key]) for key in ("credentials_file", "ca_file") if table.get(key))


def is_recovery_key(table: object) -> bool:
    forms = {"shares": number(1), "threshold": number(1), "passphrase_files": list_of(PATH), "recipient": PATH}
    return isinstance(table, dict) and all(key in forms and forms[key].accepts(value) for key, value in table.items())


# Ansible's `bool` filter takes every other word for false.
BOOLEAN = Form("true or false", lambda it: str(it).lower() in ("true", "yes", "on", "1", "false", "no", "off", "0", "n", "f"))
ADDRESS = parsed("an IPv4 address without a prefix length", ipaddress.IPv4Address)
PATH = text("a path", ".+")
# Ansible looks for a relative path in several directories.
FILE = Form("the path of an existing file", lambda it: PATH.accepts(it) and (not os.path.isabs(it) or os.path.exists(it)))
TABLE = Form("a mapping", lambda it: isinstance(it, dict))
STORE = Form("a mapping with a url, whose credentials_file and ca_file exist if it names them", is_store)
MACHINE = text("a machine's name in the inventory")
SEAL = Form("peers, tpm, true, false", lambda it: BOOLEAN.accepts(it) or str(it).lower() in ("", "peers", "tpm", "y", "t"))
TANG_SERVER = text("a Tang server as URL=THUMBPRINT", r"\s*https?://\S+=([\w-]{27}|[\w-]{43})\s*")

FORMS = {
    "casemate_address": optional(ADDRESS),
    "casemate_api_identity": optional(FILE),
    "casemate_appliances": list_of(TABLE),
    "casemate_backup": STORE,
    "casemate_balancers": list_of(parsed("an address block such as 192.0.2.0/24", lambda it: ipaddress.ip_network(it, strict=False))),
    "casemate_ca_step": text("add, switch or drop", "|add|switch|drop"),
    "casemate_certificate_days": number(1),
    "casemate_credentials_from": MACHINE,
    "casemate_database_ca": optional(FILE),
    "casemate_database_url": or_empty(text("a URL that starts with postgres://", r"\s*postgres(ql)?://.*")),
    "casemate_drill": optional(BOOLEAN),
    "casemate_fips": optional(BOOLEAN),
    "casemate_front_end": BOOLEAN,
    "casemate_hsm_addresses": list_of(ADDRESS),
    "casemate_hsms": BOOLEAN,
    "casemate_https_proxy": optional(text("a URL")),
    "casemate_machine": MACHINE,
    "casemate_name": text("a host name without a scheme or a port", r"[\w.*-]+"),
    "casemate_no_proxy": optional(either(text("a string"), list_of(text("a host or an address block")))),
    "casemate_packages": PATH,
    "casemate_recovery_key": Form("a mapping with shares, threshold and a list of passphrase_files, or with a recipient", is_recovery_key),
    "casemate_regions": list_of(text("a region such as us-east-1", r"[\w-]+")),
    "casemate_relay": BOOLEAN,
    "casemate_restore": optional(BOOLEAN),
    "casemate_rotation_ignore": list_of(Form("a name that the rotation has reported", lambda it: isinstance(it, str | int))),
    "casemate_seal": either(SEAL, list_of(TANG_SERVER)),
    "casemate_secrets": PATH,
    "casemate_settings": TABLE,
    "casemate_trail": STORE,
    "casemate_unseal": optional(BOOLEAN),
    "casemate_virtual_address": or_empty(ADDRESS),
    "casemate_virtual_router_id": number(1, 255),
    "casemate_wal_keep_mb": number(128),
    "casemate_zone": text("a letter from a to f", "[a-f]"),
}


def plain(value: object) -> object:
    """Without Ansible's own types, which also decrypts what is vaulted. Raises an error for a template that is not resolved."""
    if isinstance(value, Mapping):
        return {str(key): plain(it) for key, it in value.items()}
    if isinstance(value, list | tuple):
        return [plain(it) for it in value]
    if value is None or isinstance(value, int | float):
        return value
    if "{{" in str(value) or "{%" in str(value):
        raise ValueError("unresolved template")
    return str(value)


def unknown(name: str) -> str:
    known = [it.removeprefix(PREFIX) for it in FORMS]
    close = difflib.get_close_matches(name[len(PREFIX) :].lower(), known, n=2)
    return f"{name} is unknown." + (f" Did you mean {' or '.join(PREFIX + it for it in close)}?" if close else "")


def is_wrong(name: str, variables: Mapping[str, Any]) -> bool:
    """A value that cannot be read here is left to the task that needs it: it may use the role's defaults, or a vault that this run does not need."""
    try:
        value = plain(variables[name])
    except Exception:  # noqa: BLE001  # Each release of Ansible raises other errors.
        return False
    return not FORMS[name].accepts(value)


def variable_faults(variables: Mapping[str, Any]) -> list[str]:
    names = sorted(it for it in variables if re.match("casemate[_-]", str(it), re.IGNORECASE) and it not in EARLY_FACTS)
    wrong = [f"{it} must be {FORMS[it].description}." for it in names if it in FORMS and is_wrong(it, variables)]
    return [unknown(it) for it in names if it not in FORMS] + wrong


def omission_faults(variables: Mapping[str, Any]) -> list[str]:
    """The playbook cannot see a balancer, behind which events and aws:SourceIp would silently have the wrong address."""
    if "casemate_balancers" in variables:
        return []
    return ["Set casemate_balancers to the addresses of the balancers that send the PROXY protocol, or to [] if there is none."]


class FilterModule:
    def filters(self) -> dict[str, Callable[..., object]]:
        return {"casemate_variable_faults": variable_faults, "casemate_omission_faults": omission_faults}

"""Turns the inventory into `cloud.toml`."""

import ipaddress
import json
from collections.abc import Callable, Mapping
from typing import Any

from ansible.errors import AnsibleFilterError
from ansible.module_utils.parsing.convert_bool import boolean

STORE_FILES = ("credentials_file", "ca_file")


def address(variables: Mapping[str, Any]) -> str:
    return variables.get("casemate_address") or variables.get("ansible_host") or variables["inventory_hostname"]


def front_ends(machines: list[str], hostvars: Mapping[str, Any]) -> list[str]:
    return [it for it in machines if boolean(hostvars[it].get("casemate_front_end", True))]


def hsm_machines(machines: list[str], hostvars: Mapping[str, Any]) -> list[str]:
    return [it for it in machines if boolean(hostvars[it].get("casemate_hsms", True))]


def appliance_network(appliance: Mapping[str, str]) -> str:
    return "[network]\n" + toml({key: value for key, value in appliance.items() if key != "zone"})


def attested_host(appliance: object) -> dict[str, Any]:
    fault = "each of casemate_appliances needs an address such as 192.0.2.41/24 and a zone from a to f, and may have a gateway and a mac"
    if not isinstance(appliance, Mapping) or not set(appliance) <= {"address", "zone", "gateway", "mac"}:
        raise AnsibleFilterError(fault)
    if appliance.get("zone") not in list("abcdef") or "/" not in str(appliance.get("address")):
        raise AnsibleFilterError(fault)
    try:
        return {"address": str(ipaddress.IPv4Interface(appliance["address"]).ip), "zone": appliance["zone"], "attested": True}
    except ValueError:
        raise AnsibleFilterError(fault) from None


def pool(machines: list[str], hostvars: Mapping[str, Any], appliances: list[object]) -> list[dict[str, Any]]:
    hosts: dict[ipaddress.IPv4Address, dict[str, Any]] = {}
    for host in map(attested_host, appliances):
        if hosts.setdefault(ipaddress.IPv4Address(host["address"]), host) is not host:
            raise AnsibleFilterError(f"{host['address']} is in the inventory twice")
    for machine in machines:
        variables = hostvars[machine]
        zone = variables.get("casemate_zone")
        if zone not in list("abcdef"):
            raise AnsibleFilterError(f"{machine} needs a casemate_zone from a to f")
        for text in [address(variables), *variables.get("casemate_hsm_addresses", [])]:
            try:
                parsed = ipaddress.IPv4Address(text)
            except ValueError:
                raise AnsibleFilterError(f"{machine}: {text} is no IPv4 address; check casemate_address and casemate_hsm_addresses") from None
            if parsed in hosts:
                raise AnsibleFilterError(f"{machine}: {text} is in the inventory twice")
            hosts[parsed] = {"address": text, "zone": zone, "machine": machine}

    with_hosts = hsm_machines(machines, hostvars)
    return [host for _, host in sorted(hosts.items()) if "machine" not in host or host["machine"] in with_hosts]


def relays(machines: list[str], hostvars: Mapping[str, Any]) -> list[dict[str, str]]:
    chosen = [hostvars[it] for it in sorted(machines) if boolean(hostvars[it].get("casemate_relay", False))]
    return [{"address": address(it), "zone": it["casemate_zone"]} for it in chosen]


def network(addresses: list[str]) -> str:
    """The smallest block, from a /24 up, that has all the addresses."""
    block = ipaddress.IPv4Network(f"{addresses[0]}/24", strict=False)
    while not all(ipaddress.IPv4Address(it) in block for it in addresses):
        block = block.supernet()
    return str(block)


def store(table: Mapping[str, Any], name: str) -> dict[str, Any]:
    """A store's table, with the machines' copies in place of the operator's files."""
    return {key: f"/etc/casemate/{name}-{key.removesuffix('_file')}" if key in STORE_FILES else value for key, value in table.items()}


def store_files(table: Mapping[str, Any], name: str) -> list[dict[str, str]]:
    return [{"source": table[key], "path": store(table, name)[key]} for key in STORE_FILES if key in table]


def inline(value: object) -> str:
    if isinstance(value, Mapping):
        return "{ " + ", ".join(f"{key} = {inline(it)}" for key, it in value.items()) + " }"
    if isinstance(value, list):
        return "[\n" + "".join(f"  {inline(it)},\n" for it in value) + "]"
    return json.dumps(value, ensure_ascii=False)


def toml(table: Mapping[str, Any], prefix: str = "") -> str:
    return "".join(toml(it, f"{prefix}{key}.") if isinstance(it, Mapping) else f"{prefix}{key} = {inline(it)}\n" for key, it in sorted(table.items()))


class FilterModule:
    def filters(self) -> dict[str, Callable[..., object]]:
        functions: list[Callable[..., object]] = [address, front_ends, hsm_machines, appliance_network, pool, relays, network, store, store_files, toml]
        return {f"casemate_{it.__name__}": it for it in functions}

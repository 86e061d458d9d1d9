"""What an installation needs of each machine's system and network."""

import ipaddress
from collections.abc import Callable, Mapping
from typing import Any

SYSTEMS = ("debian 12", "debian 13")
API_PORT, RELAY_PORT = 8443, 2226
CLIENT_PORT, PEER_PORT, PROVIDER_PORT = 2223, 2224, 2225
# etcd's two, PostgreSQL's and Patroni's.
DATABASE_PORTS = [2379, 2380, 5432, 8008]


def system_faults(platform: Mapping[str, Any], name: str) -> list[str]:
    faults = []
    if platform["system"] not in SYSTEMS:
        faults.append(f"{name} runs {platform['system']}, but only Debian 12 and 13 are supported.")
    if not platform["has_address"]:
        faults.append(f"No interface of {name} has its address in the inventory. Set casemate_address to the one at which the other machines reach it.")
    return faults


def link_networks(platform: Mapping[str, Any], address: str) -> list[ipaddress.IPv4Network]:
    """The networks that the interface with this address reaches without a router."""
    links = [[ipaddress.IPv4Network(it) for it in networks] for networks in platform["links"].values()]
    return [it for link in links if any(ipaddress.IPv4Address(address) in it for it in link) for it in link]


def virtual_address_faults(name: str, front_ends: list[str], hostvars: Mapping[str, Any], pool: list[Mapping[str, Any]]) -> list[str]:
    wanted = {it: str(hostvars[it].get("casemate_virtual_address") or "") for it in front_ends}
    if len(set(wanted.values())) > 1:
        return ["casemate_virtual_address must be the same on every machine with a front end."]

    try:
        address = ipaddress.IPv4Address(wanted.get(name, ""))
    except ValueError:
        # The machine holds none, or the check of the variables has named the value.
        return []
    if str(address) in [it["address"] for it in pool] + [hostvars[it].get("casemate_own_address") for it in front_ends]:
        return ["casemate_virtual_address must be unused, but the inventory also gives it to a machine or an HSM."]

    networks = link_networks(hostvars[name]["casemate_platform"], hostvars[name]["casemate_own_address"])
    if any(it.network_address < address < it.broadcast_address for it in networks):
        return []
    return [f"{name} cannot hold casemate_virtual_address, which is no host address of its subnet. Machines in different subnets need a balancer instead."]


def host_targets(name: str, front_ends: list[str], pool: list[Mapping[str, Any]]) -> dict[str, list[int]]:
    """The ports that a machine must reach on the pool's hosts of the others. An appliance may not run yet."""
    ports = [CLIENT_PORT, PEER_PORT, PROVIDER_PORT] if name in front_ends else [PEER_PORT]
    return {it["address"]: ports for it in pool if it.get("machine", name) != name}


def machine_targets(
    name: str,
    addresses: Mapping[str, str],
    front_ends: list[str],
    holders: list[str],
    relays: list[Mapping[str, str]],
    has_patroni: bool,
    tang_ports: list[int],
) -> dict[str, list[int]]:
    """The ports that a machine must reach at the others' own `addresses`. Only `holders` have a host there."""
    targets = host_targets(name, front_ends, [{"machine": machine, "address": it} for machine, it in addresses.items() if machine in holders])
    for address in (addresses[it] for it in front_ends if it != name):
        services = [API_PORT, *(DATABASE_PORTS if has_patroni else []), *(RELAY_PORT for it in relays if it["address"] == address)]
        targets[address] = sorted([*targets.get(address, []), *tang_ports, *(services if name in front_ends else [])])
    return {address: ports for address, ports in targets.items() if ports}


def reach_faults(unreached: Mapping[str, list[int]], name: str) -> list[str]:
    return [
        f"{name} does not reach {address} on TCP {', '.join(map(str, ports))}. Let the firewalls and the network pass that address and those ports."
        for address, ports in unreached.items()
    ]


def size_warnings(dropped_sizes: Mapping[str, int], name: str) -> list[str]:
    """These are no faults: the machines cope, and a router that lowers TCP's MSS makes them harmless."""
    return [
        f"Packets of {size} bytes from {name} do not reach {', '.join(it for it in dropped_sizes if dropped_sizes[it] == size)}, although small ones do. "
        "Unless the routers clamp TCP's MSS, connections there can stall for a second, and those of appliances and tenants for good. "
        "Let the network send ICMP's \"fragmentation needed\", or lower the machines' MTU."
        for size in sorted(set(dropped_sizes.values()))
    ]


class FilterModule:
    def filters(self) -> dict[str, Callable[..., object]]:
        functions: list[Callable[..., object]] = [system_faults, virtual_address_faults, host_targets, machine_targets, reach_faults, size_warnings]
        return {f"casemate_{it.__name__}": it for it in functions}

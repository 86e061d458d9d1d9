"""What the playbook requires of each machine's system and network."""

import re
import sys
from pathlib import Path

import pytest

ROOT = Path(__file__).resolve().parents[3]
sys.path.insert(0, str(ROOT / "packaging/ansible/filter_plugins"))
from casemate_requirements import host_targets, machine_targets, reach_faults, size_warnings, system_faults, virtual_address_faults

FRONT_ENDS = ["a", "b", "c"]
ONE_SUBNET = {"a": "192.0.2.11", "b": "192.0.2.12", "c": "192.0.2.13", "hsm": "198.51.100.15"}
ROUTED = ONE_SUBNET | {"b": "198.51.100.12", "c": "203.0.113.13"}


def site(addresses, virtual_address):
    return {
        name: {
            "casemate_own_address": address,
            "casemate_virtual_address": virtual_address,
            "casemate_platform": {"links": {"eth0": [address.rpartition(".")[0] + ".0/24"], "tenant": ["172.31.0.0/16"]}},
        }
        for name, address in addresses.items()
    }


def faults(machines):
    pool = [{"address": it["casemate_own_address"]} for it in machines.values()] + [{"address": "192.0.2.21"}]
    return {name: found[0] for name in machines if (found := virtual_address_faults(name, FRONT_ENDS, machines, pool))}


@pytest.mark.parametrize(("system", "count"), [("debian 12", 0), ("debian 13", 0), ("debian 11", 1), ("debian without a version", 1), ("ubuntu 24.04", 1)])
def test_only_debian_12_and_13_are_supported(system, count):
    assert [f"a runs {system}" in it for it in system_faults({"system": system, "has_address": True}, "a")] == [True] * count


def test_a_machine_must_have_its_address():
    (fault,) = system_faults({"system": "debian 13", "has_address": False}, "a")
    assert "Set casemate_address" in fault


def test_only_the_front_ends_must_share_the_virtual_addresss_subnet():
    assert faults(site(ONE_SUBNET, "192.0.2.10")) == {}


def test_routed_machines_pass_without_a_virtual_address():
    assert faults(site(ROUTED, "")) == {}
    assert list(faults(site(ROUTED, "192.0.2.10"))) == ["b", "c"]


@pytest.mark.parametrize("address", ["192.0.3.10", "192.0.2.0", "192.0.2.255", "172.31.0.10", "192.0.2.12", "192.0.2.21"])
def test_no_machine_can_hold_an_address_that_is_used_or_not_on_its_link(address):
    assert list(faults(site(ONE_SUBNET, address))) == FRONT_ENDS


def test_a_second_subnet_on_the_same_link_can_have_the_virtual_address():
    machines = site(ONE_SUBNET, "203.0.113.10")
    for machine in machines.values():
        machine["casemate_platform"]["links"]["eth0"].append("203.0.113.8/29")
    assert faults(machines) == {}


def test_the_front_ends_must_agree_on_the_virtual_address():
    machines = site(ONE_SUBNET, "192.0.2.10")
    del machines["c"]["casemate_virtual_address"]
    assert "must be the same" in faults(machines)["a"]


def test_a_front_end_probes_the_ports_that_the_manual_names():
    sentence = re.search(r"The playbook sets up no firewall\..*?VRRP", (ROOT / "docs/operate/ansible.md").read_text())[0]
    named = {port for first, last in re.findall(r"(\d{4})(?: to (\d{4}))?", sentence) for port in range(int(first), int(last or first) + 1)}
    assert machine_targets("a", ROUTED, FRONT_ENDS, list(ROUTED), [{"address": ROUTED["b"]}], True, [7500])[ROUTED["b"]] == sorted(named)


def test_no_port_of_a_service_that_is_not_installed_is_probed():
    ports = [2223, 2224, 2225]
    assert machine_targets("a", ROUTED, FRONT_ENDS, ["b", "hsm"], [], False, []) == {ROUTED["b"]: [*ports, 8443], ROUTED["c"]: [8443], ROUTED["hsm"]: ports}


def test_a_machine_for_hsms_alone_needs_only_its_peers_and_tang():
    assert machine_targets("hsm", ROUTED, FRONT_ENDS, list(ROUTED), [{"address": ROUTED["b"]}], True, [7500]) == {ROUTED[it]: [2224, 7500] for it in FRONT_ENDS}


def test_neither_a_machines_own_hosts_nor_appliances_are_probed():
    pool = [{"address": "192.0.2.21", "machine": "a"}, {"address": "192.0.2.22", "machine": "b"}, {"address": "192.0.2.41", "attested": True}]
    assert host_targets("a", FRONT_ENDS, pool) == {"192.0.2.22": [2223, 2224, 2225]}


def test_a_fault_names_both_ends_and_the_ports():
    (fault,) = reach_faults({"192.0.2.12": [2379, 2380]}, "a")
    assert fault.startswith("a does not reach 192.0.2.12 on TCP 2379, 2380.")


def test_a_warning_of_lost_packets_names_their_size_and_their_direction():
    small, large = size_warnings({"192.0.2.12": 1500, "192.0.2.13": 1500, "192.0.2.14": 9000}, "a")
    assert small.startswith("Packets of 1500 bytes from a do not reach 192.0.2.12, 192.0.2.13, although")
    assert large.startswith("Packets of 9000 bytes from a do not reach 192.0.2.14, although")

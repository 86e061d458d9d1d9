"""AWS's files /opt/cloudhsm/etc/cloudhsm-*.cfg, and whether they or casemate.toml name the cluster."""

import re
import shutil

import pytest
from hsm import HOSTS
from machine import ETC, identity, servers

CLIENTS = ["cli", "pkcs11", "jce"]


def configure_casemate(machine, name, options=""):
    cluster = machine.clusters[name]
    machine.run(f"casemate configure -a {cluster.host} --hsm-ca-cert {cluster.ca} {options}")


@pytest.mark.parametrize("client", CLIENTS)
def test_a_file_with_a_server_counts_and_casemate_toml_does_otherwise(machine, client):
    configure_casemate(machine, "former")
    assert machine.reached(client)[0] == "former"

    machine.configure(client, "latter")

    assert [machine.reached(it)[0] for it in (client, "casemate")] == ["latter", "former"]


def test_a_file_suffices_and_a_later_option_keeps_its_cluster(machine):
    machine.write("pkcs11", "latter")
    assert machine.reached("pkcs11")[0] == "latter"

    assert machine.run("configure-pkcs11 --token-label hsm1").stderr == b""
    machine.configure("cli", "former")

    assert [machine.reached(it)[0] for it in ("cli", "pkcs11")] == ["former", "latter"] and "hsm1" in machine.slots()
    machine.configure("pkcs11", "former")
    assert machine.reached("pkcs11")[0] == "former"


def test_the_written_file_can_be_edited_and_emptied(machine, clusters):
    former, latter = clusters.values()
    machine.configure("cli", "former")

    with machine.editing("cli") as members:
        members["servers"], members["hsm_ca_file"] = servers(latter.host), str(latter.ca)
    assert machine.reached("cli") == ("latter", "")

    machine.configure("cli", "former")
    machine.run(f"configure-cli remove-cluster --cluster-id {identity(former)[0]}")
    assert "no configuration" in machine.error("cloudhsm-cli key list")


@pytest.mark.parametrize("client", CLIENTS)
def test_a_file_that_the_user_wrote_must_agree_with_casemate_toml(machine, client):
    configure_casemate(machine, "former")

    for name, cause in ("latter", "no HSM in common"), ("former", "the same cluster key"):
        machine.write(client, name)
        message = machine.error(machine.listing(client))
        assert f"{ETC}/cloudhsm-{client}.cfg and {machine.toml} disagree" in message and cause in message, message


def test_the_tool_takes_over_the_key_that_casemate_toml_pins_for_its_server(machine):
    former = machine.clusters["former"]
    configure_casemate(machine, "former")
    machine.write("cli", "former")

    assert f"{machine.toml}: it pins" in machine.error(f"configure-cli -a {machine.clusters['latter'].host} --hsm-ca-cert {machine.clusters['latter'].ca}")
    machine.run(f"configure-cli -a {next(HOSTS)}")

    assert machine.read("cli")["casemate"]["settings"]["pin"]["key_sha256"] == identity(former)[1]


def test_an_option_leaves_a_template_for_the_script_that_fills_it_in(machine, clusters):
    machine.write("pkcs11", "latter")
    file = machine.cfg("pkcs11")
    address, placeholder = clusters["latter"].host.encode(), b"%%HSM_IP_ADDRESS%%"
    file.write_bytes(file.read_bytes().replace(address, placeholder))

    machine.run("configure-pkcs11 --disable-key-availability-check")
    file.write_bytes(file.read_bytes().replace(placeholder, address))

    assert machine.reached("pkcs11")[0] == "latter"


def test_the_tool_says_so_if_its_client_still_uses_casemate_toml(machine, clusters):
    latter = clusters["latter"]
    configure_casemate(machine, "former")

    assert f"uses only {machine.toml}" in machine.run("configure-cli --log-type term").stderr.decode()
    assert "would hide" in machine.error(f"configure-cli add-cluster --cluster-id further -a {latter.host} --hsm-ca-cert {latter.ca}")
    assert machine.reached("cli") == ("former", "")


def test_each_client_has_its_own_further_clusters(machine, clusters):
    former = clusters["former"]
    for client in "cli", "pkcs11":
        machine.write(client, "latter")

    machine.run(f"configure-cli add-cluster --cluster-id cluster-further -a {former.host} --hsm-ca-cert {former.ca}")

    assert b"in-former" in machine.run("cloudhsm-cli key list --cluster-id cluster-further").stdout
    assert "cluster-further" not in machine.slots()
    machine.run("configure-cli remove-cluster --cluster-id cluster-further")
    assert machine.reached("cli")[0] == "latter"


def test_the_further_clusters_of_casemate_toml_do_not_vanish_silently(machine, clusters):
    former, latter = clusters.values()
    machine.configure("pkcs11", "former")
    content = machine.cfg("pkcs11").read_text()
    machine.cfg("pkcs11").write_text(content.replace('"standalone": true', '"standalone": false'))
    configure_casemate(machine, "former")
    machine.run(f"casemate configure add-cluster --cluster-id cluster-further -a {latter.host} --hsm-ca-cert {latter.ca}")
    assert "only the second has further clusters" in machine.error(machine.listing("pkcs11"))

    shutil.copytree(machine.toml.with_suffix(".d"), machine.cfg("pkcs11").with_suffix(".d"))

    assert "cluster-further" in machine.slots() and identity(former)[0].removeprefix("cluster-") in machine.slots()


def test_with_the_variable_the_tool_and_the_client_use_only_its_file(machine, tmp_path):
    named = {"CASEMATE_CONFIG": tmp_path / "other.toml"}
    machine.configure("cli", "former")
    before = machine.cfg("cli").read_text()

    machine.configure("cli", "latter", **named)

    assert machine.cfg("cli").read_text() == before
    assert [machine.reached("cli"), machine.reached("cli", **named)] == [("former", ""), ("latter", "")]


def test_a_broken_edit_is_an_error_and_not_another_cluster(machine):
    configure_casemate(machine, "former")
    machine.cfg("cli").write_text('{"clusters": [')
    assert "cloudhsm-cli.cfg is invalid" in machine.error("cloudhsm-cli key list")


def test_beside_awss_client_the_tool_and_the_client_use_only_casemate_toml(machine):
    machine.install_awss_tool("cli")
    machine.write("cli", "latter")
    before = machine.cfg("cli").read_bytes()
    assert "cloudhsm-cli.cfg belongs to AWS's own client" in machine.error("cloudhsm-cli key list")

    machine.configure("cli", "former")

    assert machine.cfg("cli").read_bytes() == before and machine.reached("cli") == ("former", "")


@pytest.mark.parametrize("is_by_tool", [False, True])
@pytest.mark.parametrize("mistake", [('"enable": true', '"enable": false'), ('"servers"', '"server"')])
def test_a_file_that_has_lost_its_servers_does_not_yield_to_casemate_toml(machine, is_by_tool, mistake):
    configure_casemate(machine, "former")
    (machine.configure if is_by_tool else machine.write)("cli", "latter")
    machine.cfg("cli").write_text(machine.cfg("cli").read_text().replace(*mistake))

    message = machine.error("cloudhsm-cli key list")

    assert f"{ETC}/cloudhsm-cli.cfg and {machine.toml} disagree" in message and "no enabled HSM" in message, message
    machine.configure("cli", "latter")
    assert machine.reached("cli") == ("latter", "")


@pytest.mark.parametrize(("option", "shown"), [("--token-label hsm1", ": hsm1\n"), ("--slot 7", "(0x7)")])
def test_the_label_and_the_slot_of_casemate_toml_do_not_vanish_silently(machine, option, shown):
    machine.configure("pkcs11", "former")
    machine.cfg("pkcs11").write_text(machine.cfg("pkcs11").read_text().replace('"standalone": true', '"standalone": false'))
    configure_casemate(machine, "former", option)
    message = machine.error(machine.listing("pkcs11"))
    assert f"{ETC}/cloudhsm-pkcs11.cfg and {machine.toml} disagree" in message and "labels or slots" in message, message

    machine.configure("pkcs11", "former")

    assert shown in machine.slots()


@pytest.mark.parametrize("tool", ["configure-pkcs11", "casemate configure"])
def test_a_cluster_keeps_its_label_and_its_slot_while_others_come_and_go(machine, clusters, tool):
    def tokens():
        return set(re.findall(r"^Slot \d+ \((0x\w+)\).*\n +token label +: (.*)$", machine.slots(), re.MULTILINE))

    former, before = clusters["former"], set()
    for change in "+m", "+x", "+c", "+p", "-c", "+a", "-m", "-p", "-a":
        if change[0] == "+":
            machine.run(f"{tool} add-cluster --cluster-id cluster-{change[1]} -a {former.host} --hsm-ca-cert {former.ca}")
            smaller, larger = before, (before := tokens())
        else:
            machine.run(f"{tool} remove-cluster --cluster-id cluster-{change[1]}")
            larger, smaller = before, (before := tokens())
        assert smaller < larger and len(larger - smaller) == 1, change


@pytest.mark.parametrize("line", ["cloudhsm-cli key list", "casemate cluster status", "configure-cli --log-type term"])
def test_an_empty_variable_is_named(machine, line):
    assert "CASEMATE_CONFIG is invalid: it is empty" in machine.error(line, CASEMATE_CONFIG="")

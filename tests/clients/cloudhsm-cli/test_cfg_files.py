"""AWS's files /opt/cloudhsm/etc/cloudhsm-*.cfg, and whether they or casemate.toml name the cluster."""

import json

import pytest

CLIENTS = ["cli", "pkcs11", "jce"]


@pytest.mark.parametrize("client", CLIENTS)
def test_a_file_that_is_written_after_a_configure_tool_has_run_wins(machine, client):
    machine.configure("cli", "former")
    machine.write(client, "latter")
    assert machine.reached(client)[0] == "latter"
    assert machine.reached("casemate") == ("former", "")


def test_a_file_suffices_and_a_later_option_keeps_its_cluster(machine):
    machine.write("pkcs11", "latter")
    assert machine.reached("pkcs11")[0] == "latter"

    assert machine.run("configure-pkcs11 --token-label hsm1").stderr == b""
    machine.configure("cli", "former")

    assert [machine.reached(it)[0] for it in ("cli", "pkcs11")] == ["former", "latter"]
    assert b"hsm1" in machine.run(f"pkcs11-tool --module {machine.module} --list-slots").stdout
    machine.configure("pkcs11", "former")
    assert machine.reached("pkcs11")[0] == "former"


def test_the_written_file_can_be_edited_and_follows_its_configuration(machine, clusters):
    former, latter = clusters.values()
    machine.configure("cli", "former")
    file = machine.etc / "cloudhsm-cli.cfg"
    content = json.loads(file.read_text())
    members = content["clusters"][0]["cluster"]
    assert members["servers"] == [{"hostname": former.host, "port": 2223, "enable": True}] and machine.reached("cli") == ("former", "")

    members["servers"][0]["hostname"], members["hsm_ca_file"] = latter.host, str(latter.ca)
    file.write_text(json.dumps(content))
    assert machine.reached("cli") == ("latter", "")

    cluster = machine.configure("cli", "former").stdout.decode().split()[4]
    machine.run(f"casemate configure remove-cluster --cluster-id {cluster}")
    assert b"no configuration" in machine.run("cloudhsm-cli key list", check=False).stdout


@pytest.mark.parametrize("client", CLIENTS)
def test_any_other_file_loses_with_a_warning_that_names_both_clusters(machine, clusters, client):
    former, latter = clusters.values()
    machine.run(f"casemate configure -a {former.host} --hsm-ca-cert {former.ca}")
    machine.write(client, "latter")

    name, warning = machine.reached(client)
    assert name == "former" and all(it in warning for it in (f"cloudhsm-{client}.cfg", former.host, latter.host))

    machine.write(client, "former")
    assert "is ignored" not in machine.reached(client)[1]


def test_an_option_leaves_a_template_for_the_script_that_fills_it_in(machine, clusters):
    machine.configure("cli", "former")
    machine.write("pkcs11", "latter")
    file = machine.etc / "cloudhsm-pkcs11.cfg"
    address, placeholder = clusters["latter"].host.encode(), b"%%HSM_IP_ADDRESS%%"
    file.write_bytes(file.read_bytes().replace(address, placeholder))

    machine.run("configure-pkcs11 --disable-key-availability-check")
    file.write_bytes(file.read_bytes().replace(placeholder, address))

    assert machine.reached("pkcs11")[0] == "latter"


def test_further_clusters_and_an_edited_file_do_not_displace_each_other(machine, clusters):
    former = clusters["former"]
    add = f"configure-cli add-cluster --cluster-id cluster-further -a {former.host} --hsm-ca-cert {former.ca}"
    machine.write("cli", "latter")
    assert b"names the first cluster" in machine.run(add, check=False).stderr

    machine.configure("cli", "former")
    machine.write("cli", "latter")
    machine.run(add)
    assert machine.reached("cli")[0] == "latter"
    assert b"in-former" in machine.run("cloudhsm-cli key list --cluster-id cluster-further").stdout

    machine.write("pkcs11", "latter")
    slots = machine.run(f"pkcs11-tool --module {machine.module} --list-slots").stdout
    assert b"cluster-further" in slots and machine.reached("pkcs11")[0] == "latter"

    machine.run("configure-cli remove-cluster --cluster-id cluster-further")
    assert machine.reached("cli")[0] == "latter"


def test_configuring_another_file_does_not_redirect_the_default(machine, tmp_path):
    machine.configure("cli", "former")
    machine.configure("cli", "latter", CASEMATE_CONFIG=tmp_path / "other.toml")
    assert machine.reached("cli")[0] == "former"
    assert machine.reached("cli", CASEMATE_CONFIG=tmp_path / "other.toml") == ("latter", "")


def test_a_broken_edit_is_an_error_and_not_the_former_cluster(machine):
    machine.configure("cli", "former")
    (machine.etc / "cloudhsm-cli.cfg").write_text('{"clusters": [')
    done = machine.run("cloudhsm-cli key list", check=False)
    assert done.returncode and b"cloudhsm-cli.cfg is invalid" in done.stdout


def test_the_file_of_an_installed_aws_client_is_left_alone(machine):
    (tool := machine.etc.with_name("bin") / "configure-pkcs11").parent.mkdir()
    tool.touch()
    machine.write("pkcs11", "latter")
    before = (machine.etc / "cloudhsm-pkcs11.cfg").read_bytes()

    machine.configure("pkcs11", "former")

    assert (machine.etc / "cloudhsm-pkcs11.cfg").read_bytes() == before and machine.reached("pkcs11")[0] == "former"

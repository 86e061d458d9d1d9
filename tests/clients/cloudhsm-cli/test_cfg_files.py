"""AWS's files /opt/cloudhsm/etc/cloudhsm-*.cfg, which the tests mount in a namespace of their own."""

import json
import os
import shlex
from pathlib import Path

import pytest
from hsm import ALICE, run, write

CLIENTS = ["cli", "pkcs11", "jce"]
JAVA = """public class Labels {
  public static void main(String[] arguments) throws Exception {
    var store = java.security.KeyStore.getInstance("CloudHSM", new com.amazonaws.cloudhsm.jce.provider.CloudHsmProvider());
    store.load(null, null);
    System.out.println(java.util.Collections.list(store.aliases()));
  }
}"""


@pytest.fixture(scope="module")
def clusters(hsm, start_hsm):
    """Each has a key with its name as the label."""
    both = {"former": hsm, "latter": start_hsm()}
    for name, cluster in both.items():
        cluster.alice.aes(f"in-{name}")
    return both


class Machine:
    """Its user has no configuration at first."""

    def __init__(self, directory, clusters):
        self.opt, self.clusters = directory / "opt", clusters
        self.etc, self.module = self.opt / "cloudhsm/etc", directory / "libcloudhsm_pkcs11.so"
        self.etc.mkdir(parents=True)
        self.module.symlink_to(os.environ["MODULE"])
        name, password = ALICE[1].split(":")
        self.env = {"HOME": str(directory), "CLOUDHSM_ROLE": ALICE[0], "CLOUDHSM_PIN": ALICE[1], "HSM_USER": name, "HSM_PASSWORD": password}

    def run(self, line, check=True, **variables):
        # The inner namespace has another user than root, who would configure /etc/casemate.
        script = f'mount --bind {self.opt} /opt && exec unshare --map-user=1000 env -u CASEMATE_CONFIG "$@"'
        assignments = shlex.join(f"{name}={value}" for name, value in variables.items())
        return run(f"unshare --map-root-user --mount sh -c {shlex.quote(script)} sh {assignments} {line}", env=self.env, check=check)

    def configure(self, client, name, **variables):
        cluster = self.clusters[name]
        return self.run(f"configure-{client} -a {cluster.host} --hsm-ca-cert {cluster.ca}", **variables)

    def write(self, client, name):
        cluster = self.clusters[name]
        members = {"hsm_ca_file": str(cluster.ca), "servers": [{"hostname": cluster.host, "port": 2223, "enable": True}], "options": {}}
        content = {"clusters": [{"type": "hsm1", "cluster": members}], "logging": {"log_type": "term", "log_level": "info"}}
        (self.etc / f"cloudhsm-{client}.cfg").write_text(json.dumps(content, indent=4), encoding="utf-8-sig", newline="\r\n")

    def reached(self, client, **variables):
        """The cluster whose key the client lists, and its standard error."""
        jar = Path(os.environ["JCE_JAR"])
        lines = {
            "cli": "cloudhsm-cli key list",
            "casemate": f"env CASEMATE_ROLE={ALICE[0]} CASEMATE_PIN={ALICE[1]} casemate key list",
            "pkcs11": f"pkcs11-tool --module {self.module} --login --pin {ALICE[1]} --list-objects",
            "jce": f"java -cp {jar}:{jar.with_stem('casemate-jce-cloudhsm')} {write('Labels.java', JAVA.encode())}",
        }
        done = self.run(lines[client], **variables)
        (name,) = [it for it in self.clusters if f"in-{it}".encode() in done.stdout]
        return name, done.stderr.decode()


@pytest.fixture
def machine(tmp_path, clusters):
    return Machine(tmp_path, clusters)


@pytest.mark.parametrize("client", CLIENTS)
def test_a_file_that_is_written_after_a_configure_tool_has_run_wins(machine, client):
    machine.configure("cli", "former")
    machine.write(client, "latter")
    assert machine.reached(client)[0] == "latter"
    assert machine.reached("casemate") == ("former", "")


def test_a_file_suffices_and_a_later_option_keeps_its_cluster(machine):
    machine.write("pkcs11", "latter")
    assert machine.reached("pkcs11")[0] == "latter"

    assert b"still names the cluster" in machine.run("configure-pkcs11 --token-label hsm1").stderr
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

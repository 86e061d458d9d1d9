"""The life of an attested cluster on three appliances, and the provider's attempts on it. Each test continues the one before."""

import os
import tomllib

import pytest
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec, utils
from machine import GATEWAY, NETWORK, Machine
from measured import AttestedCluster
from pool import Host, Pool
from processes import wait_for
from provider import claim_to_join
from tenant import ADMIN, USER

SLOW_SECONDS = 300
KEY = ec.generate_private_key(ec.SECP256R1())


class Appliance:
    """A host of the pool."""

    attested = True

    def __init__(self, machine, image, zone="a"):
        self.zone, self.machine_name = zone, None
        self.machine, self.image, self.address, self.provider = machine, image, machine.address, None

    def configure(self, text):
        self.provider = text

    def start(self, image=None):
        self.machine.install(image or self.image, self.provider)
        return self.machine.power_on()

    def kill(self):
        self.machine.power_off()

    def reinstall(self, image):
        self.kill()
        self.image = image
        self.machine.blank_data_disk()
        self.start().wait_for_daemon()


def tables(hosts, image):
    """The tables of the hosts and their firmware come from the consoles, and the image's from the build."""
    printed = [host.machine.tables for host in hosts]
    return printed[0]["firmware"] + "".join(it["host"] for it in printed) + image.measurements.read_text()


def wait_for_hsms(cluster, *hosts):
    wanted = sorted((host.address, "ACTIVE") for host in hosts)
    wait_for(lambda: sorted((hsm["EniIp"], hsm["State"]) for hsm in cluster.describe()["Hsms"]) == wanted, cluster.describe, SLOW_SECONDS)


def import_key(cluster):
    der = KEY.private_bytes(serialization.Encoding.DER, serialization.PrivateFormat.PKCS8, serialization.NoEncryption())
    (cluster.directory / "signer.der").write_bytes(der)
    cluster.casemate("key", "import", "private-key", "--path", "signer.der", "--label", "signer", env=USER)


def assert_signs(cluster):
    message, signature = os.urandom(32), cluster.directory / "signature"
    (cluster.directory / "message").write_bytes(message)
    signature.unlink(missing_ok=True)
    cluster.configure()
    files = ["--data-path", "message", "--output-path", signature]
    cluster.casemate("crypto", "sign", "ecdsa", "--key-filter", "attr.label=signer", "--hash-function", "sha256", *files, env=USER)
    raw = signature.read_bytes()
    KEY.public_key().verify(utils.encode_dss_signature(int.from_bytes(raw[:32]), int.from_bytes(raw[32:])), message, ec.ECDSA(hashes.SHA256()))


def status(cluster):
    return cluster.casemate("cluster", "status", "--json", env=ADMIN).stdout


@pytest.fixture(scope="module")
def hosts(tmp_path_factory, image, changed_image):
    directory = tmp_path_factory.mktemp("hosts")
    with Machine(directory, 11) as first, Machine(directory, 12) as second, Machine(directory, 13) as witness:
        yield Appliance(first, image), Appliance(second, changed_image), Appliance(witness, image, "b")


@pytest.fixture(scope="module")
def cloud(hosts):
    service = Host("a")
    service.address = GATEWAY
    with Pool([service, *hosts], hsms={"network": f"{NETWORK}.0/24", "grace_seconds": 3600}) as cloud:
        for host in hosts:
            host.machine.wait_for_daemon()
        yield cloud


@pytest.fixture(scope="module")
def cluster(cloud):
    cluster = AttestedCluster(cloud.create_account())
    # Replication alone keeps three emulated members busy, which leaves little CPU time for hashing a password.
    cluster.config.write_text("[client]\ndeadline_ms = 100000\n")
    return cluster


def test_the_customer_verifies_the_first_hsm_and_it_signs(cluster, hosts, image):
    cluster.sign_list(tables(hosts, image))
    cluster.submit(cluster.list)
    (cluster.directory / "first.pem").write_text(cluster.list.read_text())
    wait_for(lambda: cluster.add_hsm("a", check=False).returncode == 0, cluster.describe)
    cluster.initialize()
    cluster.activate()
    wait_for_hsms(cluster, hosts[0])
    import_key(cluster)
    assert_signs(cluster)
    assert "measured-tpm" in status(cluster) and image.expected["pcr11"] in status(cluster)


def test_a_changed_image_on_a_listed_host_is_not_admitted(cloud, cluster, hosts):
    first, second, _ = hosts
    cloud.wait_for_state(second, "free")
    assert "capacity" in cluster.add_hsm("a", check=False).stderr
    pin = tomllib.loads(cluster.config.read_text())["cluster"]["cluster_key_sha256"]
    claim_to_join(cloud, second.address, first.address, bytes.fromhex(pin))
    wait_for(lambda: "restarting the daemon" in second.machine.console, lambda: second.machine.console)
    assert "accept list does not cover this host: the image is not on the list" in second.machine.console


def test_a_changed_image_cannot_unseal_with_the_same_tpm(cluster, hosts, changed_image):
    for host in hosts:
        host.kill()
    disk = hosts[0].machine.data_disk
    before = hash(disk.read_bytes())
    assert "is sealed to another image" in hosts[0].start(changed_image).outcome()
    hosts[0].kill()
    assert hash(disk.read_bytes()) == before


def test_the_unchanged_image_unseals_after_that_power_loss(cluster, hosts):
    machine = hosts[0].start()
    machine.wait_for_daemon(2223)
    machine.wait_until(lambda: "ready listen" in machine.console)
    wait_for_hsms(cluster, hosts[0])
    assert_signs(cluster)


def test_the_unchanged_image_on_the_refused_host_joins_with_a_witness(cloud, cluster, hosts, image):
    first, second, witness = hosts
    witness.start()
    second.reinstall(image)
    wait_for(lambda: cluster.add_hsm("a", check=False).returncode == 0, cloud.report)
    wait_for_hsms(cluster, first, second)
    assert "witness" in cloud.report()[witness.address]["daemon"]
    assert_signs(cluster)


def test_a_newer_list_moves_the_cluster_to_a_second_image(cloud, cluster, hosts, image, second_image):
    first, second, _ = hosts
    cluster.aws("delete-hsm", "--cluster-id", cluster.id, "--eni-ip", second.address)
    cloud.wait_for_state(second, "free", SLOW_SECONDS)
    second.reinstall(second_image)
    cluster.configure()
    cluster.set_list(tables(hosts, second_image))
    wait_for_hsms(cluster, second)
    cloud.wait_for_state(first, "free", SLOW_SECONDS)
    assert_signs(cluster)
    assert second_image.expected["pcr11"] in status(cluster) and image.expected["pcr11"] not in status(cluster)
    assert "higher number" in cluster.casemate("cluster", "accept-list", "set", "first.pem", env=ADMIN, check=False).stderr


def test_no_disk_database_or_backup_holds_the_key(cloud, cluster, hosts):
    assert cluster.backups()
    for process in [*hosts, *cloud.front_ends]:
        process.kill()
    scalar = KEY.private_numbers().private_value.to_bytes(32)
    forms = [scalar, scalar[::-1], scalar.hex().encode(), b"userpassword"]
    files = [file for it in (cloud, *(host.machine for host in hosts)) for file in it.directory.rglob("*") if file.is_file()]
    # The customer's own copy shows that the search works.
    assert [file for file in files if any(map(file.read_bytes().__contains__, forms))] == [cluster.directory / "signer.der"]
    assert b"module.sealed" not in hosts[1].machine.data_disk.read_bytes()

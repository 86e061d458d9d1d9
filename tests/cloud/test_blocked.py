"""The reconciler repairs what it can, and otherwise says why it waits and which command helps."""

import contextlib
import json

import pytest
from daemons import generate_key, has_key, instance, instances, lose, steps
from installation import Cloud
from pool import Host, Pool
from processes import BIN, run, wait_for
from prometheus import Prometheus
from released import FIXTURES, NETWORK, unpack
from remedies import paste, printed_steps, wait_for_lines
from tenant import refused

pytestmark = pytest.mark.slow
EXPOSED = "would not survive the loss of a zone."


def findings(cloud, front_end=None):
    """The findings of `status` by summary."""
    config = (front_end or cloud.front_end).config
    done = run(BIN / "casemate-cloud", "status", "--json", "--config", config, check=False)
    return {finding["summary"]: finding for finding in json.loads(done.stdout)["findings"]}


def wait_for_finding(cloud, summary, remedy=True):
    """Waits until the finding exists, by default with a remedy."""

    def found():
        finding = findings(cloud).get(summary)
        return finding and (finding["remedy"] or not remedy) and finding

    return wait_for(found, lambda: findings(cloud))


def wait_until_gone(cloud, text):
    wait_for(lambda: not any(text in summary for summary in findings(cloud)), lambda: findings(cloud))


def zones_of(cloud, prefix):
    return "".join(sorted(it["zone"] for it in cloud.report().values() if (it["daemon"] or "").startswith(prefix)))


def seal(account):
    """Creates a KMS key, and returns a check that it still decrypts."""
    key = account.kms.create_key()["KeyMetadata"]["KeyId"]
    sealed = account.kms.encrypt(KeyId=key, Plaintext=b"pebble")["CiphertextBlob"]
    return lambda: account.kms.decrypt(CiphertextBlob=sealed)["Plaintext"] == b"pebble"


def test_an_hsm_that_lost_its_disk_is_replaced_before_its_deleted_peer_goes():
    with Cloud(hsms={"grace_seconds": 8}) as cloud:
        cluster = cloud.create_account().create_cluster().bring_up("ab")
        generate_key(cluster, "kept")
        lost, deleted = (hsm["HsmId"] for hsm in cluster.describe()["Hsms"])
        lose(instance(cloud, lost))
        cluster.account.hsm.delete_hsm(ClusterId=cluster.id, HsmId=deleted)

        wait_for(lambda: not instances(cloud, deleted), cluster.describe)
        assert cluster.wait("ACTIVE", 1)["Hsms"][0]["HsmId"] == lost
        taken = [(name.rsplit("-", 1)[0], step) for name, step in steps(cloud, cluster.id)]
        assert taken.index((lost, "destroy")) < taken.index((deleted, "retire"))
        assert (lost, "restore") not in taken
        cluster.configure()
        assert has_key(cluster, "kept")


def test_a_lost_majority_is_shown_on_every_front_end_with_the_calls_that_repair_it():
    with Cloud(front_ends=2, hsms={"grace_seconds": 2}) as cloud, Prometheus(cloud) as prometheus:
        cluster = cloud.create_account().create_cluster().bring_up("abc")
        generate_key(cluster, "kept")
        lose(*(instance(cloud, hsm["HsmId"]) for hsm in cluster.describe()["Hsms"][:2]))

        prometheus.wait_for_alerts("MaintenanceBlocked")
        summary = f"Maintenance of {cluster.id} is blocked."
        # Until the reconciler has tried to start the HSMs, this finding only says that they do not answer.
        lines = wait_for_lines(cloud, summary, "The owner runs")
        remedy = wait_for_finding(cloud, summary)["remedy"]
        assert "delete all HSMs and create new ones" in cluster.describe()["StateMessage"]
        assert cloud.front_end.metrics()['reconciler_blocked_clusters{owner="customers"}'] == 1
        wait_for(lambda: summary in findings(cloud, cloud.front_ends[0]))

        commands = [step["command"] for step in remedy]
        assert [command[2] for command in commands] == ["delete-hsm"] * 3 + ["create-hsm"] * 3
        for line in lines[:3]:
            assert paste(cloud, line, cluster.account.environment).returncode == 0
        wait_for(lambda: not cluster.describe()["Hsms"], cluster.describe)
        for line in lines[3:]:
            assert paste(cloud, line, cluster.account.environment).returncode == 0
        cluster.wait("ACTIVE", 3)
        cluster.configure()
        assert has_key(cluster, "kept")
        wait_until_gone(cloud, "blocked")


def test_an_hsm_moves_back_to_its_zone_after_a_slow_reboot():
    with Pool([Host(zone) for zone in "abca"], hsms={"grace_seconds": 3, "service_hsms": 3}) as cloud:
        decrypts, slow = seal(cloud.create_account()), cloud.hosts[2]
        wait_until_gone(cloud, EXPOSED)
        slow.kill()
        assert wait_for_finding(cloud, f"service-1 {EXPOSED}")["remedy"] == [{"do": "add_host", "zone": "c"}]
        assert zones_of(cloud, "service-1") == "aab"
        assert cloud.front_end.metrics()['zone_exposed_clusters{owner="provider"}'] == 1
        one_fault = [f"WARNING: The host {slow.address} is unreachable from here.", "WARNING: There is no backup store, so losing this machine's disks loses all keys."]
        wait_for(lambda: list(printed_steps(cloud)) == one_fault, lambda: cloud.command("status", check=False).stdout)

        slow.start()
        wait_for(lambda: cloud.report()[cloud.hosts[3].address]["state"] == "free", cloud.report)
        assert zones_of(cloud, "service-1") == "abc"
        wait_until_gone(cloud, EXPOSED)
        for host in cloud.hosts[0], cloud.hosts[3]:
            host.kill()
        wait_for(lambda: "service-1 has 2 of 3 healthy HSMs within reach." in findings(cloud), lambda: findings(cloud))
        assert decrypts()


def test_a_witness_moves_to_a_zone_of_its_own_when_that_has_a_host():
    with Pool([Host(zone) for zone in "aabbc"], hsms={"grace_seconds": 5}) as cloud:
        late = cloud.hosts[4]
        late.kill()
        cluster = cloud.create_account().create_cluster().bring_up("ab")
        assert "hsms.service_hsms" in wait_for_finding(cloud, f"service-1 {EXPOSED}", remedy=False)["action"]
        assert wait_for_finding(cloud, f"{cluster.id} {EXPOSED}")["remedy"] == [{"do": "add_host", "zone": "c"}]
        assert "Availability Zone b would stop" in cluster.describe()["StateMessage"]
        late.start()
        wait_for(lambda: zones_of(cloud, f"{cluster.id}-witness") == "c", cloud.report)
        wait_until_gone(cloud, cluster.id)
        assert not cluster.describe().get("StateMessage")


def test_drain_empties_a_host():
    with Pool([Host(zone) for zone in "abb"], hsms={"grace_seconds": 10}) as cloud:
        _, first, second = cloud.hosts
        account = cloud.create_account()
        decrypts, cluster = seal(account), account.create_cluster().bring_up("b")
        generate_key(cluster, "kept")
        assert "not in `pool.hosts`" in cloud.command("pool", "drain", "192.0.2.1", check=False).stderr
        assert "is not drained" in cloud.command("pool", "undrain", first.address, check=False).stderr

        assert "is empty" in cloud.command("pool", "drain", first.address).stdout
        assert cloud.report()[first.address]["state"] == "drained" and second.has_keys() and not first.has_keys()
        assert cluster.wait("ACTIVE", 1)["Hsms"][0]["EniIp"] == second.address
        assert decrypts()
        with refused("CloudHsmServiceException", "capacity"):
            cluster.create_hsm("b")

        assert cloud.command("pool", "drain", second.address, "--timeout", 0, check=False).returncode == 1
        assert wait_for_finding(cloud, f"Maintenance of {cluster.id} is blocked.")["remedy"] == [{"do": "add_host", "zone": "b"}]
        assert "no suitable host is free in zone b" in cloud.command("pool", "drain", second.address, "--timeout", 0, check=False).stderr
        cloud.command("pool", "undrain", first.address)
        cloud.wait_for_state(second, "drained")
        cluster.wait("ACTIVE", 1)
        cluster.configure()
        assert has_key(cluster, "kept")


def test_the_only_hsm_of_a_service_cluster_is_not_drained():
    with Pool([Host(zone) for zone in "aa"]) as cloud:
        refusal = cloud.command("pool", "drain", cloud.hosts[0].address, check=False)
        assert refusal.returncode == 1 and "the only HSM of service-1" in refusal.stderr


@pytest.mark.parametrize("change", ["new", "exchanged"])
def test_hosts_that_get_other_addresses_return_with_all_their_keys(change):
    with Pool([Host(zone) for zone in "abcabc"], hsms={"grace_seconds": 20, "service_hsms": 3}) as cloud:
        account = cloud.create_account()
        cluster = account.create_cluster().bring_up("ab")
        decrypts = seal(account)
        generate_key(cluster, "kept")
        daemons = [cloud.report()[host.address]["daemon"] for host in cloud.hosts]

        cloud.front_end.kill()
        old = [host.address for host in cloud.hosts]
        addresses = old[1:] + old[:1] if change == "exchanged" else [f"127.{cloud.network}.129.{it.split('.')[3]}" for it in old]
        for host, entry, address in zip(cloud.hosts, cloud.settings["pool"]["hosts"], addresses, strict=True):
            host.kill()
            host.address = entry["address"] = address
        cloud.front_end.configure()
        for host in cloud.hosts:
            cloud.configure(host)
            host.start()
        cloud.front_end.start()

        assert decrypts() and seal(account)()
        wait_for(lambda: [hsm["EniIp"] for hsm in cluster.wait("ACTIVE", 2)["Hsms"]] == addresses[3:5], cluster.describe)
        wait_until_gone(cloud, EXPOSED)
        cluster.configure()
        assert has_key(cluster, "kept")
        cloud.hosts[3].kill()
        generate_key(cluster, "with one HSM and the witness")
        assert [cloud.report()[host.address]["daemon"] for host in cloud.hosts if host != cloud.hosts[3]] == daemons[:3] + daemons[4:]


def test_finish_upgrade_raises_the_feature_level_at_once():
    with contextlib.closing(Cloud(network=NETWORK)) as cloud:
        written = unpack(max(FIXTURES.glob("*.tar.gz")), cloud)
        refusal = cloud.command("installation", "finish-upgrade", check=False)
        assert refusal.returncode == 1 and "nothing was raised" in refusal.stderr
        cloud.front_end.start()
        output = []

        def finish():
            done = cloud.command("installation", "finish-upgrade", check=False)
            output.append(done.stdout + done.stderr)
            return done.returncode == 0

        wait_for(finish, lambda: output[-1])
        assert "service-1 was raised from feature level" in "".join(output)
        assert cloud.command("installation", "finish-upgrade").stdout.count("the highest that its HSMs support") == 2
        # Once the service cluster is raised, the reconciler may be the first to raise the tenant's.
        raises = [event for event in cloud.events() if event["eventName"] == "RaiseFeatureLevel"]
        assert {event["requestParameters"]["clusterId"] for event in raises} == {"service-1", written["cluster"]}

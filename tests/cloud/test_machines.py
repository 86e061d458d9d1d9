"""A pool whose machines each run several standby daemons."""

import json

import pytest
from daemons import generate_key, has_key
from kms_keys import assert_decrypts, create, encrypt
from pool import Host, Pool
from processes import BIN, run, wait_for
from tenant import refused

pytestmark = pytest.mark.slow


def machines(cloud, *prefixes):
    running = (it for it in cloud.report().values() if it["state"] == "running")
    return "".join(sorted(it["machine"] for it in running if it["daemon"].startswith(prefixes)))


def status(cloud):
    return cloud.command("status", check=False).stdout


def cause(cloud, summary):
    findings = json.loads(cloud.command("status", "--json", check=False).stdout)["findings"]
    return "".join(it["cause"] for it in findings if it["summary"] == summary)


def test_three_machines_hold_kms_and_a_customers_cluster():
    hosts = [Host(zone, machine=zone) for zone in "aaabbbccc"]
    with Pool(hosts, hsms={"service_hsms": 3, "grace_seconds": 5}) as cloud:
        wait_for(lambda: machines(cloud, "service-") == "abc", cloud.report)
        account = cloud.create_account()
        cluster = account.create_cluster().bring_up("abc")
        wait_for(lambda: machines(cloud, "hsm-", "cluster-") == "abc", cloud.report)
        assert {it["StateMessage"] for it in cluster.describe()["Hsms"]} == {"Runs on a machine that it shares with other HSMs."}
        for zone in "abc":
            with refused("CloudHsmServiceException", "capacity"):
                cluster.create_hsm(zone)
        blob = encrypt(account.kms, create(account.kms))
        generate_key(cluster, "kept")

        # The spares of the other machines stay free, because one of those would get a majority.
        for host in hosts[6:]:
            host.kill()
        wait_for(lambda: "no suitable host is free in zone c" in cause(cloud, "Maintenance of service-1 is blocked."), lambda: status(cloud))
        wait_for(lambda: "Effect: Maintenance of service-1 is blocked." in status(cloud), lambda: status(cloud))
        assert machines(cloud, "service-") == "ab"
        assert_decrypts(account.kms, blob)
        assert has_key(cluster, "kept")
        for host in hosts[6:]:
            host.start()
        wait_for(lambda: "3 of 3 HSMs healthy" in status(cloud), lambda: status(cloud))

        # The spare replaces a single daemon.
        (failed,) = (it for it in cloud.report().values() if it["machine"] == "a" and (it["daemon"] or "").startswith("service-"))
        cloud.host(failed["address"]).kill()
        wait_for(lambda: machines(cloud, "service-") == "abc", cloud.report)

        for name, fault in ("b", "the same `zone`"), ("", "needs a `machine`"):
            (cloud.directory / "wrong.toml").write_text(cloud.front_end.config.read_text().replace('machine = "a"', f'machine = "{name}"'))
            done = run(BIN / "casemate-cloud", "pool", "list", "--config", cloud.directory / "wrong.toml", check=False)
            assert done.returncode == 2 and fault in done.stderr


def test_members_avoid_each_other_within_one_zone():
    with Pool([Host("a", machine) for machine in "xxxxyyyzzz"], hsms={"service_hsms": 3}) as cloud:
        wait_for(lambda: machines(cloud, "service-") == "xyz", cloud.report)
        cloud.create_account().create_cluster().bring_up("aa")
        wait_for(lambda: machines(cloud, "hsm-", "cluster-") == "xyz", cloud.report)

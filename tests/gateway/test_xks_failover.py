"""The XKS proxy while HSMs fail."""

import contextlib

import pytest
from aws_kms import AwsKms, XksError
from gateways import Cluster, Gateway
from processes import wait_for
from xks_load import durations_around_kill


@pytest.mark.slow
def test_no_call_fails_when_one_of_three_hsms_is_killed():
    def statuses():
        return sorted(hsm["healthStatus"] for hsm in AwsKms(gateway).health()["ekmFleetDetails"])

    with Cluster() as cluster, Gateway(cluster) as gateway:
        for role, offset in (("leader", 0), ("follower", 1)):
            key, victim = cluster.aes(role), (cluster.leader() - 1 + offset) % 3 + 1
            # Longer than the gateway remembers a key.
            assert len(durations_around_kill(gateway, key, victim, seconds=6)) > 200
            wait_for(lambda: statuses() == ["ACTIVE", "ACTIVE", "UNAVAILABLE"], statuses)
            assert gateway.probe("/readyz")[0] == 200
            cluster.start(victim)
            wait_for(lambda: statuses() == ["ACTIVE"] * 3, statuses)


@pytest.mark.slow
def test_a_quiet_gateway_is_connected_to_every_hsm_and_serves_without_a_majority():
    def connections():
        return [hsm["connections"] for hsm in cluster.cli("cluster status")["hsms"]]

    def statuses():
        with contextlib.suppress(XksError):
            return sorted(hsm["healthStatus"] for hsm in kms.health()["ekmFleetDetails"])

    with Cluster() as cluster, Gateway(cluster) as gateway:
        key, kms = cluster.aes("key"), AwsKms(gateway)
        wait_for(lambda: min(connections()) > len(gateway.settings["users"]), connections)
        # Afterwards every HSM has the key.
        cluster.cli(f"key delete --wait --filter attr.label={cluster.aes('other')}", "aws")
        cluster.kill(1)
        cluster.kill(2)
        wait_for(lambda: statuses() == ["DEGRADED", "UNAVAILABLE", "UNAVAILABLE"], statuses)
        assert kms.decrypt(key, kms.encrypt(key, integrity="SHA_256")) == b"data key"

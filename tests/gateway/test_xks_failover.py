"""The XKS proxy while HSMs fail."""

import pytest
from aws_kms import AwsKms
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

"""Each part of an installation comes back older."""

import pytest
from continuity_table import assert_all_comes_back, assert_following_status_brings_every_key_back, two_tenants
from snapshots import PARTS, Snapshot

pytestmark = pytest.mark.slow


@pytest.mark.parametrize("part", PARTS)
def test_following_status_brings_every_key_back(part):
    with two_tenants() as tenants:
        assert_following_status_brings_every_key_back(tenants, part, "older")


@pytest.mark.parametrize("part", ["service HSMs", "credentials", "machine"])
def test_the_same_from_before_a_rotation_of_the_credentials(part):
    with two_tenants() as tenants:
        cloud = tenants.cloud
        snapshot = Snapshot(cloud, part)
        tenants.start()
        tenants.delete_keys()
        assert "is complete" in cloud.command("rotate", "credentials", "--new-key", cloud.directory / "new.key").stdout
        tenants.write()
        snapshot.roll_back()
        assert_all_comes_back(tenants, cloud.directory / "new.key")

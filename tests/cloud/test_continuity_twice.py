"""Each part of an installation comes back twice."""

import pytest
from continuity_table import assert_following_status_brings_every_key_back, two_tenants
from snapshots import PARTS

pytestmark = pytest.mark.slow


@pytest.mark.parametrize("part", PARTS)
def test_following_status_brings_every_key_back(part):
    with two_tenants() as tenants:
        assert_following_status_brings_every_key_back(tenants, part, "twice")

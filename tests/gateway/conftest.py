"""Fixtures. Tests share a cluster, and start a gateway of their own to change or stop it."""

import contextlib

import pytest
from gateways import Cluster, Gateway


@pytest.fixture(scope="session")
def cluster():
    with Cluster() as cluster:
        yield cluster


@pytest.fixture(scope="session")
def gateway(cluster):
    with Gateway(cluster) as gateway:
        yield gateway


@pytest.fixture
def start_gateway(cluster):
    with contextlib.ExitStack() as stack:
        yield lambda **settings: stack.enter_context(Gateway(cluster, **settings))

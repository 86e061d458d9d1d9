"""Fixtures. Tests share an installation and keep apart by using an account each."""

import os

import pytest
from installation import Cloud
from postgres import Postgres

# No client may find real credentials, a proxy or a metadata service.
for name in list(os.environ):
    if (
        name.startswith("AWS_")
        or name.lower().endswith("_proxy")
        or name in ("CASEMATE_CONFIG", "CASEMATE_PIN", "CASEMATE_ROLE", "CASEMATE_CLOUD_CONFIG", "SUDO_USER")
    ):
        del os.environ[name]
os.environ.update(
    AWS_EC2_METADATA_DISABLED="true",
    AWS_CONFIG_FILE=os.devnull,
    AWS_SHARED_CREDENTIALS_FILE=os.devnull,
    CHECKPOINT_DISABLE="1",
)


@pytest.fixture(scope="session")
def sqlite_cloud():
    with Cloud() as cloud:
        yield cloud


@pytest.fixture(scope="session")
def postgres_cloud():
    with Postgres() as postgres, Cloud(database=postgres.url, front_ends=2) as cloud:
        yield cloud


@pytest.fixture(scope="session", params=["sqlite", "postgres"])
def cloud(request):
    return request.getfixturevalue(f"{request.param}_cloud")


@pytest.fixture
def account(cloud):
    return cloud.create_account()


@pytest.fixture(scope="session")
def other_account(cloud):
    return cloud.create_account()

"""Fixtures: the images, and the bridge that connects the hosts."""

import os

import pytest
from images import Image
from machine import BRIDGE, GATEWAY
from processes import BIN, run

# No client may find real credentials, a proxy or a metadata service.
for name in list(os.environ):
    if name.startswith("AWS_") or name.lower().endswith("_proxy") or name in ("CASEMATE_CONFIG", "CASEMATE_PIN", "CASEMATE_ROLE"):
        del os.environ[name]
os.environ.update(AWS_EC2_METADATA_DISABLED="true", AWS_CONFIG_FILE=os.devnull, AWS_SHARED_CREDENTIALS_FILE=os.devnull)


@pytest.fixture(scope="session", autouse=True)
def bridge():
    assert os.getppid() == 1 and not run("ip", "link", "show", "up").stdout, "start these tests with ./run, which isolates them"
    commands = f"link set lo up\nlink add {BRIDGE} type bridge\naddress add {GATEWAY}/24 dev {BRIDGE}\nlink set {BRIDGE} up\n"
    run("ip", "-batch", "-", input=commands)


@pytest.fixture(scope="session")
def image():
    return Image(os.environ["APPLIANCE_OUTPUT"])


@pytest.fixture(scope="session")
def default_image(image, tmp_path_factory):
    """With all drivers, which make it slower to boot."""
    return image.rebuild(tmp_path_factory.mktemp("default"), APPLIANCE_DRIVERS="")


@pytest.fixture(scope="session")
def second_image(image, tmp_path_factory):
    """A later release, with one more driver."""
    return image.rebuild(tmp_path_factory.mktemp("second"), APPLIANCE_DRIVERS=os.environ["APPLIANCE_DRIVERS"] + " virtio_rng")


@pytest.fixture(scope="session")
def changed_image(image, tmp_path_factory):
    """The provider's own build: one letter of the daemon differs."""
    directory = tmp_path_factory.mktemp("changed")
    daemon = directory / "casemate-hsmd"
    daemon.write_bytes((BIN / daemon.name).read_bytes().replace(b"Runs one Casemate HSM", b"runs one Casemate HSM"))
    daemon.chmod(0o755)
    (directory / "casemate-init").symlink_to(BIN / "casemate-init")
    return image.rebuild(directory, CASEMATE_BIN=str(directory))

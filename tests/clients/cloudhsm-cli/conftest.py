import os
import shutil

import pytest
from hsm import Hsm
from machine import Machine


def pytest_collection_modifyitems(items):
    items.sort(key=lambda item: item.path.name == "test_coverage.py")


@pytest.fixture(scope="session", autouse=True)
def links(tmp_path_factory):
    directory = tmp_path_factory.mktemp("bin")
    for name in ("cloudhsm-cli", "configure-cli", "configure-pkcs11", "configure-jce", "configure-dyn", "configure-openssl-provider"):
        (directory / name).symlink_to(shutil.which("casemate"))
    os.environ["PATH"] = f"{directory}:{os.environ['PATH']}"
    for name in ("CLOUDHSM_ROLE", "CLOUDHSM_PIN"):
        os.environ.pop(name, None)


@pytest.fixture(autouse=True)
def working_directory(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)


@pytest.fixture(scope="module")
def start_hsm(tmp_path_factory):
    """Starts an active cluster with the users alice and bob, or else an HSM with the given settings."""
    started = []

    def start(settings=None):
        create = "[create]\nactivation_open = true\npassword_rounds = 10\n"
        hsm = Hsm(tmp_path_factory.mktemp("hsm") / "hsm", settings or create)
        started.append(hsm)
        if not settings:
            hsm.initialize()
            hsm.activate()
        return hsm

    yield start
    for hsm in started:
        hsm.stop()


@pytest.fixture(scope="module")
def hsm(start_hsm):
    return start_hsm()


@pytest.fixture(scope="module")
def alice(hsm):
    return hsm.alice


@pytest.fixture(scope="module")
def clusters(hsm, start_hsm):
    """Each has a key with its name as the label."""
    both = {"former": hsm, "latter": start_hsm()}
    for name, cluster in both.items():
        cluster.alice.aes(f"in-{name}")
    return both


@pytest.fixture
def machine(tmp_path, clusters):
    return Machine(tmp_path, clusters)

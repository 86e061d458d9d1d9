"""Fixtures: hosts that start from a snapshot."""

import contextlib
import json
import os
import shutil
from pathlib import Path

import pytest
import stolen_disk
from guest import copy, create_disks
from host import Host
from manual import PRODUCTION, STORE, block, line


def prepare(host):
    """The installation page, up to the seal."""
    host.run(block(PRODUCTION, "apt install ./casemate"))
    # Emulation makes each derivation take many seconds.
    host.run("sed -i '/^.hsms/a passphrase_rounds = 1000\\nservice_password_rounds = 1000' /etc/casemate/cloud.toml")
    host.turn_swap_off()


def install(host):
    """The rest of the page, from the operator's own machine."""
    host.run(line(PRODUCTION, "installation seal").replace("--passphrase", "--tpm"))
    output = host.run_remotely(block(PRODUCTION, "systemctl enable --now"))
    (host.offline / "account").write_text(json.dumps(json.loads(output[output.rindex("{") :])))
    (host.offline / "cloud.toml").write_text(host.run("cat /etc/casemate/cloud.toml"))
    host.remember("recovery-key", stolen_disk.pieces((host.offline / "recovery.key").read_text()))
    host.encrypt()
    host.run_remotely(block(PRODUCTION, "backup drill"))
    host.assert_is_safe_without_the_key()

    host.lend("recovery.key")
    extracted = f"""casemate-cloud backup extract-credentials /dev/shm/extracted --from {STORE} --recovery-key /dev/shm/recovery.key
        cat /dev/shm/extracted/api.pem; rm -r /dev/shm/extracted"""
    host.remember("api-key", stolen_disk.pieces(host.run(extracted)))
    host.assert_survives_theft()


def take_snapshot(directory, steps, base=None):
    if directory.exists():
        return directory
    new = directory.with_suffix(".new")
    shutil.rmtree(new, ignore_errors=True)
    if base:
        copy(base, new)
    else:
        create_disks(new)

    with contextlib.closing(Host(new)) as host:
        if base:
            host.resume()
        steps(host)
        host.run("sync")
        host.suspend()
    return new.rename(directory)


@pytest.fixture(scope="session")
def booted(tmp_path_factory):
    directory = Path(os.environ.get("SNAPSHOTS") or tmp_path_factory.mktemp("snapshots"))
    yield take_snapshot(directory / "booted", Host.boot)
    if "SNAPSHOTS" not in os.environ:
        shutil.rmtree(directory)


@pytest.fixture(scope="session")
def prepared(booted):
    return take_snapshot(booted.with_name("prepared"), prepare, booted)


@pytest.fixture(scope="session")
def installed(prepared):
    return take_snapshot(prepared.with_name("installed"), install, prepared)


@contextlib.contextmanager
def resumed(snapshot, directory):
    copy(snapshot, directory)
    try:
        with contextlib.closing(Host(directory)) as host:
            host.resume()
            yield host
    finally:
        shutil.rmtree(directory)


@pytest.fixture
def host(installed, tmp_path_factory):
    """It is sealed by its TPM, serves one key, and has its recovery key in memory."""
    with resumed(installed, tmp_path_factory.mktemp("host")) as host:
        yield host


@pytest.fixture
def spare(prepared, tmp_path_factory):
    """Another machine, with the packages and `cloud.toml`, and without a seal."""
    with resumed(prepared, tmp_path_factory.mktemp("spare")) as host:
        yield host


@pytest.fixture
def empty(booted, tmp_path_factory):
    """Another machine, with nothing but Debian."""
    with resumed(booted, tmp_path_factory.mktemp("empty")) as host:
        host.run("rm casemate-*.deb")
        yield host

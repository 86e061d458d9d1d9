"""Secrets on a sealed host's disk. tests/deployment/sealed-host has what needs a real kernel."""

import contextlib
import json
import os
import shutil
import tempfile
from pathlib import Path

import pytest
from backup_store import directory_store, wait_until_shipped
from installation import toml
from own_host import ETC, OwnHost
from processes import BIN, loopback_network, run, wait_for
from remedies import status, text

pytestmark = [pytest.mark.slow, pytest.mark.skipif(os.geteuid() != 0, reason="only root can seal a host")]
WARNING = "this sealed host's disk holds"
PASSPHRASE = "correct horse battery"


@pytest.fixture
def memory():
    with tempfile.TemporaryDirectory(dir="/dev/shm") as directory:
        yield Path(directory)


@pytest.fixture
def host():
    with directory_store() as store, contextlib.closing(OwnHost(backup=store)) as cloud:
        seal(cloud)
        yield cloud


def seal(cloud, passphrase=PASSPHRASE):
    return cloud.command("installation", "seal", "--passphrase-file", "/dev/stdin", input=passphrase)


def init(cloud, key, *options):
    done = cloud.command("installation", "init", "--recovery-key", key, *options)
    cloud.front_end.start()
    return done


def assert_claim(cloud, answer):
    """A front end reads the record when it starts."""
    cloud.front_end.kill()
    cloud.front_end.start()

    def claim():
        found = status(cloud)["claims"]["survives_theft"]["answer"]
        return found != "unknown" and found

    assert wait_for(claim, lambda: text(cloud)) == answer, text(cloud)


def start_again(cloud):
    cloud.front_end.kill()
    cloud.command("installation", "stop-hsms")
    run("sh", "-ec", "rm -r credentials.json* api* instances backups metadata.sqlite*", cwd=cloud.directory)
    del cloud.settings["backup"]
    cloud.front_end.configure()


def has_secret(cloud, directory):
    secret = json.loads(cloud.command("installation", "seal", "--export").stdout)["service_secret"]
    return bool(run("grep", "-rlsF", secret, directory, check=False).stdout)


def test_a_recovery_key_on_the_disk_counts_until_it_opens_nothing_there(host, memory):
    assert f"{WARNING} the recovery key in {ETC}/recovery.key" in init(host, "recovery.key").stderr
    shutil.move(host.directory / "recovery.key", memory)
    assert not host.command("rotate", "recovery-key", "--new-key", memory / "second.key").stderr
    assert_claim(host, "no")
    assert f"the recovery key in {ETC}/recovery.key" in text(host)

    # The old credentials are in the free blocks, and have the machine key.
    start_again(host)
    init(host, memory / "third.key")
    assert_claim(host, "no")
    seal(host)
    assert_claim(host, "yes")


def test_shares_count_once_a_thief_could_use_enough_of_them(host, memory):
    init(host, memory / "recovery.key", "--shares", 3, "--threshold", 2)
    wait_until_shipped(host)

    def use(on_disk, in_memory):
        shutil.copy(memory / f"recovery-{on_disk}.key", host.directory)
        keys = [f"--recovery-key=recovery-{on_disk}.key", f"--recovery-key={memory}/recovery-{in_memory}.key"]
        assert WARNING in host.command("backup", "extract-credentials", memory / f"extracted-{on_disk}", *keys).stderr

    use(1, 2)
    assert_claim(host, "yes")
    use(3, 2)
    assert_claim(host, "no")

    (memory / "passphrase").write_text(PASSPHRASE)
    rotate = ["rotate", "recovery-key", "--shares", 1, "--passphrase-file"]
    assert WARNING not in host.command(*rotate, memory / "passphrase", "--new-key", "encrypted.key").stderr
    shutil.copy(memory / "passphrase", host.directory)
    assert WARNING in host.command(*rotate, "passphrase", "--new-key", "beside.key").stderr


@pytest.mark.parametrize(
    "mistake",
    [
        "casemate-cloud installation seal --export >exported",
        "casemate-cloud installation seal --export | cat >copy; casemate-cloud installation seal --import <copy",
        "casemate-cloud installation seal --export | cat >copy; mv copy credentials.json; casemate-cloud rotate ca",
        "casemate-cloud backup extract-credentials extracted --recovery-key $MEMORY/recovery.key",
        f"echo {PASSPHRASE} >passphrase; casemate-cloud installation seal --passphrase-file passphrase",
    ],
    ids=["export", "import", "replaced", "extract", "passphrase"],
)
def test_a_secret_that_opens_the_disk_is_reported_and_remembered(host, memory, mistake):
    init(host, memory / "recovery.key")
    wait_until_shipped(host)
    assert_claim(host, "yes")

    assert WARNING in host.run("sh", "-ec", mistake, env={"PATH": f"{BIN}:{os.environ['PATH']}", "MEMORY": str(memory)}).stderr
    seal(host)
    assert_claim(host, "no")


@pytest.mark.parametrize("is_corrected", [True, False])
def test_a_trivial_passphrase_is_forgotten_only_if_it_has_protected_nothing(host, memory, is_corrected):
    assert "easy to guess" in seal(host, "password1234").stderr
    if is_corrected:
        assert "former passphrase" not in seal(host).stdout
    init(host, memory / "recovery.key")
    assert "former passphrase" in seal(host).stdout
    assert_claim(host, "yes" if is_corrected else "no")


def test_an_empty_secret_replaces_nothing(host, memory):
    init(host, memory / "recovery.key")
    store = ["installation", "seal", "--file", ETC / "secret"]
    host.command(*store, input="value")
    for empty in "", "\r\n", "\ufeff":
        assert "is empty" in host.command(*store, input=empty, check=False).stderr
    assert host.run("cat", "secret").stdout == "value"


def test_the_recovery_key_unlocks_the_host_once_a_restored_installation_is_its_own(host, memory, tmp_path):
    key = memory / "recovery.key"
    init(host, key)
    wait_until_shipped(host)
    store = host.settings["backup"]
    start_again(host)

    host.settings["backup"] = store
    host.settings["hsms"]["directory"] = str(tmp_path / "state")
    (tmp_path / "cloud.toml").write_text(toml(host.settings | {"listen": host.front_end.address}))
    host.run(BIN / "casemate-cloud", "restore", "all", "--config", tmp_path / "cloud.toml", "--recovery-key", key)
    host.ca = tmp_path / "state" / host.ca.name
    host.front_end.start()
    host.front_end.kill()

    host.run("mount", "-t", "tmpfs", "rebooted", "/run")
    assert "locked" in host.command("backup", "signer", check=False).stderr
    host.command("installation", "unseal", "--recovery-key", key)
    assert not (host.directory / "seal.json.damaged").exists()


def test_another_configuration_is_under_the_hosts_seal(host, memory, tmp_path):
    key = memory / "recovery.key"
    init(host, key)
    wait_until_shipped(host)

    def copy(*words, **options):
        return host.run(BIN / "casemate-cloud", *words, "--config", tmp_path / "cloud.toml", **options)

    with loopback_network() as network:
        hsms = host.settings["hsms"] | {"directory": "state", "network": f"127.{network}.128.0/17"}
        (tmp_path / "cloud.toml").write_text(toml({"listen": f"127.{network}.1.1:8443", "hsms": hsms}))
        restore = ["restore", "copy", "--from", host.settings["backup"]["url"], "--recovery-key", key]
        (tmp_path / "state").mkdir()
        shutil.chown(tmp_path / "state", "nobody")
        assert "add its owner to the group" in copy(*restore, check=False).stderr
        assert not list((tmp_path / "state").iterdir())

        shutil.chown(tmp_path / "state", "root")
        copy(*restore)
        try:
            assert not has_secret(host, tmp_path)
            assert_claim(host, "yes")
            for _ in range(2):
                seal(host)
                assert copy("backup", "signer").stdout == host.command("backup", "signer").stdout

            host.command("installation", "seal", "--undo")
            assert "installation unseal" in copy("backup", "signer", check=False).stderr
            assert "in plaintext" in copy("installation", "unseal", "--recovery-key", key).stdout
            assert copy("backup", "signer").stdout == host.command("backup", "signer").stdout
        finally:
            copy("installation", "stop-hsms")

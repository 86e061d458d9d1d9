"""Secrets on a sealed host's disk. tests/deployment/sealed-host has what needs a real kernel."""

import contextlib
import json
import os
import shutil
import tempfile
from pathlib import Path

import pytest
from backup_store import directory_store, store_directory, wait_until_shipped
from installation import toml
from own_host import ETC, OwnHost
from processes import BIN, loopback_network, run, wait_for
from remedies import status, text

pytestmark = [pytest.mark.slow, pytest.mark.skipif(os.geteuid() != 0, reason="only root can seal a host")]
WARNING = "this sealed host's disk holds"
REFUSAL = "on this sealed host's disk"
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


def accept_risks(cloud):
    listed = cloud.command("installation", "accept-risk").stdout.splitlines()
    assert listed
    cloud.command("installation", "accept-risk", *(it.split()[0] for it in listed))


def has_secret(cloud, directory):
    secret = json.loads(cloud.command("installation", "seal", "--export", "--accept").stdout)["service_secret"]
    return bool(run("grep", "-rlsF", secret, directory, check=False).stdout)


def shell(cloud, line, memory, **options):
    return cloud.run("sh", "-ec", line, env={"PATH": f"{BIN}:{os.environ['PATH']}", "MEMORY": str(memory)}, **options)


def assert_refused(cloud, line, memory, cause=REFUSAL):
    """The command fails, and leaves nothing on the disk but its events, and the empty file of a redirection."""

    def files():
        found = (it for it in cloud.directory.iterdir() if it.is_file() and it.stat().st_size)
        return {it.name: it.read_bytes() for it in found if not it.name.startswith(("metadata.", "log-", "rotate-credentials.pid"))}

    before, done = files(), shell(cloud, line, memory, check=False)
    assert done.returncode == 2 and cause in done.stderr, (line, done)
    assert files() == before, line
    return done.stderr


def test_no_command_writes_a_secret_that_opens_the_disk_to_that_disk(host, memory):
    for options in "", "--trial", "--recovery-key own.key", "--shares 3 --threshold 2", "--recovery-key - >own.key":
        assert_refused(host, f"casemate-cloud installation init {options}", memory)
    create = "casemate-cloud installation create-credentials --output"
    assert "`--recovery-key /dev/shm/recovery.key`" in assert_refused(host, f"{create} $MEMORY/other", memory)
    assert "`--output /dev/shm/other --recovery-key /dev/shm/recovery.key`" in assert_refused(host, f"{create} other", memory)
    assert "`--output /dev/shm/other`" in assert_refused(host, f"{create} other --recovery-key $MEMORY/other.key", memory, "this sealed host's disk")
    assert [it.name for it in host.directory.iterdir() if it.is_dir()] == ["events"] and not any(store_directory(host).iterdir())
    assert "`--recovery-key /dev/shm/recovery.key`" in assert_refused(host, "casemate-cloud installation init", memory)

    init(host, memory / "recovery.key")
    wait_until_shipped(host)
    assert "`--new-key /dev/shm/recovery-2.key`" in assert_refused(host, "casemate-cloud rotate credentials", memory)
    assert_refused(host, "casemate-cloud rotate recovery-key --new-key own.key", memory)
    assert_refused(host, "casemate-cloud installation seal --export >exported", memory)
    assert_refused(host, "casemate-cloud backup extract-credentials extracted --recovery-key $MEMORY/recovery.key", memory, "this host is sealed")
    assert not (memory / "other").exists() and not (host.directory / "extracted").exists()
    assert_claim(host, "yes")


def test_the_client_keeps_a_new_recovery_key_from_the_sealed_disk_and_from_backups(host, memory):
    generate = "casemate cluster backup-key generate --output"
    host.run("sh", "-ec", f"echo {PASSPHRASE} | tee passphrase >{memory}/passphrase; echo password1234 >{memory}/trivial")
    for options in "", "--shares 3 --threshold 2", "--passphrase-file passphrase", "--passphrase-file $MEMORY/trivial":
        done = shell(host, f"{generate} made-here {options}", memory, check=False)
        assert done.returncode == 1 and REFUSAL in done.stderr and not list(host.directory.glob("made-here*")), done
    shell(host, f"{generate} encrypted --passphrase-file $MEMORY/passphrase; {generate} $MEMORY/in-memory", memory)

    init(host, memory / "recovery.key")
    wait_until_shipped(host)
    wait_for(lambda: list(host.directory.glob("backups/*.backup")))
    store = store_directory(host)
    (memory / "link").symlink_to(store / "backups")
    for directory in store, memory / "link", host.directory / "backups":
        done = run(*f"{BIN}/{generate}".split(), directory / "beside", check=False)
        assert done.returncode == 1 and "stored with backups" in done.stderr and not list(directory.glob("beside*")), done
    run(*f"{BIN}/{generate}".split(), store.parent / "outside")


@pytest.mark.parametrize("is_sealed", [False, True])
def test_a_binding_that_protects_nothing_is_refused(memory, is_sealed):
    with contextlib.closing(OwnHost()) as host:
        if is_sealed:
            seal(host)
        host.run("sh", "-ec", f"echo {PASSPHRASE} >passphrase; touch seal.json.exposures")
        for line, cause in [
            ("echo password1234 | casemate-cloud installation seal --passphrase-file /dev/stdin", "easy to guess"),
            ("casemate-cloud installation seal --passphrase-file passphrase", "is on the disk"),
            ("casemate-cloud installation seal --passphrase-file /dev/stdin <passphrase", "is on the disk"),
            (f"casemate-cloud installation seal --tang http://127.{host.network}.1.1:1={'a' * 27}", "on the host itself"),
        ]:
            assert_refused(host, line, memory, cause)


def test_a_recovery_key_on_the_disk_counts_until_it_opens_nothing_there(host, memory):
    init(host, memory / "recovery.key")
    shutil.copy(memory / "recovery.key", host.directory)
    used = host.command("installation", "unseal", "--recovery-key", "recovery.key")
    assert f"{WARNING} the recovery key in {ETC}/recovery.key" in used.stderr
    (host.directory / "recovery.key").unlink()
    assert not host.command("rotate", "recovery-key", "--new-key", memory / "second.key").stderr
    assert_claim(host, "no")
    assert f"the recovery key in {ETC}/recovery.key" in text(host)

    # The old credentials are in the free blocks, and have the machine key.
    start_again(host)
    init(host, memory / "third.key", "--trial")
    assert_claim(host, "no")
    seal(host)
    accept_risks(host)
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
    assert REFUSAL in host.command(*rotate, "passphrase", "--new-key", "beside.key", check=False).stderr


@pytest.mark.parametrize(
    "mistake",
    [
        "casemate-cloud installation seal --export | cat >copy; casemate-cloud installation seal --import <copy",
        "casemate-cloud installation seal --export | cat >copy; mv copy credentials.json; casemate-cloud rotate ca",
        f"echo {PASSPHRASE} >passphrase; mount -t tmpfs rebooted /run; casemate-cloud installation unseal --passphrase-file passphrase",
    ],
    ids=["import", "replaced", "passphrase"],
)
def test_a_secret_that_opens_the_disk_is_reported_and_remembered(host, memory, mistake):
    init(host, memory / "recovery.key")
    wait_until_shipped(host)
    assert_claim(host, "yes")

    assert WARNING in shell(host, mistake, memory).stderr
    seal(host)
    accept_risks(host)
    assert_claim(host, "no")


def test_a_former_passphrase_that_has_protected_something_is_a_risk_until_it_is_accepted(host, memory):
    assert "former passphrase" not in seal(host).stdout
    init(host, memory / "recovery.key")
    assert host.command("installation", "seal", "--passphrase-file", "/dev/stdin", input="1234", check=False).returncode
    assert_claim(host, "yes")

    assert "former passphrase" in seal(host, "another long phrase").stdout
    listed = host.command("rotate", "credentials", "--new-key", memory / "second.key").stdout
    assert "not replaced: this host's passphrase" in listed and "not replaced: this host's former passphrase" in listed
    assert_claim(host, "no")
    assert "Choice: casemate-cloud installation accept-risk passphrase-" in text(host)

    accept_risks(host)
    assert_claim(host, "yes")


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
            assert "this one is not" in copy("installation", "unseal", "--recovery-key", key, check=False).stderr
            assert (tmp_path / "state/credentials.json").read_bytes().startswith(b"casemate sealed")
            (tmp_path / "cloud.toml").write_text("disk_encrypted = true\n" + (tmp_path / "cloud.toml").read_text())
            assert "in plaintext" in copy("installation", "unseal", "--recovery-key", key).stdout
            assert copy("backup", "signer").stdout == host.command("backup", "signer").stdout
        finally:
            copy("installation", "stop-hsms")

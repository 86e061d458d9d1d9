"""A restore onto an empty machine: the order of its steps, and what it says when it cannot choose by itself."""

import contextlib
import os
import re
import shutil
import socket
import tempfile
from pathlib import Path

import pytest
from backup_store import delete_state, directory_store, kill_everything, metric, restore, wait_until_shipped
from daemons import running
from installation import Cloud
from kms_keys import assert_decrypts, create, encrypt
from own_host import ETC, OwnHost
from postgres import Postgres
from processes import BIN, run, wait_for
from remedies import carry_out, finding, printed_steps, status, text, wait_for_finding
from test_exposures import PASSPHRASE, accept_risks, assert_claim, init, seal

pytestmark = pytest.mark.slow
needs_root = pytest.mark.skipif(os.geteuid() != 0, reason="only root can seal a host")
PIPE = ["--recovery-key", "-"]
SEAL_FIRST = "the backup's host was sealed, and this one is not"


def ship_key(cloud):
    kms = cloud.create_account().kms
    blob = encrypt(kms, create(kms))
    wait_until_shipped(cloud)
    return kms, blob


@pytest.fixture
def memory():
    with tempfile.TemporaryDirectory(dir="/dev/shm") as directory:
        yield Path(directory)


@pytest.fixture
def store():
    with directory_store() as table:
        yield table


@pytest.fixture
def lost(store, memory):
    """The store of a sealed host that is lost, and that host's recovery key."""
    with contextlib.closing(OwnHost(backup=store)) as host:
        seal(host)
        init(host, memory / "recovery.key")
        ship_key(host)
    return memory / "recovery.key"


@contextlib.contextmanager
def empty_host(store, **settings):
    """Its `hsms.directory` is a folder of its own, so that an operator can empty it."""
    with contextlib.closing(OwnHost(backup=store, hsms={"directory": "state"}, **settings)) as host:
        host.ca = host.directory / "state/api-ca.crt"
        yield host


def start_restored(host):
    # The restored certificate names the lost host's address.
    (host.directory / "state/api.pem").unlink()
    host.front_end.start()


def empty_directory(host):
    host.front_end.kill()
    host.command("installation", "stop-hsms")
    shutil.rmtree(host.directory / "state")


def on_terminal(host, answer, *arguments):
    keyboard, terminal = os.openpty()
    with open(keyboard, "w") as typed, open(terminal) as stdin:
        print(answer, file=typed, flush=True)
        return host.command(*arguments, stdin=stdin, check=False)


@needs_root
def test_status_and_the_restore_lead_to_the_seal_before_anything_is_written(store, lost):
    with empty_host(store) as host:
        (steps,) = printed_steps(host).values()
        assert [(label, line.split(" --config")[0]) for label, line in steps] == [("Choice", f"casemate-cloud installation seal --{it}") for it in ("tpm", "passphrase")]

        piped = host.command("restore", "all", *PIPE, input=lost.read_text(), check=False)
        scripted = host.command("restore", "all", "--recovery-key", lost, input="", check=False)
        insisted = on_terminal(host, "y", "restore", "all", "--recovery-key", lost)
        for done in piped, scripted, insisted:
            assert done.returncode == 2 and SEAL_FIRST in done.stderr
        extracted = host.command("backup", "extract-credentials", "extracted", "--recovery-key", lost, check=False)
        assert extracted.returncode == 2 and "the backup's host was sealed" in extracted.stderr
        assert not {"credentials.json", "api.pem"} & {it.name for it in host.directory.rglob("*")}

        (line,) = re.findall(r"`casemate-cloud (installation seal .*?)`", scripted.stderr)
        host.run(BIN / "casemate-cloud", *line.replace("--passphrase", "--passphrase-file /dev/stdin").split(), input=PASSPHRASE)
        assert "restore all" in printed_steps(host).popitem()[1][0][1]
        host.command("restore", "all", *PIPE, input=lost.read_text())
        start_restored(host)
        assert_claim(host, "yes")


@needs_root
def test_a_plaintext_restore_is_remembered_after_the_directory_is_emptied(store, lost):
    with empty_host(store, disk_encrypted=True) as host:
        host.command("restore", "all", "--recovery-key", lost)
        del host.settings["disk_encrypted"]
        host.front_end.configure()

        empty_directory(host)
        seal(host)
        host.command("restore", "all", *PIPE, input=lost.read_text())
        start_restored(host)
        assert_claim(host, "no")
        assert f"the credentials in {ETC}/state/credentials.json" in text(host)


@needs_root
def test_an_encrypted_disk_or_an_unsealed_backup_needs_no_seal(store, lost):
    with empty_host(store, disk_encrypted=True) as host:
        assert "sealed" not in host.command("restore", "all", *PIPE, input=lost.read_text()).stdout
        start_restored(host)
        ship_key(host)
    with empty_host(store) as host:
        assert "Seal this host" not in text(host)
        assert "sealed" not in host.command("restore", "all", *PIPE, input=lost.read_text()).stdout


@needs_root
def test_plaintext_from_before_the_record_is_noticed_by_any_command(store, memory):
    with empty_host(store) as host:
        init(host, memory / "recovery.key", "--trial")
        ship_key(host)
        # An earlier release kept no record on a host without a seal.
        (host.directory / "seal.json.exposures").unlink()
        empty_directory(host)
        seal(host)
        host.command("restore", "all", *PIPE, input=(memory / "recovery.key").read_text())
        assert_claim(host, "no")


def write_tls_files(host, key, name):
    certificate = host.directory / "api.crt"
    subject = ["-subj", f"/CN={name}", "-addext", f"subjectAltName=IP:127.{host.network}.1.1", "-addext", "basicConstraints=CA:false"]
    run("openssl", "req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-noenc", *subject, "-keyout", key, "-out", certificate)
    host.ca = certificate


@needs_root
@pytest.mark.parametrize(
    "mistake",
    [
        "cp $KEY api.key; casemate-cloud installation seal",
        "cp $KEY api.key; $SEAL_FILE <$KEY",
        "cp $KEY copy; $SEAL_FILE <copy; rm copy",
    ],
    ids=["moved", "replaced", "redirected"],
)
def test_a_sealed_secret_that_was_on_the_disk_counts_until_it_is_replaced(store, memory, mistake):
    with empty_host(store, tls={"certificate": "api.crt", "key": "api.key"}) as host:
        seal_file = ["installation", "seal", "--file", ETC / "api.key", "--group", "casemate-cloud"]
        variables = {"PATH": f"{BIN}:{os.environ['PATH']}", "KEY": str(memory / "first"), "SEAL_FILE": " ".join(map(str, ["casemate-cloud", *seal_file]))}
        seal(host)
        write_tls_files(host, memory / "first", "first")
        host.run("sh", "-ec", mistake, env=variables)
        init(host, memory / "recovery.key")
        seal(host)
        accept_risks(host)
        assert_claim(host, "no")
        assert finding(host, "still in use")["cause"] == str(ETC / "api.key")

        write_tls_files(host, memory / "second", "second")
        host.command(*seal_file, input=(memory / "second").read_text())
        assert_claim(host, "yes")


@needs_root
def test_a_restore_leads_to_sealing_the_tls_key(store, memory):
    with empty_host(store, tls={"certificate": "api.crt", "key": "api.key"}) as host:
        key, seal_file = memory / "recovery.key", ["installation", "seal", "--file", ETC / "api.key", "--group", "casemate-cloud"]
        seal(host)
        write_tls_files(host, memory / "tls", "own")
        host.command(*seal_file, input=(memory / "tls").read_text())
        init(host, key)
        ship_key(host)
        empty_directory(host)
        (host.directory / "api.key").unlink()

        for source in "-", key:
            refused = host.command("restore", "all", "--recovery-key", source, input=key.read_text(), check=False)
            assert f"installation seal --file {ETC}/api.key" in refused.stderr and not (host.directory / "api.key").exists()

        host.command(*seal_file, input=(memory / "tls").read_text())
        host.command("restore", "all", "--recovery-key", key)
        assert_claim(host, "yes")


@needs_root
def test_a_key_from_a_fuse_mount_is_not_on_the_disk(store, memory):
    with empty_host(store) as host:
        seal(host)
        init(host, memory / "recovery.key")
        wait_until_shipped(host)
        (host.directory / "mounted").mkdir()
        host.run("bindfs", memory, "mounted")
        try:
            assert not host.command("backup", "extract-credentials", memory / "extracted", "--recovery-key", "mounted/recovery.key").stderr
        finally:
            host.run("umount", "mounted")
        assert_claim(host, "yes")


@pytest.mark.parametrize("rotation", ["recovery-key", "credentials"])
def test_the_old_key_is_offered_its_last_point_if_the_new_one_is_lost(store, tmp_path, rotation):
    with Cloud(backup=store) as cloud:
        kms, blob = ship_key(cloud)
        cloud.command("rotate", rotation, "--new-key", tmp_path / "lost.key")
        # Until its restart, the front end may ship the new credentials for the former key.
        wait_until_shipped(cloud)
        cloud.front_end.kill()
        cloud.front_end.start()
        ship_key(cloud)
        kill_everything(cloud)
        delete_state(cloud)

        refusal = restore(cloud, check=False).stderr
        options = re.search(r"If the newer key is lost, .* with ((--generation \d+ )?--at \S+)", refusal)[1].split()
        assert ("--generation" in options) == (rotation == "credentials")
        done = restore(cloud, "all", *options, check=False, input="")
        assert "The installation is restored" in done.stdout and f"rotate {rotation}" in done.stdout
        cloud.front_end.start()
        assert_decrypts(kms, blob)


@pytest.mark.parametrize("engine", ["sqlite", "postgres"])
def test_status_leads_from_a_deleted_directory_to_served_keys(store, engine):
    with contextlib.ExitStack() as stack:
        database = {"database": stack.enter_context(Postgres()).url} if engine == "postgres" else {}
        cloud = Cloud(backup=store, hsms={"directory": "state"}, **database)
        cloud.ca = cloud.directory / "state/api-ca.crt"
        kms, blob = ship_key(stack.enter_context(cloud))
        orphans = set(running(cloud))
        shutil.rmtree(cloud.directory / "state")

        wait_for_finding(cloud, "`hsms.directory` is gone")
        steps = next(iter(printed_steps(cloud).values()))
        assert "installation init" not in text(cloud)
        assert "a front end is still running" in restore(cloud, check=False).stderr
        cloud.front_end.kill()
        assert "installation stop-hsms" in restore(cloud, check=False).stderr and set(running(cloud)) == orphans
        assert status(cloud)["findings"][0]["remedy"][0]["command"] == ["casemate-cloud", "installation", "stop-hsms"]

        carry_out(cloud, steps, None)
        assert not orphans & set(running(cloud))
        cloud.front_end.start()
        assert_decrypts(kms, blob)


def test_a_choice_of_generations_shows_their_hosts_and_times(store):
    with Cloud(backup=store) as cloud:
        kms, blob = ship_key(cloud)
        with contextlib.closing(Cloud(backup=store)) as rehearsal:
            restore(rehearsal, key=cloud.recovery_key)
            (rehearsal.directory / "api.pem").unlink()
            rehearsal.front_end.rename_host("rehearsal")
            rehearsal.front_end.start()
            wait_for(lambda: any(metric(rehearsal.front_end, "second_writer").values()))
        kill_everything(cloud)
        delete_state(cloud)

        listed = re.findall(r"generation (\d) \(from \S+Z to \S+Z, last by ([^/]+)/", restore(cloud, check=False).stderr)
        assert listed == [("2", "rehearsal"), ("1", socket.gethostname())]
        restore(cloud, "all", "--generation", 1, input="")
        cloud.front_end.start()
        assert_decrypts(kms, blob)


def test_the_last_line_counts_the_unknown_materials(store):
    with Cloud(backup=store) as cloud:
        kms, _ = ship_key(cloud)
        metadata = Path(store["url"].removeprefix("file://")) / "backups/0000000001/metadata"
        before = set(metadata.glob("*/*"))
        for _ in range(2):
            create(kms)
        wait_until_shipped(cloud)
        kill_everything(cloud)
        delete_state(cloud)
        for later in set(metadata.glob("*/*")) - before:
            later.unlink()

        *lines, last = restore(cloud, "all", "--partial", check=False, input="").stdout.splitlines()
        assert sum(it.startswith("unknown ") for it in lines) == 2
        assert "no record of their keys: 2." in last and "restore merge" in last

"""Changes to a service cluster show in `status` and in the trail, and the installation's own work raises no finding."""

import base64
import contextlib
import hashlib
import json
import re
import shutil
import subprocess
import time
from pathlib import Path
from types import SimpleNamespace

import pytest
from backup_store import delete_state, directory_store, kill_everything, restore, wait_until_shipped
from daemons import instances, lose
from disasters import dump_database, query, restore_database, service_events, stop
from installation import Cloud, toml
from kms_keys import assert_decrypts, create, encrypt
from previous_release import previous_front_end
from processes import BIN, run, wait_for
from released import NETWORK, WATCHED, unpack
from remedies import status, text, wait_for_text
from test_leaks import COMPLETE, NO_ROTATION, credentials_of, left, rotate, with_leak, write_ca
from test_recovery import back_up, recover
from test_trail import SEGMENTS, signed_events

pytestmark = pytest.mark.slow
CHANGED, UNCHECKED = "service_cluster_changed", "service_cluster_unchecked"
PASSWORD = "a long password"
ENTRY = "ServiceClusterLogEntry"


class Intruder:
    """Runs `casemate` on the first service cluster, with the admin's password from the credentials."""

    def __init__(self, cloud, directory):
        self.cloud, self.directory = cloud, directory
        credentials = credentials_of(cloud)
        self.password = credentials["service_admin_password"]
        self.root, key = write_ca(credentials["service_root"], directory)
        self.signed = ["--customer-key", key, "--customer-cert", self.root]

    def address(self):
        return re.search(r'^listen = "(.*):', (instances(self.cloud, "service-1-hsm")[0] / "hsmd.toml").read_text(), re.MULTILINE)[1]

    def __call__(self, words, *arguments, login=None, env=None, **options):
        config = self.directory / "casemate.toml"
        config.write_text(toml({"cluster": {"id": "any", "ca": str(self.root), "addresses": [f"{self.address()}:2223"]}}))
        env = {"CASEMATE_CONFIG": str(config), "CASEMATE_ROLE": "admin", "CASEMATE_PIN": login or f"admin:{self.password}"} | (env or {})
        return run(BIN / "casemate", *words.split(), *arguments, env=env, cwd=self.directory, **options)

    def create(self, name, role="admin"):
        self(f"user create --username {name} --role {role} --password", PASSWORD)

    def name_recipient(self, name):
        """Makes a new key the only recipient that an admin has set, and returns the key's SHA-256."""
        for suffix in ("key", "pub"):
            (self.directory / f"{name}.{suffix}").unlink(missing_ok=True)
        self(f"cluster backup-key generate --output {name}")
        self(f"cluster name-recipients {name}.pub", *self.signed)
        return hashlib.sha256(base64.b64decode("".join((self.directory / f"{name}.pub").read_text().splitlines()[1:-1]))).digest()

    def register(self, name, command):
        """Registers a new key for an admin, with a command of `casemate user`."""
        login = None if name == "admin" else f"{name}:{PASSWORD}"
        run("openssl", "genpkey", "-algorithm", "ED25519", "-out", f"{name}.key", cwd=self.directory)
        run("openssl", "pkey", "-in", f"{name}.key", "-pubout", "-out", f"{name}.pub", cwd=self.directory)
        self(f"quorum token-sign generate --service registration --token {name}.json", login=login)
        self(f"quorum token-sign sign --token {name}.json --key {name}.key", login=login)
        self(f"user {command} --public-key {name}.pub --signed-token {name}.json", login=login)

    def set_quorum(self, service):
        self.create("eve")
        for name in ("admin", "eve"):
            self.register(name, "change-quorum token-sign register")
        self(f"quorum token-sign set-quorum-value --service {service} --value 2")

    @contextlib.contextmanager
    def admitted_hsm(self):
        """Yields the id of a running member that the installation did not start."""
        address, log = f"127.{self.cloud.network}.9.1", self.directory / "hsmd.log"
        (self.directory / "passphrase").write_text(PASSWORD)
        (self.directory / "passphrase").chmod(0o600)
        settings = {"data_directory": str(self.directory / "data"), "listen": f"{address}:2223", "peer_listen": f"{address}:2224", "zone": "d"}
        sealing = {"provider": "passphrase", "file": str(self.directory / "passphrase")}
        (self.directory / "hsmd.toml").write_text(toml(settings | {"sealing": sealing, "join": {"addresses": [f"{self.address()}:2224"]}}))
        with log.open("w") as output, subprocess.Popen([BIN / "casemate-hsmd", "--config", self.directory / "hsmd.toml"], stderr=output) as daemon:
            try:
                wait_for(lambda: "waiting to join" in log.read_text(), log.read_text)
                hsm = re.search(r"hsm=(hsm-\w+)", log.read_text())[1]
                wait_for(lambda: hsm in self("cluster list-joining").stdout)
                self(f"cluster add-hsm --hsm {hsm}", *self.signed)
                yield hsm
            finally:
                daemon.kill()


def watch(cloud):
    return status(cloud)["state"]["service_clusters"].get("service-1", {}).get("watch") or {}


def finding(cloud, name):
    return next((it for it in status(cloud)["findings"] if it["id"] == name), None)


def wait_for_cause(cloud, words, name=CHANGED):
    """`status` must name the change within a minute."""
    wait_for(lambda: words in ((finding(cloud, name) or {}).get("cause") or "") or time.sleep(0.5), lambda: f"{words}\n{text(cloud)}", timeout=60)


def differences(cloud):
    """The names that a comparison finds which begins after this call. The first to end may have begun before it."""
    for _ in range(2):
        asked = time.time()
        wait_for(lambda asked=asked: watch(cloud).get("time", 0) > asked or time.sleep(0.5), lambda: watch(cloud))
    assert finding(cloud, UNCHECKED) is None
    return [it["name"] for it in watch(cloud)["differences"]]


def accept(cloud, *names, **options):
    return cloud.command("cluster", "adopt", *(f"--accept={name}" for name in names), **options)


def exported(cloud):
    return [it["serviceEventDetails"] for it in service_events(cloud, ENTRY)]


@contextlib.contextmanager
def cloud_with_trail():
    """Yields a cloud, and a function that waits until its trail has signed entries, each an operation and a part of its target."""
    with directory_store() as trail, Cloud(trail=trail | {"digest_seconds": 2}, event_log=SEGMENTS) as cloud:

        def signed():
            events = signed_events(Path(trail["url"].removeprefix("file://")), SimpleNamespace(id="operator"))
            return [it["serviceEventDetails"] for it in events if it["eventName"] == ENTRY]

        def has_all(wanted):
            entries = signed()
            return all(any(it["operation"] == operation and target in it["target"] for it in entries) for operation, target in wanted)

        yield cloud, lambda *wanted: wait_for(lambda: has_all(wanted) or time.sleep(0.5), signed)


def test_each_kind_of_change_is_found_in_status_and_in_the_trail(tmp_path):
    with cloud_with_trail() as (cloud, wait_until_signed):
        intruder = Intruder(cloud, tmp_path)
        assert differences(cloud) == []

        intruder.name_recipient("theirs")
        intruder("cluster set-join-policy approved", *intruder.signed)
        with intruder.admitted_hsm() as hsm:
            intruder.set_quorum("user")
            for name in ("user/eve", "user/admin/quorum-key", f"member/{hsm}", "recipient/theirs", "quorum/user=2", "join-policy/approved"):
                wait_for_cause(cloud, f"service-1/{name}: ")
            assert finding(cloud, CHANGED)["severity"] == "critical" and finding(cloud, CHANGED)["remedy"] == []
            assert any(CHANGED in name and value == 1 for name, value in cloud.front_end.metrics().items())

            users = [("create-user", "admin:eve"), ("change-user-keys", "admin:admin"), ("set-quorum", "user=2")]
            wait_until_signed(*users, ("add-hsm", hsm), ("name-recipients", "theirs"), ("change-settings", "join policy approved"))

            # Without a front end, `status` makes the comparison itself.
            stop(cloud)
            assert f"service-1/member/{hsm}" in finding(cloud, CHANGED)["cause"]
        cloud.command("check", "trail")


def test_a_backup_recipient_from_other_credentials_is_found(tmp_path):
    """The thief's copy of the installation names a recovery key of its own through the provider port."""
    with Cloud() as cloud:
        shutil.copy(cloud.directory / "credentials.json", tmp_path)
        shutil.move(dump_database(cloud), tmp_path / "metadata.sqlite")
        with_leak(cloud, tmp_path, "rotate", "recovery-key", "--new-key", tmp_path / "theirs.key")
        with_leak(cloud, tmp_path, "rotate", "escrow-key")
        wait_for_cause(cloud, "service-1/recovery-key/")
        assert "rotate-provider-recipient" in [it["operation"] for it in exported(cloud)]


def test_a_change_that_is_undone_or_that_stops_the_check_is_found(tmp_path):
    with cloud_with_trail() as (cloud, wait_until_signed):
        intruder = Intruder(cloud, tmp_path)

        # No front end sees the state in between.
        stop(cloud)
        intruder.create("eve")
        intruder("user delete --username eve --role admin")
        intruder("user change-password --username kms --role crypto-user --password", PASSWORD)
        intruder("user delete --username kms --role crypto-user")
        intruder.create("kms", "crypto-user")
        cloud.front_end.start(wait=False)
        for change in ("create-user admin:eve", "change-password crypto-user:kms", "delete-user crypto-user:kms"):
            wait_for_cause(cloud, f"{change} by admin")

        intruder("user change-password --username admin --role admin --password", PASSWORD)
        wait_for_cause(cloud, "changed the password of the admin", UNCHECKED)
        assert finding(cloud, "service_admin_refused")["severity"] == "critical"
        before = credentials_of(cloud)
        assert "nothing was changed: someone has changed the password" in rotate(cloud, check=False).stderr and credentials_of(cloud) == before

        change_back = ["user change-password --username admin --role admin --password", intruder.password]
        wait_for(lambda: intruder(*change_back, login=f"admin:{PASSWORD}", check=False).returncode == 0)
        wait_for_cause(cloud, "change-password admin:admin by admin")
        assert finding(cloud, UNCHECKED) is None
        wait_until_signed(("delete-user", "admin:eve"), ("delete-user", "crypto-user:kms"), ("change-password", "admin:admin"))

        intruder.register("admin", "change-mfa token-sign --username admin --role admin")
        wait_for_cause(cloud, "registered a second factor for the admin", UNCHECKED)


def test_an_upgrade_accepts_nothing_and_an_acceptance_covers_only_what_it_names(tmp_path):
    cloud = Cloud()
    with contextlib.ExitStack() as stack:
        with previous_front_end(cloud):
            stack.enter_context(cloud)
        intruder = Intruder(cloud, tmp_path)
        intruder.create("shipper", "auditor")
        stop(cloud)
        cloud.front_end.start()
        user, log = differences(cloud)
        assert user == "service-1/user/shipper" and f"Choice: casemate-cloud cluster adopt --accept {user}" in text(cloud)

        assert "nothing was accepted" in accept(cloud, user, "service-1/user/eve", check=False).stderr
        intruder.create("eve")
        assert f"no difference {log}" in accept(cloud, log, check=False).stderr
        accept(cloud, user)
        eve, log = differences(cloud)
        assert eve == "service-1/user/eve"

        accept(cloud, eve, log)
        assert differences(cloud) == [] and finding(cloud, CHANGED) is None
        events = [it for it in cloud.events() if it["eventName"] == "AcceptDifference"]
        assert sorted(it["requestParameters"]["difference"] for it in events) == [log, eve, user]
        assert {it["userIdentity"]["type"] for it in events} == {"Operator"}

        # A thief can accept too, so a rotation does not rely on acceptances.
        assert sorted(left(rotate(cloud, check=False))) == [eve, user]


@pytest.mark.parametrize("fixture", sorted(WATCHED.glob("*.tar.xz")), ids=lambda path: path.name)
def test_the_watch_of_a_release_keeps_its_acceptances_and_its_place_in_the_log(fixture):
    with contextlib.closing(Cloud(network=NETWORK)) as cloud:
        written = unpack(fixture, cloud)
        cloud.front_end.start()

        eve, log = differences(cloud)
        assert [eve, log] == written["differences"] and eve == "service-1/user/eve"
        created = [it["target"] for it in exported(cloud) if it["operation"] == "create-user"]
        assert [sum(name in it for it in created) for name in ("shipper", "eve")] == [1, 1]


def test_a_recipient_is_known_by_its_key_whatever_its_name(tmp_path):
    nobody = "service-1/recipient/nobody"
    with Cloud() as cloud:
        # The thief acts just after a rotation, and takes the name that a rotation uses.
        rotate(cloud)
        intruder = Intruder(cloud, tmp_path)
        first = intruder.name_recipient("nobody")
        recipient, log = differences(cloud)
        assert recipient == nobody and first.hex() in finding(cloud, CHANGED)["cause"]
        accept(cloud, recipient, log)
        assert differences(cloud) == []

        second = intruder.name_recipient("nobody")
        recipient, log = differences(cloud)
        assert recipient == nobody and second in back_up(cloud, "before")[0].read_bytes()
        accept(cloud, log)

        assert left(rotate(cloud, "--ignore", nobody, check=False)) == [f"{nobody}/changed"]
        assert COMPLETE in rotate(cloud, "--resume").stdout
        assert second not in back_up(cloud, "after")[0].read_bytes()
        assert differences(cloud) == []

        # The rotation's own `nobody` needs no second removal, and a deliberate recipient can stay.
        assert COMPLETE in rotate(cloud).stdout and differences(cloud) == []
        own = Intruder(cloud, tmp_path).name_recipient("carol")
        accept(cloud, *differences(cloud))
        assert own.hex() in rotate(cloud, "--ignore", "service-1/recipient/carol").stdout
        assert own in back_up(cloud, "kept")[0].read_bytes() and differences(cloud) == []


def test_an_acceptance_does_not_cover_another_user_of_the_same_name(tmp_path):
    shipper = "service-1/user/shipper"
    with Cloud() as cloud:
        intruder = Intruder(cloud, tmp_path)
        (earlier,) = back_up(cloud, "earlier")

        def accept_shipper():
            user, log = differences(cloud)
            assert user == shipper
            accept(cloud, user, log)
            assert differences(cloud) == []

        intruder.create("shipper", "auditor")
        accept_shipper()

        intruder("user delete --username shipper --role auditor")
        intruder.create("shipper", "auditor")
        accept_shipper()

        intruder("user change-password --username shipper --role auditor --password", f"{PASSWORD}, too")
        accept_shipper()

        stop(cloud)
        cloud.command("installation", "stop-hsms")
        recover(cloud, "--backup", earlier, "--exact")
        cloud.front_end.start()
        intruder.create("shipper", "auditor")
        accept_shipper()

        intruder.create("shipper", "admin")
        assert differences(cloud)[0] == shipper and "(admin)" in finding(cloud, CHANGED)["cause"]
        assert left(rotate(cloud, "--ignore", shipper, check=False)) == [f"{shipper}/changed"]


def test_a_resume_without_a_rotation_says_that_nothing_was_replaced(tmp_path):
    with Cloud() as cloud:
        rotate(cloud)
        before = credentials_of(cloud)
        Intruder(cloud, tmp_path).set_quorum("user")
        assert "has a quorum" in rotate(cloud, check=False).stderr

        said = rotate(cloud, "--resume").stdout
        assert NO_ROTATION in said and not any(it in said for it in (COMPLETE, "Continuing", "Replacing", "recovery key")), said
        outcome = json.loads(rotate(cloud, "--resume", "--json").stdout)
        assert outcome.keys() == {"facts", "result", "needs", "message"} and outcome["result"] == "complete" and NO_ROTATION in outcome["message"]
        assert credentials_of(cloud) == before


def test_one_of_two_service_clusters_is_rolled_back_while_the_other_is_stopped():
    with directory_store() as backup, Cloud(backup=backup, hsms={"service_clusters": 2}) as cloud:
        kms = cloud.create_account().kms
        wait_for(lambda: status(cloud)["state"]["service_clusters"].get("service-2", {}).get("watch") or time.sleep(0.5))
        blobs = [encrypt(kms, create(kms)) for _ in range(4)]
        old = back_up(cloud, "before-the-rotation")
        rotate(cloud)
        new = back_up(cloud, "after-the-rotation")

        keys = ["--recovery-key", cloud.directory / "recovery-2.key"]
        for file in (*new, old[1]):
            wait_until_shipped(cloud)
            stop(cloud)
            cloud.command("installation", "stop-hsms")
            done = recover(cloud, "--backup", file, "--exact", *keys)
            assert ("Replacing its secrets" in done.stdout) == (file in old), done.stdout
            restore(cloud, "merge", *keys)
            cloud.front_end.start()
            for blob in blobs:
                assert_decrypts(kms, blob)


@pytest.mark.parametrize("replaced", ["credentials", "secrets-key"])
def test_a_rollback_to_before_the_secrets_key_is_reported_and_the_merge_brings_the_key_back(replaced):
    with directory_store() as backup, Cloud(backup=backup) as cloud:
        kms = cloud.create_account().kms
        blob = encrypt(kms, create(kms))
        (earlier,) = back_up(cloud, "earlier")
        if replaced == "credentials":
            rotate(cloud)
        else:
            cloud.command("rotate", replaced)
        keys = [word for file in cloud.directory.glob("recovery-2.key") for word in ("--recovery-key", file)]

        wait_until_shipped(cloud)
        stop(cloud)
        cloud.command("installation", "stop-hsms")
        done = recover(cloud, "--backup", earlier, "--exact", *keys, check=False)
        assert done.returncode == 1 and "the secrets key is missing" in done.stdout, done

        assert "the secrets key is missing" not in restore(cloud, "merge", *keys).stdout
        cloud.front_end.start()
        assert_decrypts(kms, blob)
        assert COMPLETE in rotate(cloud).stdout
        assert_decrypts(kms, blob)


def test_keys_and_idleness_store_nothing_and_the_log_stays_unexported(tmp_path):
    with Cloud() as cloud:
        kms = cloud.create_account().kms
        assert differences(cloud) == []
        bookmarks, entries = query(cloud, "SELECT * FROM service_log_bookmarks"), exported(cloud)
        assert sorted(it["target"] for it in entries if it["operation"] == "create-user") == ["crypto-user:control-plane", "crypto-user:kms"]

        create(kms)
        stop(cloud)
        cloud.front_end.start()
        assert differences(cloud) == []
        assert (query(cloud, "SELECT * FROM service_log_bookmarks"), exported(cloud)) == (bookmarks, entries)

        report = Intruder(cloud, tmp_path)("cluster status").stdout
        # Only the entries of that key and of the control plane's two keys have no event.
        assert int(re.search(r"audit unexported +management (\d+)", report)[1]) == len(entries) + 3


def test_a_quorum_stops_a_rotation_before_its_first_change_and_its_approvers_can_lift_it(tmp_path):
    with Cloud() as cloud:
        intruder, before = Intruder(cloud, tmp_path), credentials_of(cloud)
        intruder.set_quorum("cluster")
        for options in ([], ["--catch-up"]):
            refusal = rotate(cloud, *options, check=False).stderr
            assert "has a quorum (cluster = 2)" in refusal and "cluster recover" in refusal and "--resume" not in refusal
        assert credentials_of(cloud) == before and not list(cloud.directory.glob("recovery-*"))

        lower = "quorum token-sign set-quorum-value --service cluster --value 1"
        intruder(f"{lower} --request-approval lower.json", check=False)
        for name in ("admin", "eve"):
            intruder(f"quorum token-sign sign --token lower.json --username {name} --key {name}.key")
        intruder(f"{lower} --approval lower.json")
        assert COMPLETE in rotate(cloud, "--ignore", "service-1/user/eve", "--ignore", "service-1/user/admin/quorum-key").stdout


def test_the_way_on_from_a_thiefs_quorum_keeps_the_newer_keys_and_the_export_continues(tmp_path):
    with directory_store() as backup, Cloud(backup=backup) as cloud:
        kms = cloud.create_account().kms
        (earlier,) = back_up(cloud, "earlier")
        blob = encrypt(kms, create(kms))
        Intruder(cloud, tmp_path).set_quorum("user")
        wait_for_cause(cloud, "service-1/quorum/user=2")
        wait_until_shipped(cloud)

        stop(cloud)
        cloud.command("installation", "stop-hsms")
        recover(cloud, "--backup", earlier, "--exact", check=False)
        restore(cloud, "merge")
        cloud.front_end.start()
        assert_decrypts(kms, blob)

        # The stored position is now ahead of the log. What the thief did stays reported until it is accepted.
        (log,) = differences(cloud)
        accept(cloud, log)
        assert COMPLETE in rotate(cloud).stdout
        assert differences(cloud) == []
        operations = [(it["operation"], it["target"]) for it in exported(cloud)]
        assert operations.count(("create-user", "crypto-user:kms")) == operations.count(("change-password", "crypto-user:kms")) == 1
        assert not service_events(cloud, "ServiceClusterLogGap")


def test_no_repair_merge_rotation_or_restore_raises_a_finding():
    with directory_store() as backup, Cloud(backup=backup, hsms={"service_hsms": 3}) as cloud:

        def wait_quietly(condition):
            def poll():
                assert finding(cloud, CHANGED) is None, text(cloud)
                return condition() or time.sleep(0.3)

            wait_for(poll, lambda: text(cloud), timeout=300)

        def is_whole():
            return "3 of 3 HSMs healthy" in text(cloud)

        kms = cloud.create_account().kms
        wait_for_text(cloud, "3 of 3 HSMs healthy")
        dump, victim = dump_database(cloud), instances(cloud, "service-1")[0]
        blob = encrypt(kms, create(kms))
        lose(victim)
        wait_quietly(lambda: not victim.exists() and is_whole())
        assert differences(cloud) == []

        # The dump lacks the new member.
        wait_until_shipped(cloud)
        restore_database(cloud, dump)
        assert finding(cloud, CHANGED) is None
        cloud.front_end.start()
        wait_quietly(is_whole)
        restore(cloud, "merge")
        assert differences(cloud) == []

        command = [BIN / "casemate-cloud", "rotate", "credentials", "--config", cloud.front_end.config]
        with subprocess.Popen(command, cwd=cloud.directory) as rotation:
            wait_quietly(lambda: rotation.poll() is not None)
        assert rotation.returncode == 0 and differences(cloud) == []

        wait_until_shipped(cloud)
        kill_everything(cloud)
        delete_state(cloud)
        restore(cloud, key=cloud.directory / "recovery-2.key")
        cloud.front_end.start()
        wait_quietly(is_whole)
        assert differences(cloud) == []
        assert_decrypts(kms, blob)

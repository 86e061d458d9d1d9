"""What an operator does has their name, is found by one command, and stays in `status` if it puts keys at risk."""

import contextlib
import gzip
import hashlib
import json
import os
import re
import shlex
import subprocess
import tempfile
import time
from pathlib import Path

import pytest
from backup_store import directory_store, wait_until_shipped
from botocore.exceptions import ClientError
from event_history import request_id
from installation import Cloud
from kms_keys import assert_decrypts, create, encrypt
from own_host import OwnHost
from processes import BIN, ROOT, run, wait_for
from remedies import CLEAN, production, status, text, wait_for_text
from test_exposures import PASSPHRASE, init, seal
from test_leaks import credentials_of
from test_service_watch import CHANGED, PASSWORD, Intruder, accept, differences, finding, wait_for_cause

needs_root = pytest.mark.skipif(os.geteuid() != 0, reason="only root can export the credentials")
ANA = {"SUDO_USER": "ana", "SSH_CONNECTION": "192.0.2.7 50000 192.0.2.1 22"}
EXPORTED = "credentials_exported"


def search(cloud, *options):
    return [json.loads(it) for it in cloud.command("check", "events", "--json", *options).stdout.splitlines()]


def wait_for_events(cloud, count, *options):
    return wait_for(lambda: len(found := search(cloud, *options)) >= count and found or time.sleep(0.3), lambda: search(cloud, *options))


def logged(cloud, name):
    return [it for it in cloud.events() if it["eventName"] == name]


def admin(cloud, words, *arguments, **options):
    return cloud.command("cluster", "admin", "service-1", "--", *words.split(), *arguments, env=ANA, **options)


def failure(call, **request):
    with pytest.raises(ClientError) as raised:
        call(**request)
    return request_id(raised.value.response)


@contextlib.contextmanager
def without_event_log(cloud):
    """The front end must be stopped, because a file takes the place of its directory."""
    directory = cloud.directory / "events"
    aside = directory.rename(cloud.directory / "events-aside")
    directory.touch()
    yield
    directory.unlink()
    aside.rename(directory)


def test_one_command_administers_a_service_cluster_and_records_who_ran_what(sqlite_cloud):
    cloud = sqlite_cloud
    listed = admin(cloud, "user list")
    refused = admin(cloud, "user change-password --username nobody --role auditor --password", PASSWORD, check=False)
    assert "control-plane" in listed.stdout and refused.returncode == 1
    assert "only service-1" in cloud.command("cluster", "admin", "service-9", "--", "user", "list", check=False).stderr

    events = [it for it in logged(cloud, "ClusterAdmin") if it["userIdentity"]["userName"] == "ana"]
    commands = {(*it["requestParameters"]["arguments"]["casemate"][:4], it.get("errorCode")) for it in events}
    assert {("user", "list", None), ("user", "change-password", "--username", "nobody", "Failed")} <= commands

    shown = listed.stdout + listed.stderr + refused.stdout + refused.stderr + json.dumps(events)
    assert PASSWORD not in shown and credentials_of(cloud)["service_admin_password"] not in shown


@needs_root
def test_roots_login_is_named_with_its_ssh_source_which_no_tenant_sees(sqlite_cloud):
    # As `sudo` does, the last process has neither the variable nor a parent that has ended.
    login = 'echo 0 >/proc/self/loginuid; env -u SSH_CONNECTION "$@"; exit $?'
    create_account = [BIN / "casemate-cloud", "account", "create", "--config", sqlite_cloud.front_end.config]
    done = run("sh", "-c", login, "sh", *create_account, env={"SSH_CONNECTION": "192.0.2.8 50001 192.0.2.1 22"})

    started, ended = (it for it in logged(sqlite_cloud, "AccountCreate") if it["sourceIPAddress"] == "192.0.2.8")
    assert started["userIdentity"]["userName"] == ended["userIdentity"]["userName"] == "root"
    assert started["requestParameters"]["sshClient"] == "192.0.2.8:50001"

    (tenants,) = wait_for_events(sqlite_cloud, 1, "--account-id", json.loads(done.stdout)["Account"], "--operator")
    assert tenants["sourceIPAddress"] is None and "userName" not in tenants["userIdentity"]


@pytest.mark.slow
def test_one_command_finds_a_call_by_its_request_and_a_colleagues_acts_by_their_name(sqlite_cloud):
    cloud, account = sqlite_cloud, sqlite_cloud.create_account()
    missing = failure(account.client("kms", region="eu-west-1").describe_key, KeyId="alias/missing")
    stranger = account.using({"AccessKeyId": "AKIA" + "A" * 16, "SecretAccessKey": "a" * 40})
    unknown, succeeded = failure(stranger.kms.list_keys), request_id(account.kms.list_keys())
    cloud.command("account", "reset-root", "--account-id", account.id, env={"SUDO_USER": "ben"})

    for request, code in (missing, "NotFoundException"), (unknown, "UnrecognizedClientException"), (succeeded, None):
        (event,) = wait_for_events(cloud, 1, "--request-id", request)
        assert (event["requestID"], event.get("errorCode")) == (request, code)
    (row,) = cloud.command("check", "events", "--account-id", account.id, "--failed").stdout.splitlines()
    assert row.split()[1:3] == ["DescribeKey", "NotFoundException"] and row.split()[5:] == [account.id, missing]

    acts = wait_for_events(cloud, 3, "--operator", "ben")
    assert sorted(it["eventName"] for it in acts) == ["AccountResetRoot", "AccountResetRoot", "ResetRoot"]
    command = next(it for it in acts if it["eventName"] == "AccountResetRoot")
    assert len(search(cloud, "--request-id", command["requestID"])) == 2

    newest, oldest = acts[0]["eventTime"], acts[-1]["eventTime"]
    assert search(cloud, "--operator", "ben", "--since", oldest, "--until", newest) == acts
    assert search(cloud, "--operator", "ben", "--until", "2020-01-01") == search(cloud, "--operator", "ben", "--since", "2999-01-01") == []


@pytest.mark.slow
def test_a_foreign_admin_leaves_no_key_safe_until_it_is_undone_and_accepted(tmp_path):
    with production() as cloud:
        intruder = Intruder(cloud, tmp_path)
        intruder.create("eve")
        intruder("cluster set-join-policy approved", *intruder.signed)
        wait_for_cause(cloud, "service-1/join-policy/approved")
        reported = cloud.command("status", check=False)
        assert reported.returncode == 1 and "Keys safe: no" in reported.stdout and "CRITICAL: service-1 has changes" in reported.stdout

        undoing = re.findall(r"`(casemate-cloud cluster admin .*?)`", reported.stdout)
        assert len(undoing) == 2
        for line in undoing:
            run(BIN / "casemate-cloud", *shlex.split(line)[1:])
        (log,) = differences(cloud)
        assert status(cloud)["claims"]["safe"]["answer"] == "no" and finding(cloud, CHANGED)

        accept(cloud, log)
        wait_for_text(cloud, CLEAN)


@pytest.mark.slow
@needs_root
def test_an_export_is_a_finding_until_an_event_records_its_acceptance():
    def seal_command(*options):
        return cloud.command("installation", "seal", *options, env=ANA, umask=0o077).stdout

    def risks():
        return [it.split()[0] for it in cloud.command("installation", "accept-risk").stdout.splitlines()]

    with Cloud(front_ends=2) as cloud:
        exported = seal_command("--export", "--accept")
        assert json.loads(seal_command("--digest")) == {"sha256": hashlib.sha256(exported.encode()).hexdigest(), "fips_mode": cloud.fips}
        assert risks() == [] and [it["userIdentity"]["userName"] for it in logged(cloud, "AcceptRisk")] == ["ana"]

        assert seal_command("--export") == exported
        (name,) = risks()
        wait_for_cause(cloud, f"{name}: by ana from 192.0.2.7 at ", EXPORTED)
        assert f"installation accept-risk {name}" in text(cloud)
        assert (cloud.directory / "risks" / name).stat().st_mode & (cloud.directory / "risks").stat().st_mode & 0o004

        # Without its event, nothing is accepted and no login is lent.
        for front_end in cloud.front_ends:
            front_end.kill()
        with without_event_log(cloud):
            assert seal_command("--export", "--accept") == exported
            assert "nothing was accepted" in cloud.command("installation", "accept-risk", name, check=False).stderr
            assert "nothing was run" in admin(cloud, "user list", check=False).stderr
        assert len(risks()) == 2 and finding(cloud, EXPORTED)

        for front_end in cloud.front_ends:
            front_end.start()
        cloud.command("installation", "accept-risk", *risks())
        wait_for(lambda: finding(cloud, EXPORTED) is None or time.sleep(0.5))
        assert name in [it["requestParameters"]["risk"] for it in logged(cloud, "AcceptRisk")]


@pytest.mark.slow
def test_by_default_a_cryptographic_call_leaves_the_host_within_a_minute():
    with directory_store() as trail, Cloud(trail=trail) as cloud:
        kms = cloud.create_account().kms
        request = request_id(kms.encrypt(KeyId=create(kms), Plaintext=b"a")).encode()

        files = Path(trail["url"].removeprefix("file://"))
        wait_for(lambda: any(request in gzip.decompress(it.read_bytes()) for it in files.rglob("*.json.gz")) or time.sleep(1), timeout=90)
        assert status(cloud)["state"]["events"]["segment_seconds"] < 60


@pytest.mark.slow
@needs_root
def test_an_operators_friendly_departure_stops_no_tenant():
    section = (ROOT / "docs/operate/offboarding.md").read_text().split("### A friendly departure")[1].split("###")[0]
    review, reseal, rotate = (it.split() for it in re.findall(r"`sudo casemate-cloud (.*?)`", section))

    with tempfile.TemporaryDirectory(dir="/dev/shm") as memory, directory_store() as store, contextlib.closing(OwnHost(backup=store, hsms={"service_hsms": 3})) as host:
        seal(host)
        init(host, f"{memory}/recovery.key")
        wait_for_text(host, "3 of 3 HSMs healthy")
        created = json.loads(host.command("account", "create", env=ANA).stdout)
        kms = host.create_account().kms
        blob = encrypt(kms, create(kms))
        wait_until_shipped(host)

        wait_for(lambda: created["Account"] in host.command(*review[:-1], "ana").stdout or time.sleep(0.5))
        host.command(*reseal[:-1], f"{reseal[-1]}-file", "/dev/stdin", input=f"not {PASSPHRASE}")
        command = [*host.front_end.wrapper, BIN / "casemate-cloud", *rotate[:-1], f"{memory}/recovery-2.key", "--config", host.front_end.config]
        with subprocess.Popen(command) as rotation:
            while rotation.poll() is None:
                assert_decrypts(kms, blob)
                time.sleep(0.1)

        assert rotation.returncode == 0
        assert_decrypts(kms, blob)
        assert "control-plane" in admin(host, "user list").stdout

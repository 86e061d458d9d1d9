"""The pool key: no route yields a key under it, and each does without it. Operations keep working."""

import contextlib
import json
import os
import re
import shutil
import subprocess
import tempfile
import tomllib
from pathlib import Path

import pytest
from backup_store import directory_store, drill, restore, source_options, wait_until_shipped
from daemons import generate_key, has_key
from disasters import dump_database, restore_database, stop
from installation import Cloud
from kms_keys import assert_decrypts, create, encrypt
from pool import Host, Pool, new_pool_key
from pool_thief import Thief, as_service, installation, opens, public_key_in
from previous_release import previous_front_end, previous_programs
from processes import BIN, loopback_network, run, wait_for
from provider_port import MEMBER, Authority, Port
from records import editor
from remedies import status, text
from test_leaks import COMPLETE, Load, credentials_of, derive, left, opens_disk, rotate, service_cli

pytestmark = pytest.mark.slow
needs_root = pytest.mark.skipif(os.geteuid() != 0, reason="only root can change its user")
FINDINGS = {"pool_key_unset", "host_pool_key", "host_names_retired_key", "recipient_stuck"}


@pytest.fixture(params=[True, False], ids=["pool key", "control"])
def thief(request, tmp_path):
    with installation(request.param) as cloud, Thief(cloud, tmp_path) as thief:
        yield thief


def assert_only_the_control_yields(thief, routes):
    assert routes == dict.fromkeys(routes, not thief.cloud.pool_key)


def wait_for_findings(cloud, *wanted):
    wait_for(lambda: {it["id"] for it in status(cloud)["findings"]} & FINDINGS == set(wanted), lambda: text(cloud))


def restart(cloud, host):
    state = "running" if host.has_keys() else None
    host.kill()
    cloud.configure(host)
    host.start()
    wait_for(lambda: (line := cloud.report()[host.address])["version"] and state in (None, line["state"]), cloud.report)


def finish_rotation(cloud, key):
    """Does what the operator does once `rotate credentials` has made the key."""
    if cloud.pool_key:
        cloud.name_recovery_key(key)
    for address in left(rotate(cloud, "--resume", check=False)):
        restart(cloud, cloud.host(address))
    assert COMPLETE in rotate(cloud, "--resume").stdout


@needs_root
def test_the_routes_through_the_hsms(thief):
    service, tenant = thief.service, thief.tenant
    routes = {
        "admit an HSM to the service cluster": thief.admit_own_hsm(service),
        "admit an HSM to a managed cluster": thief.admit_own_hsm(tenant),
        "change the join policy": thief.change_join_policy(service),
        "rewrap a managed cluster's backup": thief.rewrap_for_own_hsm(service),
    }
    # The reconciler would undo the next changes before the thief takes a backup.
    thief.cloud.front_end.kill()
    routes |= {
        "rotate the service cluster's recipient": thief.rotate_recipient(service),
        "rotate a managed cluster's recipient": thief.rotate_recipient(tenant),
        "name a recipient": thief.name_recipient(service),
        "supply the escrow key": thief.supply_escrow_key(),
    }
    assert_only_the_control_yields(thief, routes)


@needs_root
def test_the_routes_through_a_drill(thief):
    cloud, hold = thief.cloud, thief.cloud.programs / "hold"
    hold.touch()
    with loopback_network() as network, tempfile.TemporaryDirectory() as parent:
        os.chmod(parent, 0o1777)
        options = [*source_options(cloud, None), "--scratch", parent, "--network", f"127.{network}.128.0/17", "--config", cloud.front_end.config]
        with subprocess.Popen([BIN / "casemate-cloud", "backup", "drill", *options], stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True) as command:
            try:
                (held,) = wait_for(lambda: command.poll() is None and list(Path(parent).glob("*/instances/hsm-*/pid")) or command.poll() is not None and pytest.fail(command.stdout.read()))
                (daemon,) = Path(parent).glob("*/instances/service-1-*")
                scratch = Port(thief.authority, tomllib.loads((daemon / "hsmd.toml").read_text())["provider"]["listen"].split(":")[0])
                scratch.reach(MEMBER)

                is_readable = as_service("cp", daemon / "data/module.sealed", parent).returncode == 0
                routes = {
                    "read its disk": is_readable and opens_disk(daemon, derive(thief.credentials, f"passphrase/{daemon.name}"), thief.directory),
                    # Reading this file needs the right to trace, and the held daemon has not hardened itself yet.
                    "trace an HSM at its start": as_service("cat", f"/proc/{wait_for(held.read_text)}/environ").returncode == 0,
                    "replace an HSM's settings": as_service("touch", "-c", daemon / "hsmd.toml").returncode == 0,
                    "admit an HSM": thief.admit_own_hsm(scratch),
                    "rewrap a backup": thief.rewrap_for_own_hsm(scratch),
                    "rotate the recipient": thief.rotate_recipient(scratch),
                    "name a recipient": thief.name_recipient(scratch),
                }
                # These two are closed without a pool key too.
                assert as_service("cat", f"/proc/{command.pid}/environ").returncode != 0
                assert as_service("cat", cloud.recovery_key).returncode != 0
                # With this capability, the command would follow the thief's symbolic links to root's files.
                capabilities = re.search(r"CapEff:\t(\w+)", Path(f"/proc/{command.pid}/status").read_text())[1]
                assert not cloud.pool_key or int(capabilities, 16) == 0
            finally:
                hold.unlink()
                output = command.communicate(timeout=300)[0]

        assert_only_the_control_yields(thief, routes)
        assert command.returncode == 0 and not list(Path(parent).glob("casemate-drill*")), output

    if cloud.pool_key:
        assert "not safe under" in drill(cloud, "--scratch", cloud.directory, check=False).stderr
        # The thief must not turn the guards off by making the configuration invalid.
        as_service("touch", cloud.directory / "staging-copy")
        refused = drill(cloud, check=False)
        (cloud.directory / "staging-copy").unlink()
        assert "staging copy" in refused.stderr and "Working in" not in refused.stdout


@needs_root
def test_the_route_through_a_forced_recovery(thief):
    cloud = thief.cloud
    stop(cloud)
    impostor = thief.pose_as_empty_host()
    done = cloud.command("cluster", "recover", "--recovery-key", cloud.recovery_key, check=False)
    assert_only_the_control_yields(thief, {"pose as the empty host": impostor.has_keys()})
    assert not cloud.pool_key or f"{impostor.address} lacks the pool key" in done.stderr, done.stderr


@needs_root
def test_the_route_through_the_next_rotation(thief):
    cloud, file = thief.cloud, thief.cloud.directory / "credentials.json"
    key = cloud.directory / "recovery-2.key"
    command = [BIN / "casemate-cloud", "rotate", "credentials", "--config", cloud.front_end.config]
    with subprocess.Popen(command, cwd=cloud.directory, stdout=subprocess.PIPE, text=True) as process:
        assert any("Added new" in line for line in process.stdout)
        process.kill()

    # The thief puts their own key in the new one's place, while the operator names the genuine one.
    cloud.front_end.kill()
    credentials = json.loads(file.read_text())
    genuine = credentials["recovery_key"]
    file.write_text(json.dumps(credentials | {"recovery_key": thief.key.hex(), "retired_recovery_keys": [*credentials["retired_recovery_keys"], genuine]}))
    cloud.front_end.start()
    if cloud.pool_key:
        cloud.name_recovery_key(key)
        wait_for(lambda: "recipient_stuck" in [it["id"] for it in status(cloud)["findings"]], lambda: text(cloud))
        assert left(rotate(cloud, "--resume", check=False)) == [it.address for it in cloud.hosts]
    else:
        wait_for(lambda: thief.service.health()[11] == thief.key)
    assert_only_the_control_yields(thief, {"replace the next recovery key": thief.opens_next_backup(thief.service)})

    if cloud.pool_key:
        cloud.front_end.kill()
        file.write_text(json.dumps(credentials))
        cloud.front_end.start()
        finish_rotation(cloud, key)
        wait_for_findings(cloud)


@needs_root
def test_a_merge_isolates_its_hsms_and_brings_a_key_back():
    with installation(has_pool_key=True) as cloud:
        kms = cloud.create_account().kms
        dump = dump_database(cloud)
        (host,) = (it for it in cloud.hosts if (cloud.report()[it.address]["daemon"] or "").startswith("service-1"))
        host.kill()
        disk = shutil.copytree(host.directory / "data", host.directory / "earlier")
        host.start()
        cloud.wait_for_state(host, "running")
        wait_for(cloud.front_end.is_healthy)
        blob = encrypt(kms, create(kms))
        wait_until_shipped(cloud)

        restore_database(cloud, dump)
        run("chown", "--reference", cloud.directory, *cloud.directory.glob("metadata.sqlite*"))
        host.kill()
        host.wipe()
        disk.rename(host.directory / "data")
        host.start()
        cloud.front_end.start()

        # The daemon's stand-in notes how each scratch HSM is started.
        program, starts = cloud.programs / "casemate-hsmd", cloud.directory / "starts"
        program.write_text(program.read_text().replace("exec ", f'echo "$(id -g) $*" >>{starts}\nexec '))
        assert "recovered" in restore(cloud, "merge").stdout
        wait_for(lambda: cloud.front_end.is_healthy() and kms.list_keys()["Keys"])
        assert_decrypts(kms, blob)
        assert starts.read_text().startswith(f"65530 --pool-key {cloud.directory}.merge-")
        assert not list(cloud.directory.parent.glob(f"{cloud.directory.name}.merge-*"))


def test_the_credentials_add_no_setting_to_a_hosts_configuration():
    with contextlib.closing(Pool([Host("a")])) as cloud:
        cloud.init("--recovery-key", cloud.recovery_key)
        credentials = credentials_of(cloud)
        credentials["authorities"][-1]["certificate"] += "'''\nadded = '''\n"
        (cloud.directory / "credentials.json").write_text(json.dumps(credentials))
        config = tomllib.loads(cloud.command("pool", "host-config", cloud.hosts[0].address).stdout)
        assert sorted(config["provider"]) == ["ca", "certificate", "key", "listen"]


def test_kms_cannot_change_or_copy_its_material():
    with Cloud() as cloud:
        kms = cloud.create_account().kms
        for key in create(kms), create(kms, KeySpec="ECC_NIST_P256", KeyUsage="SIGN_VERIFY"):
            attributes = [f"attr.label={key}", "attr.modifiable=false", "attr.copyable=false"]
            listed = service_cli(cloud, credentials_of(cloud), "kms", "key", "list", "--json", "--filter", *attributes).stdout
            assert len(json.loads(listed)["data"]["matched_keys"]) == 1


def test_a_forged_record_does_not_make_the_service_cluster_a_tenants():
    with Pool([Host("a"), Host("b")]) as cloud:
        account = cloud.create_account()
        blob, cluster = encrypt(account.kms, create(account.kms)), account.create_cluster()
        stop(cloud)
        with editor(cloud.directory) as database:
            (body,) = database.execute("SELECT body FROM deployments WHERE id = 'service-1'").fetchone()
            database.execute("REPLACE INTO deployments (id, scope, body) VALUES (?, '', ?)", (cluster.id, body.replace('"id":"service-1"', f'"id":"{cluster.id}"')))
        cloud.front_end.start()
        wait_for(lambda: "names an HSM of a service cluster" in cloud.front_end.log.read_text(), cloud.front_end.log.read_text)
        assert_decrypts(account.kms, blob)


def test_a_backup_from_before_both_rotations_is_restored_under_a_new_pool_key(tmp_path):
    with directory_store() as store, Pool([Host(zone) for zone in "abc"], backup=store) as cloud:
        account = cloud.create_account()
        blob, cluster = encrypt(account.kms, create(account.kms)), account.create_cluster().bring_up("b")
        generate_key(cluster, "kept")
        wait_until_shipped(cloud, cluster)
        generation = max(int(it.name) for it in Path(store["url"].removeprefix("file://"), "backups").iterdir())

        second, third = (cloud.directory / f"recovery-{number}.key" for number in (2, 3))
        assert left(rotate(cloud, check=False)) == [it.address for it in cloud.hosts]
        finish_rotation(cloud, second)
        cloud.command("rotate", "recovery-key", "--new-key", third)
        stop(cloud)
        cloud.front_end.start()
        wait_for_findings(cloud, "recipient_stuck", "host_names_retired_key")
        cloud.name_recovery_key(third)
        wait_for_findings(cloud)
        wait_until_shipped(cloud, cluster)

        # Everything is lost, and the new hosts get a new pool key.
        cloud.front_end.kill()
        cloud.pool_key, fingerprint = new_pool_key()
        for host in cloud.hosts:
            host.kill()
            host.wipe()
            cloud.configure(host)
            host.start()
        shutil.rmtree(cloud.directory / "backups")
        for file in [cloud.directory / "credentials.json", *cloud.directory.glob("metadata.sqlite*")]:
            file.unlink()

        options = ["--generation", generation, "--recovery-key", second, "--recovery-key", third]
        assert "`pool.key_sha256`" in restore(cloud, "all", *options, check=False).stderr
        cloud.settings["pool"]["key_sha256"] = fingerprint
        assert "before a rotation" in restore(cloud, "all", *options).stdout
        cloud.front_end.start()
        assert_decrypts(account.kms, blob)
        cluster.wait("ACTIVE", 1)
        cluster.configure()
        assert has_key(cluster, "kept")

        authority = Authority(credentials_of(cloud), tmp_path)
        ports = {it["daemon"]: Port(authority, address, it["daemon"]) for address, it in cloud.report().items() if it["daemon"]}
        service, tenant = (next(port for name, port in ports.items() if name.startswith(prefix)) for prefix in ("service-1", "hsm-"))
        assert service.health()[11] == public_key_in(third.with_suffix(".pub")) and service.health()[10] > 0
        assert [opens(service.back_up(), it, service, cloud.directory / "service-root.crt", tmp_path) for it in (cloud.recovery_key, second, third)] == [False, False, True]
        wait_for(lambda: tenant.health()[11] == service.health()[9], lambda: text(cloud))
        wait_for_findings(cloud)

        # A drill opens the next backup of every cluster, with the newest key alone.
        generate_key(cluster, "later")
        wait_until_shipped(cloud, cluster)
        done = drill(cloud, key=third, check=False)
        assert all(f"{it} is restored" in done.stdout for it in ("service-1", cluster.id)), done.stdout + done.stderr


def test_a_pool_of_the_previous_release_gets_a_key_and_then_another_while_it_serves():
    hosts = [Host(zone) for zone in "abcab"]
    for host in hosts:
        host.program = previous_programs() / "casemate-hsmd"
    cloud = Pool(hosts, pool_key=False, hsms={"service_hsms": 3, "grace_seconds": 15})
    with previous_front_end(cloud):
        cloud.__enter__()

    def is_healthy():
        return "3 of 3 HSMs healthy" in text(cloud)

    def restart_each(*order):
        for host in order:
            host.program = Host.program
            restart(cloud, host)
            wait_for(is_healthy, lambda: text(cloud))

    def reload(host):
        process = host.supervisor.process
        host.reload_pool_key("no key\n")
        wait_for(lambda: "the pool key is unchanged" in (host.directory / "log").read_text())
        assert cloud.report()[host.address]["pool_key"]

        host.reload_pool_key(cloud.pool_key)
        wait_for(lambda: cloud.report()[host.address]["pool_key"] == fingerprint, cloud.report)
        assert process.poll() is None

    def configure(fingerprint):
        cloud.settings["pool"]["key_sha256"] = fingerprint
        stop(cloud)
        cloud.front_end.start()

    def lose(member):
        member.kill()
        member.wipe()
        member.start()
        wait_for(lambda: not is_healthy())
        wait_for(is_healthy, lambda: text(cloud))

    def split():
        return [it for it in hosts if it.has_keys()], [it for it in hosts if not it.has_keys()]

    with contextlib.closing(cloud):
        account = cloud.create_account()
        blob = encrypt(account.kms, create(account.kms))
        stop(cloud)
        cloud.front_end.start()
        wait_for(is_healthy, lambda: text(cloud))

        with Load(account, [blob]) as load:
            restart_each(*hosts)
            wait_for_findings(cloud, "pool_key_unset")
            cloud.pool_key, fingerprint = new_pool_key()
            members, spares = split()
            restart_each(*spares, *members[:2])
        assert load.calls and not load.failures

        configure(fingerprint)
        wait_for_findings(cloud, "host_pool_key")
        assert cloud.report()[members[2].address]["pool_key_fault"] == "missing"
        restart_each(members[2])
        wait_for_findings(cloud)
        assert "enforced by 5 of 5 hosts" in text(cloud)

        # A member is replaced while only one of the others still has the spares' key.
        cloud.pool_key, fingerprint = new_pool_key()
        reload(members[0])
        lose(members[1])
        for host in [*members[1:], *spares]:
            reload(host)
        members, spares = split()
        wait_for(lambda: {cloud.report()[it.address]["state"] for it in spares} == {"unusable"}, cloud.report)
        configure(fingerprint)
        wait_for_findings(cloud)
        lose(members[0])
        assert_decrypts(account.kms, blob)

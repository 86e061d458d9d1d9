"""The operator's command line: its help, listings and progress, and root on an installed host."""

import contextlib
import json
import os
import re
import shutil
import subprocess
import tempfile
from pathlib import Path
from types import SimpleNamespace

import pytest
from backup_store import directory_store, kill_everything, store_directory, wait_until_shipped
from daemons import instance, running
from disasters import stop
from installation import Cloud, toml
from kms_keys import assert_decrypts, create, encrypt
from processes import BIN, loopback_network, run, wait_for
from remedies import finding, paste, wait_for_finding
from snapshots import empty

SERVICE_USER = 64_123


def on_terminal(cloud, *arguments):
    """The standard output, and what a terminal on standard error has received."""
    screen, terminal = os.openpty()
    command = [BIN / "casemate-cloud", *arguments, "--config", cloud.front_end.config]
    with subprocess.Popen(command, stdout=subprocess.PIPE, stderr=terminal, text=True, env=os.environ | {"TERM": "xterm"}) as process:
        os.close(terminal)
        shown = b""
        # Reading fails once the command has closed the terminal.
        with contextlib.suppress(OSError):
            while part := os.read(screen, 4096):
                shown += part
        os.close(screen)
        output = process.communicate()[0]
    # A warning would be a whole line.
    assert process.returncode == 0 and shown.endswith(b"\r\x1b[K") and b"\n" not in shown, output + shown.decode()
    return output, shown.decode()


@pytest.mark.parametrize(("line", "tip"), [("init", "use 'installation init'"), ("restore --merge", "use 'merge'")])
def test_a_command_in_the_wrong_place_is_refused_with_the_right_one(line, tip):
    refused = run(BIN / "casemate-cloud", *line.split(), check=False)
    assert refused.returncode == 2 and tip in refused.stderr, refused.stderr


@pytest.mark.parametrize(("group", "usual", "rare"), [("backup", ["drill", "export", "move"], "claim"), ("restore", ["all", "merge", "key"], "copy")])
def test_the_help_sets_rare_commands_apart(group, usual, rare):
    def listed(option):
        sections = run(BIN / "casemate-cloud", group, option).stdout.split("\n\n")
        return {it.partition(":")[0]: re.findall(r"^  (\w\S*)", it, re.MULTILINE) for it in sections}

    short, long = listed("-h"), listed("--help")
    assert short["Commands"] == long["Commands"] == [*usual, "help"]
    assert rare in long["Rarely needed"] and "Rarely needed" not in short


def test_status_beside_a_local_cloud_names_its_env_file(tmp_path):
    def action():
        done = run("env", "-u", "CASEMATE_CLOUD_CONFIG", BIN / "casemate-cloud", "status", cwd=tmp_path, check=False)
        assert done.returncode == 2
        return re.search("Action: (.*)", done.stdout)[1]

    assert "--config" in action() and "/env" not in action()
    (tmp_path / ".casemate-cloud").mkdir()
    (tmp_path / ".casemate-cloud/env").touch()
    assert "`. .casemate-cloud/env`" in action()


@pytest.mark.parametrize("backup", [{}, {"backup": {"url": "file:///srv/backup"}}], ids=["without a store", "with a store"])
def test_serve_before_init_names_init(tmp_path, backup):
    (config := tmp_path / "cloud.toml").write_text(toml({"listen": "127.0.0.1:0", "hsms": {"directory": "state", "network": "127.0.128.0/17"}} | backup))
    done = run(BIN / "casemate-cloud", "serve", "--config", config, check=False)
    assert done.returncode == 2 and "there is no installation" in done.stderr and "casemate-cloud installation init" in done.stderr


def test_a_named_command_has_its_quoted_configuration(sqlite_cloud, tmp_path):
    (config := tmp_path / "it's a cloud.toml").write_text(toml({"listen": "127.0.0.1:0", "hsms": {"directory": "state", "network": "127.0.128.0/17"}}))
    refusal = run(BIN / "casemate-cloud", "account", "list", "--config", config, check=False, env={"CASEMATE_CLOUD_CONFIG": "other.toml"})
    (line,) = re.findall(r"`(casemate-cloud restore all .*?)`", refusal.stderr)
    # It has read that file, and has been given a key.
    assert "name the backup store with --from" in paste(sqlite_cloud, line).stderr


def test_a_missing_configuration_says_how_to_name_one(tmp_path):
    refused = run(BIN / "casemate-cloud", "status", "--config", "cloud.toml", cwd=tmp_path, check=False)
    assert refused.returncode == 2 and "name the configuration with --config" in refused.stderr
    assert refused.stdout.startswith("Keys served: unknown, ")


def test_progress_appears_only_on_a_terminal(sqlite_cloud):
    output, shown = on_terminal(sqlite_cloud, "rotate", "secrets-key")
    assert re.search(r"\[\d+ s\] Replacing the secrets key", shown) and re.fullmatch(r"Encrypted \d+ secrets under secrets key \d+\.\n", output)


@pytest.mark.slow
@pytest.mark.parametrize("rotation", ["ca", "recovery-key --new-key new.key"])
def test_a_rotation_that_needs_a_restart_is_reported_until_then(rotation):
    with Cloud() as cloud:
        cloud.command("rotate", *rotation.split(), cwd=cloud.directory)
        assert "restart" in wait_for_finding(cloud, "uses the former one")["action"]
        assert cloud.front_end.metrics()["credentials_rotating"] == 1
        cloud.front_end.kill()
        cloud.front_end.start()
        assert not finding(cloud, "uses the former one") and cloud.front_end.metrics()["credentials_rotating"] == 0


@pytest.mark.slow
def test_long_commands_show_their_steps_and_a_listing_matches_an_hsms_ids():
    with directory_store() as store, Cloud(backup=store) as cloud, loopback_network() as network:
        cluster = cloud.create_account().create_cluster().bring_up()
        header, _, row = (line.split() for line in cloud.command("cluster", "list").stdout.splitlines())
        listed, (hsm,) = dict(zip(header, row, strict=True)), cluster.describe()["Hsms"]
        assert (listed["CLUSTER"], listed["HSM"], listed["DAEMON"]) == (cluster.id, hsm["HsmId"], instance(cloud, hsm["HsmId"]).name)
        assert listed["MEMBER"] in cluster.casemate("cluster", "status", "--json").stdout
        assert json.loads(cloud.command("cluster", "list", "--json").stdout)[1]["member"] == listed["MEMBER"]

        quiet, (output, shown) = cloud.command("check", "keys"), on_terminal(cloud, "check", "keys")
        assert (quiet.stdout, quiet.stderr) == (output, "") and "Checking the keys of service-1" in shown
        key = ["--recovery-key", cloud.directory / "new.key"]
        assert "Replacing the passwords of service-1" in on_terminal(cloud, "rotate", "credentials", "--new-key", key[1])[1]
        wait_until_shipped(cloud, cluster)
        steps = f"Downloading the backup.*Loading the database.*Restoring service-1.*Restoring {cluster.id}.*Checking the keys"
        assert re.search(steps, on_terminal(cloud, "backup", "drill", *key, "--network", f"127.{network}.128.0/17")[1])
        empty(cloud, "machine")
        assert re.search(steps, on_terminal(cloud, "restore", "all", *key)[1])


@pytest.mark.slow
@pytest.mark.skipif(os.geteuid() != 0, reason="only root can change its user")
def test_root_on_an_installed_host_needs_no_option_and_leaves_the_files_to_the_service():
    with directory_store() as store, tempfile.TemporaryDirectory() as parent, contextlib.closing(Cloud(backup=store)) as cloud:
        host, front_end = Path(parent), cloud.front_end
        for directory in host, store_directory(cloud).parent:
            directory.chmod(0o755)
        os.chown(store_directory(cloud), SERVICE_USER, SERVICE_USER)
        # The recovery key stays in `cloud.directory`, which only root can enter.
        state, programs = host / "state", host / "bin"
        programs.mkdir()
        for name in "casemate-cloud", "casemate-hsmd", "casemate":
            shutil.copy(BIN / name, programs)
        cloud.settings["hsms"]["directory"], cloud.ca = str(state), state / "api-ca.crt"
        front_end.configure()
        (host / "etc/casemate").mkdir(parents=True)
        shutil.copy(front_end.config, host / "etc/casemate/cloud.toml")
        (host / "etc/passwd").write_text(f"casemate-cloud:x:{SERVICE_USER}:{SERVICE_USER}::/:/bin/sh\n")
        on_host = ["unshare", "--mount", "sh", "-ec", f'mount --bind {host}/etc /etc; cd {cloud.directory}; exec "$@"', "sh"]
        service = f"exec setpriv --reuid {SERVICE_USER} --regid {SERVICE_USER} --clear-groups {programs}/casemate-cloud serve"
        front_end.wrapper, front_end.config = [*on_host, "sh", "-c", service], host / "etc/casemate/cloud.toml"
        installed = SimpleNamespace(directory=state, front_ends=[front_end])

        def as_root(line):
            return paste(cloud, line, {"PATH": f"{programs}:{os.environ['PATH']}"}, shell=[*on_host, "sh", "-c"])

        def assert_the_service_owns_everything():
            assert run("find", state, "-ignore_readdir_race", "!", "-uid", SERVICE_USER).stdout == ""
            (daemon,) = running(installed)
            status = Path(f"/proc/{daemon}/status").read_text()
            assert f"Uid:\t{SERVICE_USER}\t{SERVICE_USER}\t{SERVICE_USER}" in status and re.search(r"CapPrm:\t0+\n", status)
            assert "0" not in " ".join(re.findall(r"^(?:Gid|Groups):(.*)", status, re.MULTILINE)).split()

        def assert_only_root_reads(key):
            assert (key.stat().st_uid, key.stat().st_mode & 0o077) == (0, 0)

        under_systemd = "mount -t tmpfs none /run && mkdir -p /run/systemd/system && "
        assert "systemctl enable --now casemate-cloud" in as_root(f"{under_systemd}casemate-cloud installation init --trial").stdout
        assert_only_root_reads(cloud.recovery_key)
        assert_the_service_owns_everything()
        assert "AccessKeyId" in as_root("casemate-cloud account create").stdout
        of_init = set(running(installed))
        # Only the unit's first start restarts them, under its own limits.
        front_end.start()
        assert_the_service_owns_everything()
        of_unit = set(running(installed))
        assert of_unit.isdisjoint(of_init)
        stop(cloud)
        front_end.start()
        assert set(running(installed)) == of_unit
        stop(cloud)
        assert as_root("casemate-cloud installation stop-hsms").returncode == 0
        assert "systemctl start casemate-cloud" in as_root("timeout 3 casemate-cloud account create").stderr
        front_end.start()
        kms = cloud.create_account().kms
        blob = encrypt(kms, create(kms))
        wait_until_shipped(cloud)
        assert as_root("casemate-cloud status").stdout.startswith("Keys served: yes. ")

        # A compromised service plants a link to a file of root's.
        (victim := host / "victim").write_text("intact")
        victim.chmod(0o600)
        (link := state / "rotate-credentials.pid").symlink_to(victim)
        assert "Permission denied" in as_root("casemate-cloud rotate credentials").stderr
        assert victim.read_text() == "intact"
        link.unlink()

        # In a sticky directory such as /dev/shm, only its owner can rename a file.
        (public := host / "shm").mkdir()
        public.chmod(0o1777)
        key = f"--recovery-key {cloud.recovery_key}"
        for command in "backup export --output .", f"backup extract-credentials extracted {key}", f"rotate credentials --new-key {public}/next.key":
            done = as_root(f"casemate-cloud {command}")
            assert done.returncode == 0, done.stderr
        assert list(cloud.directory.glob("service-1*.backup")) and (cloud.directory / "extracted/credentials.json").exists()
        assert_only_root_reads(public / "next.key")
        shutil.move(public / "next.key", cloud.recovery_key)
        wait_until_shipped(cloud)

        # `casemate` writes where only root can, and the service reads what root has recorded.
        done = as_root("casemate-cloud cluster admin service-1 -- audit export exported.jsonl")
        assert done.returncode == 0 and (cloud.directory / "exported.jsonl").stat().st_uid == 0, done.stderr
        assert as_root("umask 077; casemate-cloud installation seal --export >/dev/null").returncode == 0
        wait_for(lambda: "The credentials were exported" in as_root("casemate-cloud status").stdout)
        assert as_root("casemate-cloud installation accept-risk $(ls /etc/casemate/risks)").returncode == 0
        assert_the_service_owns_everything()

        kill_everything(installed)
        shutil.rmtree(state)
        assert re.search(r"Run: (sudo )?casemate-cloud restore all --recovery-key - <RECOVERY_KEY$", as_root("casemate-cloud status").stdout, re.MULTILINE)
        # An operator who creates the directory by hand may leave its group as it is.
        state.mkdir(exist_ok=True)
        os.chown(state, SERVICE_USER, 0)
        assert as_root(f"casemate-cloud restore all {key}").returncode == 0
        assert_the_service_owns_everything()
        front_end.start()
        assert_decrypts(kms, blob)
        assert as_root(f"casemate-cloud rotate recovery-key --new-key {public}/last.key").returncode == 0
        assert_only_root_reads(public / "last.key")
        split = f"--new-key {public}/split.key --shares 2 --threshold 2 --passphrase-file {victim}"
        assert as_root(f"casemate-cloud rotate recovery-key {split}").returncode == 0
        assert_only_root_reads(public / "split-2.key")

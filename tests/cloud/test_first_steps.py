"""What a new user meets first: an old AWS CLI, a port in use, a deleted directory and the console's commands."""

import html
import os
import re
import shutil
import signal
import socket
import sys
import types

import pytest
from daemons import freeze, running
from processes import BIN, ROOT, loopback_network, run, wait_for
from test_pages import commands
from visitor import visit

# An old AWS CLI that went astray would call Amazon, so it gets a network without a route.
WITHOUT_ROUTE = ["unshare", "--map-root-user", "--net", "sh", "-c", 'ip link set lo up && exec "$@"', "sh"]


def dev(action, directory, *options, **more):
    return run(BIN / "casemate-cloud", "dev", action, "--dir", directory, *options, **more)


def debians_cli():
    """Unpacks Debian's AWS CLI and boto3 without installing them, and returns their root."""
    root = ROOT / "target/debian-awscli"
    packages = ["awscli", "python3-boto3", "python3-cryptography"]
    if not (root / "usr/lib/python3/dist-packages/boto3").exists():
        root.mkdir(parents=True, exist_ok=True)
        plan = run("apt-get", "--simulate", "install", "--no-install-recommends", *packages).stdout
        run("apt-get", "download", *{*packages, *re.findall(r"^Inst (\S+)", plan, re.MULTILINE)}, cwd=root)
        for package in root.glob("*.deb"):
            run("dpkg-deb", "--extract", package, root)
    return root


def run_with_debians_clients(script, directory):
    root = debians_cli()
    env = {"PATH": f"{root}/usr/bin:{BIN}:/usr/bin:/usr/sbin", "PYTHONPATH": f"{root}/usr/lib/python3/dist-packages", "HOME": str(directory)}
    env |= {"AWS_ACCESS_KEY_ID": "none", "AWS_SECRET_ACCESS_KEY": "none", "AWS_ENDPOINT_URL": "https://127.0.0.1:1", "AWS_PAGER": ""}
    script = f"trap 'casemate-cloud dev wipe' EXIT\naws --version\n{script}"
    printed = run(*WITHOUT_ROUTE, "timeout", 900, "bash", "-euo", "pipefail", "-c", script, cwd=directory, env=env, timeout=1000).stdout
    assert "aws-cli/2.9." in printed
    return printed


@pytest.mark.slow
def test_the_readmes_commands_reach_the_local_cloud_with_debians_aws_cli(tmp_path):
    (block,) = [it for it in re.findall(r"```console\n(.*?)```", (ROOT / "README.md").read_text(), re.DOTALL) if "make cloud" in it]
    script = "".join(re.findall(r"^\$ ((?:.*\\\n)*.*\n)", block, re.MULTILINE)).replace("make cloud", "casemate-cloud dev up")
    printed = run_with_debians_clients(f"{script}sh -c 'aws sts get-caller-identity'", tmp_path)
    assert "\na secret\n" in printed and "123456789012:root" in printed


@pytest.mark.slow
@pytest.mark.parametrize(("page", "result"), [("first-key", "\na secret\n"), ("first-cloud", "Verified OK")], ids=["first-key", "first-cloud"])
def test_a_tutorial_runs_with_debians_clients(tmp_path, page, result):
    (tmp_path / "target").mkdir()
    (tmp_path / "target/debug").symlink_to(BIN)
    assert result in run_with_debians_clients(commands(page), tmp_path)


@pytest.mark.slow
def test_the_escrow_keeps_each_material_and_its_check_finds_a_wrong_file(tmp_path):
    before, after = commands("kms-exit").split("for sample in")
    mistakes = """
        openssl rand -out other.bin 32
        (set +e; escrow other.bin; test $? != 0)
        KEY=$(aws kms create-key --origin EXTERNAL --query KeyMetadata.KeyId --output text)
        get_parameters "$KEY" RSAES_OAEP_SHA_256
        wrap other.bin
        upload "$KEY" --expiration-model KEY_MATERIAL_DOES_NOT_EXPIRE
        escrow material.bin
    """
    check, rehearsal = after.split("\n", 1)
    printed = run_with_debians_clients(f"{before}{mistakes}(for sample in{check}) 2>&1 || true\n{rehearsal}", tmp_path)
    assert printed.count(".sample\n") == 2 and printed.count("the material is wrong") == 1


@pytest.mark.slow
def test_a_local_cloud_applies_or_refuses_its_network_and_names_its_processes(tmp_path):
    directory = tmp_path / "a cloud"
    with loopback_network() as taken, loopback_network() as free, socket.create_server((f"127.{taken}.1.1", 8443)):
        failed = dev("up", directory, "--network", taken, check=False)
        assert failed.returncode == 4 and "choose another --network" in failed.stderr
        try:
            assert f"https://127.{free}.1.1:8443" in dev("up", directory, "--network", free).stdout
            for action in ("up", "run"):
                refused = dev(action, directory, "--network", taken, check=False)
                assert refused.returncode == 2 and f"uses 127.{free}.128.0/17" in refused.stderr
            check_the_choice_of_the_wrapper(directory, tmp_path / "bin")
        except BaseException:
            dev("wipe", directory)
            raise

        cloud = types.SimpleNamespace(directory=directory)
        front_end = int((directory / "pid").read_text())
        freeze(front_end)
        processes = {front_end, *running(cloud)}
        try:
            freeze(*processes)
            shutil.rmtree(directory)
            for action in ("wipe", "down", "up"):
                named = re.search(r"`kill ([\d ]+)`", dev(action, directory, check=False).stderr)[1]
                assert set(map(int, named.split())) == processes
        finally:
            for process in processes:
                os.kill(process, signal.SIGKILL)
        wait_for(lambda: dev("wipe", directory, check=False).returncode == 0)


def check_the_choice_of_the_wrapper(directory, programs):
    """A stand-in for the AWS CLI prints its version or its arguments. It is installed before or after `env` is read."""
    programs.mkdir()
    install = 'printf \'#!/bin/sh\\n[ "$1" = --version ] && echo aws-cli/%s || echo "$@"\\n\' "$1" >"$2/aws"; /bin/chmod +x "$2/aws"'

    def arguments(script, version):
        (programs / "aws").unlink(missing_ok=True)
        return run("/bin/sh", "-ec", f"{script}; aws kms", directory / "env", version, programs, env={"PATH": str(programs)}, check=False)

    for version, helped in [("1.9.0", True), ("1.28.1", True), ("1.29.0", False), ("2.12.7", True), ("2.13.0", False), ("2.100.0", False)]:
        printed = arguments(f'{install}; . "$0"; . "$0"', version).stdout
        assert re.fullmatch(r"(--endpoint-url=https://127\S+ )kms\n" if helped else "kms\n", printed), (version, printed)
    assert arguments(f'. "$0"; {install}', "2.9.19").stdout.startswith("--endpoint-url=")
    assert "not installed" in arguments('. "$0"', "").stderr


@pytest.mark.slow
def test_the_consoles_commands_for_clients_run_as_shown(sqlite_cloud):
    account = sqlite_cloud.create_account()
    cluster, visitor = account.create_cluster(), visit(account)
    cluster.create_hsm()
    cluster.initialize()
    shutil.copy(cluster.ca, cluster.directory / "customerCA.crt")
    # The shell still has the login of the README's cluster.
    env = {"HOME": str(cluster.directory), "CASEMATE_ROLE": "crypto-user", "CASEMATE_PIN": "app:userpassword"}

    def run_commands_of(path):
        for block in re.findall(r'<div class="commands"><pre[^>]*>(.*?)</pre>', visitor.get(path).body, re.DOTALL):
            typist = [sys.executable, ROOT / "tests/deployment/packages/terminal.py", "one password"]
            run(*typist, "bash", "-euc", html.unescape(block), cwd=cluster.directory, env=env)

    run_commands_of(f"clusters/{cluster.id}")
    cluster.wait("ACTIVE", 1)
    run_commands_of(f"clusters/{cluster.id}")
    run_commands_of("key-stores/new")
    for user in ("app", "kmsuser"):
        run(BIN / "casemate", "login", "--username", user, "--password", "one password", cwd=cluster.directory, env=env)
    cluster.delete()


@pytest.mark.slow
def test_a_daemon_that_is_not_next_to_the_front_end_comes_from_path_and_never_from_the_working_directory(tmp_path):
    programs, planted = tmp_path / "bin", tmp_path / "casemate-hsmd"
    programs.mkdir()
    front_end = shutil.copy(BIN / "casemate-cloud", programs)
    planted.write_text(f"#!/bin/sh\n: >'{tmp_path}/ran'\n")
    planted.chmod(0o755)
    with loopback_network() as network:
        up = [front_end, "dev", "up", "--dir", tmp_path / "cloud", "--network", network]
        try:
            missing = run(*up, cwd=tmp_path, env={"PATH": str(programs)}, check=False)
            assert not (tmp_path / "ran").exists()
            assert missing.returncode != 0 and "neither next to this program nor on PATH" in missing.stderr, missing.stderr
            assert f"https://127.{network}.1.1:8443" in run(*up, cwd=tmp_path, env={"PATH": f"{programs}:{BIN}"}).stdout
            assert not (tmp_path / "ran").exists()
        finally:
            dev("wipe", tmp_path / "cloud")

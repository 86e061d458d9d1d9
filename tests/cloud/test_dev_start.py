"""Local clouds beside each other, after a kill, and when they cannot start."""

import contextlib
import re
import socket
import types

import pytest
from daemons import running
from dev_cloud import DevCloud
from processes import BIN, loopback_network, run, wait_for


@pytest.fixture
def network():
    with loopback_network() as number:
        yield number


def dev(*arguments, **options):
    return run(BIN / "casemate-cloud", "dev", *arguments, check=False, **options)


@pytest.mark.slow
def test_eight_clouds_start_together_are_killed_and_start_again(tmp_path, network):
    count, everything, blobs = 8, types.SimpleNamespace(directory=tmp_path), {}
    # The same directories twice, and then new ones.
    for name in ("kept", "kept", "new"):
        with contextlib.ExitStack() as stack:
            clouds = [stack.enter_context(DevCloud(tmp_path / f"{name}-{it}", network)) for it in range(count)]
            for cloud in clouds:
                kms = cloud.ready().kms
                assert cloud.request("GET", "/healthz")[0] == 200
                assert f"AWS_ENDPOINT_URL={cloud.front_end.url}\n" in (cloud.directory / "env").read_text().replace("'", "")
                if cloud.directory not in blobs:
                    key = kms.create_key()["KeyMetadata"]["KeyId"]
                    blobs[cloud.directory] = kms.encrypt(KeyId=key, Plaintext=b"x")["CiphertextBlob"]
                assert kms.decrypt(CiphertextBlob=blobs[cloud.directory])["Plaintext"] == b"x"
                assert len(kms.list_keys()["Keys"]) == 1
            assert len({cloud.front_end.url for cloud in clouds}) == len(running(everything)) == count
            for cloud in clouds:
                cloud.process.kill()
            wait_for(lambda: not running(everything), lambda: running(everything))


@pytest.mark.slow
def test_what_is_taken_is_named(tmp_path, network):
    with DevCloud(tmp_path / "first", network) as first:
        first.ready()
        assert dev("probe", "--dir", first.directory).returncode == 0
        done = dev("run", "--dir", first.directory)
        assert done.returncode == 4 and "needs a --dir of its own" in done.stderr, done.stderr
        second = ["run", "--dir", tmp_path / "second", "--network", network, "--listen"]
        done = dev(*second, first.front_end.url.removeprefix("http://"))
        assert done.returncode == 4 and "another --listen, or port 0" in done.stderr, done.stderr
        (tmp_path / "second/cloud.toml").write_text((first.directory / "cloud.toml").read_text())
        done = dev(*second, f"127.{network}.1.1:0")
        assert done.returncode == 4 and "another local cloud runs its HSMs in" in done.stderr, done.stderr
    done = dev("probe", "--dir", first.directory)
    assert done.returncode == 1 and "no front end runs" in done.stderr, done.stderr

    (hsm,) = first.directory.glob("instances/*/hsmd.toml")
    address = re.search(r'^listen = "(.*):2223"', hsm.read_text(), re.MULTILINE)[1]
    with socket.create_server((address, 2223)):
        for action in ("run", "up"):
            done = dev(action, "--dir", first.directory)
            dev("down", "--dir", first.directory)
            assert done.returncode == 1 and "the HSM did not start" in done.stderr, done.stderr
            assert f"{address}:2223" in done.stderr.partition("the HSM did not start")[2]
    # The errors in the HSM's log belong to earlier starts.
    with DevCloud(first.directory, network) as again:
        assert again.ready().kms.create_key()


@pytest.mark.slow
def test_an_hsm_that_hangs_ends_the_start_with_a_cause(tmp_path, network):
    with DevCloud(tmp_path / "cloud", network) as cloud:
        cloud.ready()
    program = tmp_path / "casemate-hsmd-silent"
    program.write_text("#!/bin/bash\nread -r\nread -r <> <(:)\n")
    program.chmod(0o755)
    with (cloud.directory / "cloud.toml").open("a") as config:
        config.write(f'program = "{program}"\n')
    done = dev("run", "--dir", cloud.directory)
    last = done.stderr.splitlines()[-1]
    assert done.returncode == 1 and "not ready within 120 seconds" in last and "service-1" in last, done.stderr
    wait_for(lambda: not running(cloud))

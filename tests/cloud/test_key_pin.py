"""`casemate configure` against a provider who answers with another cluster under the same CA."""

import json
import os
import tomllib

import pytest
from processes import run


@pytest.mark.slow
def test_a_pinned_key_changes_only_to_the_one_that_is_passed(sqlite_cloud, tmp_path):
    account = sqlite_cloud.create_account()
    ours, theirs = account.create_cluster(), account.create_cluster()
    theirs.ca, theirs.ca_key = ours.ca, ours.ca_key
    ours.bring_up()
    theirs.bring_up()

    def configured(cluster):
        return tomllib.loads(cluster.config.read_text())["cluster"]

    (tmp_path / "described").write_text(json.dumps(theirs.describe(), default=str))
    (tmp_path / "aws").write_text(f"#!/bin/sh\ncat {tmp_path}/described\n")
    (tmp_path / "aws").chmod(0o755)
    lying = {"PATH": f"{tmp_path}:{os.environ['PATH']}"}
    before, old, new = ours.config.read_text(), configured(ours), configured(theirs)
    address, unreachable = new["addresses"][0], f"127.{sqlite_cloud.network}.255.254:1"
    for options, cause in [
        (["--cluster-id", ours.id], "it pins the cluster key"),
        (["add-cluster", "--cluster-id", ours.id], "it pins the cluster key"),
        (["--cluster-id", theirs.id], "it pins the cluster key"),
        (["-a", address], "it pins the cluster key"),
        (["-a", address, "--cluster-key-sha256", old["cluster_key_sha256"]], "the cluster has the key"),
        (["-a", unreachable, "--cluster-id", theirs.id], "it pins the key of another cluster"),
        (["--cluster-key-sha256", new["cluster_key_sha256"]], "needs either"),
        (["-a", address, "--cluster-key-sha256", "abcd"], "64 hexadecimal digits"),
    ]:
        refused = ours.casemate("configure", *options, env=lying, check=False)
        assert refused.returncode and cause in refused.stderr, options
        assert ours.config.read_text() == before

    # Neither an outage nor a new CA removes the pin.
    other_ca = ["-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes", "-keyout", tmp_path / "ca.key", "-subj", "/CN=next"]
    (tmp_path / "both.crt").write_text(ours.ca.read_text() + run("openssl", "req", "-x509", *other_ca).stdout)
    ours.casemate("configure", "-a", unreachable, "--hsm-ca-cert", tmp_path / "both.crt")
    assert configured(ours) == old | {"addresses": [unreachable]}

    for target, wanted in [(address, new), (unreachable, old)]:
        ours.casemate("configure", "-a", target, "--cluster-key-sha256", wanted["cluster_key_sha256"].upper())
        assert all(configured(ours)[key] == wanted[key] for key in ("id", "cluster_key_sha256"))

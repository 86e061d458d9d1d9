"""Runs docs/use/cloud/workload-identity.md against a real Kubernetes API server, which needs no node to issue tokens."""

import contextlib
import json
import os
import re
import secrets
import subprocess
from pathlib import Path

import pytest
from installation import Cloud
from processes import ROOT, loopback_network, run, wait_for

pytestmark = pytest.mark.slow
# The same list as in tests/deployment/kubernetes/run, with which this shares the environment.
PACKAGES = [*(f"kubernetes-{part}=1.34.3" for part in ["server", "client", "node"]), "etcd=3.4.16", "kubernetes-helm=4.2.0"]
EXPORT_KEYS, *GIVE_ROLE = re.findall(r"```sh with=kubernetes\n(.*?)```", (ROOT / "docs/use/cloud/workload-identity.md").read_text(), re.DOTALL)


@contextlib.contextmanager
def running(directory, program, *arguments):
    with (
        (directory / f"{program.name}.log").open("w") as log,
        subprocess.Popen([program, *arguments], cwd=directory, env={}, stdout=log, stderr=log) as process,
    ):
        try:
            yield
        finally:
            process.kill()


@pytest.fixture
def issuer(tmp_path, monkeypatch):
    """Starts the API server, points kubectl at it, and yields its host and port."""
    tools, token = Path(run(ROOT / "tests/support/setup/conda", "kubernetes", *PACKAGES, timeout=1800).stdout.strip()) / "bin", secrets.token_hex()
    monkeypatch.setenv("PATH", f"{os.environ['PATH']}:{tools}")
    monkeypatch.setenv("HOME", str(tmp_path))
    monkeypatch.setenv("KUBECONFIG", str(tmp_path / "kubeconfig"))
    run("openssl", "genrsa", "-out", tmp_path / "accounts.key", 2048)
    (tmp_path / "tokens").write_text(f"{token},admin,admin,system:masters\n")
    with loopback_network() as network:
        host = f"127.{network}.1.1"
        cluster = {"server": f"https://{host}:6443", "certificate-authority": str(tmp_path / "apiserver.crt")}
        entries = {"cluster": cluster, "user": {"token": token}, "context": {"cluster": "test", "user": "test"}}
        config = {f"{kind}s": [{"name": "test", kind: entry}] for kind, entry in entries.items()}
        (tmp_path / "kubeconfig").write_text(json.dumps({"apiVersion": "v1", "kind": "Config", "current-context": "test"} | config))
        clients, peers = f"http://{host}:2379", f"http://{host}:2380"
        etcd = [f"--listen-client-urls={clients}", f"--advertise-client-urls={clients}", f"--listen-peer-urls={peers}"]
        etcd += [f"--initial-advertise-peer-urls={peers}", f"--initial-cluster=default={peers}", "--unsafe-no-fsync"]
        server = [f"--etcd-servers={clients}", f"--bind-address={host}", f"--advertise-address={host}", "--endpoint-reconciler-type=none"]
        server += ["--cert-dir=.", "--token-auth-file=tokens", "--authorization-mode=RBAC", "--service-cluster-ip-range=10.96.0.0/24"]
        server += [
            f"--service-account-issuer={cluster['server']}",
            "--service-account-key-file=accounts.key",
            "--service-account-signing-key-file=accounts.key",
        ]
        with running(tmp_path, tools / "etcd", *etcd), running(tmp_path, tools / "kube-apiserver", *server):
            log = tmp_path / "kube-apiserver.log"
            wait_for(lambda: "ok" in run("sh", "-c", "sleep 1; kubectl get --raw /readyz", check=False).stdout, lambda: log.read_text()[-3000:], 300)
            yield f"{host}:6443"


def kubectl(*arguments):
    return run("kubectl", "--namespace=shop", *arguments).stdout


def test_a_pod_reaches_kms_with_its_service_account_token(issuer, tmp_path):
    url = {"url": f"https://{issuer}"}
    run("bash", "-e", "-c", EXPORT_KEYS, cwd=tmp_path)
    with Cloud(oidc_issuers=[url | {"keys_file": str(tmp_path / "cluster-keys.json")}]) as cloud:
        account = cloud.create_account()
        key = account.kms.create_key()["KeyMetadata"]["Arn"]
        run("bash", "-eux", "-c", "".join(GIVE_ROLE), cwd=tmp_path, env=account.environment | {"ISSUER": issuer, "KEY": key})

        # What the kubelet would give the container.
        pod = json.loads(kubectl("get", "pod", "api", "--output=json"))["spec"]
        env = {it["name"]: it["value"].replace("/var/run/casemate", str(tmp_path)) for it in pod["containers"][0]["env"]}
        audience = pod["volumes"][0]["projected"]["sources"][0]["serviceAccountToken"]["audience"]
        (tmp_path / "ca.crt").write_text(json.loads(kubectl("get", "configmap", "casemate-ca", "--output=json"))["data"]["ca.crt"])

        def encrypt(*token_request):
            (tmp_path / "token").write_text(kubectl("create", "token", *token_request))
            done = run("aws", "kms", "encrypt", "--key-id", key, "--plaintext", "data", env=env, check=False)
            # The CLI caches the session.
            run("rm", "-rf", tmp_path / ".aws")
            return done.stdout + done.stderr

        own = ["api", f"--audience={audience}", "--bound-object-kind=Pod", "--bound-object-name=api"]
        assert "CiphertextBlob" in encrypt(*own)
        assert "Incorrect token audience" in encrypt("api")
        kubectl("create", "serviceaccount", "other")
        assert "AccessDenied" in encrypt("other", f"--audience={audience}")

        (tmp_path / "reader").write_text(kubectl("create", "token", "other"))
        fetched = url | {"ca_file": str(tmp_path / "apiserver.crt")}
        for table, expected in [(fetched, "IDPCommunicationError"), (fetched | {"bearer_token_file": str(tmp_path / "reader")}, "CiphertextBlob")]:
            cloud.settings["oidc_issuers"] = [table]
            cloud.front_end.kill()
            cloud.front_end.start()
            assert expected in encrypt(*own)

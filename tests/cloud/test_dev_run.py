"""`dev run`, and the environment file of `dev`."""

import base64
import contextlib
import json
import subprocess
import types

import pytest
from cryptography.hazmat.primitives import hashes, hmac, serialization
from cryptography.hazmat.primitives.asymmetric import ec
from daemons import running
from processes import BIN, loopback_network, run
from tenant import Account, policy, refused

CREDENTIALS = {"AccessKeyId": "test", "SecretAccessKey": "it's a secret"}
CHOSEN = ["--access-key-id", CREDENTIALS["AccessKeyId"], "--secret-access-key", CREDENTIALS["SecretAccessKey"]]
KEY = "1234abcd-12ab-34cd-56ef-1234567890ab"
MATERIAL = base64.b64encode(bytes(range(32))).decode()
LOCKED = policy({"Principal": {"AWS": "123456789012"}, "Action": ["kms:Describe*", "kms:Put*"], "Resource": "*"})
SEED = f"""
[[keys]]
id = "{KEY}"
aliases = ["alias/orders", "alias/invoices"]
material = "{MATERIAL}"
description = "Aufträge"
tags = {{ team = "shop" }}

[[keys]]
id = "mrk-{"1" * 32}"
aliases = ["alias/signer"]
spec = "ECC_NIST_P256"
usage = "SIGN_VERIFY"
material_file = "signer.pem"

[[keys]]
id = "{KEY}"
region = "eu-west-1"
spec = "HMAC_256"
usage = "GENERATE_VERIFY_MAC"
material = "{MATERIAL}"

[[keys]]
id = "{KEY[:-1]}c"
aliases = ["alias/locked"]
material = "{MATERIAL}"
policy = '{LOCKED}'
"""
JAVA = """
public class Get {
    public static void main(String[] arguments) throws Exception {
        java.net.URI.create(System.getenv("AWS_ENDPOINT_URL") + "/livez").toURL().openStream().transferTo(System.out);
    }
}
"""


@pytest.fixture
def network():
    with loopback_network() as number:
        yield number


def dev(action, directory, network, *arguments):
    return [BIN / "casemate-cloud", "dev", action, "--dir", directory, "--network", str(network), *arguments]


@contextlib.contextmanager
def dev_run(directory, network, *arguments):
    """Yields the root user once the cloud is ready, and checks that SIGTERM leaves nothing."""
    cloud = types.SimpleNamespace(directory=directory, ca=directory / "api-ca.crt")
    with subprocess.Popen(dev("run", directory, network, *arguments), stdout=subprocess.PIPE, text=True) as process:
        try:
            cloud.front_end = types.SimpleNamespace(url=process.stdout.readline().split()[-1])
            assert len(running(cloud)) == 1
            yield Account(cloud, "123456789012", CREDENTIALS)
        finally:
            process.terminate()
    assert process.returncode == 0 and not running(cloud)


def in_environment(directory, script):
    return run("bash", "-euc", f'. "$0"; {script}', directory / "env", cwd=directory.parent).stdout


@pytest.mark.slow
def test_seeded_keys_survive_a_fresh_start(tmp_path, network):
    signer = ec.generate_private_key(ec.SECP256R1())
    formats = (serialization.Encoding.PEM, serialization.PrivateFormat.TraditionalOpenSSL)
    (tmp_path / "signer.pem").write_bytes(signer.private_bytes(*formats, serialization.NoEncryption()))
    (tmp_path / "seed.toml").write_text(SEED, encoding="utf-8-sig", newline="\r\n")
    options = [*CHOSEN, "--seed", tmp_path / "seed.toml", "--http"]
    with dev_run(tmp_path / "first", network, *options) as root:
        blob = root.kms.encrypt(KeyId="alias/orders", Plaintext=b"x")["CiphertextBlob"]
        with refused("AccessDeniedException"):
            root.create_user("nobody").kms.decrypt(CiphertextBlob=blob)
    for directory in ("second", "second"):
        with dev_run(tmp_path / directory, network, *options, "--listen", f"127.{network}.1.2:4599") as root:
            assert root.cloud.front_end.url == f"http://127.{network}.1.2:4599"
            assert root.kms.decrypt(CiphertextBlob=blob, KeyId="alias/invoices")["Plaintext"] == b"x"
            key = root.kms.describe_key(KeyId=KEY)["KeyMetadata"]
            assert (key["Origin"], key["Description"]) == ("AWS_KMS", "Aufträge")
            assert root.kms.list_resource_tags(KeyId=KEY)["Tags"] == [{"TagKey": "team", "TagValue": "shop"}]
            signature = root.kms.sign(KeyId="alias/signer", Message=b"x", SigningAlgorithm="ECDSA_SHA_256")
            signer.public_key().verify(signature["Signature"], b"x", ec.ECDSA(hashes.SHA256()))
            mac = hmac.HMAC(bytes(range(32)), hashes.SHA256())
            mac.update(b"x")
            mac.verify(root.client("kms", "eu-west-1").generate_mac(KeyId=KEY, Message=b"x", MacAlgorithm="HMAC_SHA_256")["Mac"])
            with refused("AccessDeniedException"):
                root.kms.encrypt(KeyId="alias/locked", Plaintext=b"x")

    for material, fault in [(bytes(32), "exists with another"), (bytes(16), "not a SYMMETRIC_DEFAULT key")]:
        (tmp_path / "seed.toml").write_text(SEED.replace(MATERIAL, base64.b64encode(material).decode(), 1))
        done = run(*dev("run", tmp_path / "second", network, *options), check=False)
        assert done.returncode == 2 and fault in done.stderr, done.stderr
        assert not running(types.SimpleNamespace(directory=tmp_path))


@pytest.mark.parametrize(
    ("entry", "fault"),
    [
        (f'id = "{KEY.upper()}"\nmaterial = "{MATERIAL}"', "lower-case UUID"),
        (f'id = "{KEY}"', "either `material` or `material_file`"),
        (f'id = "{KEY}"\nmaterial = "not base64!"', "not Base64"),
        (f'id = "{KEY}"\nmaterial = "{MATERIAL}"\nspec = "AES"', "AES is not a KeySpec"),
        (f'id = "{KEY}"\nmaterial = "{MATERIAL}"\nspec = "HMAC_256"', "cannot have the usage"),
        (f'id = "{KEY}"\nmaterial = "{MATERIAL}"\nalias = "alias/a"', "line 4: unknown field `alias`"),
        (f'id = "{KEY}"\nmaterial = "{MATERIAL}"\naliases = ["alias/a", "alias/a"]', "alias/a occurs twice"),
    ],
)
def test_a_wrong_seed_file_starts_nothing(tmp_path, network, entry, fault):
    (tmp_path / "seed.toml").write_text(f"[[keys]]\n{entry}\n")
    done = run(*dev("run", tmp_path / "cloud", network, "--seed", tmp_path / "seed.toml"), check=False)
    assert done.returncode == 2 and fault in done.stderr and MATERIAL not in done.stderr, done.stderr
    assert not (tmp_path / "cloud").exists()


def test_the_seed_file_of_local_kms_gets_a_hint(tmp_path, network):
    (tmp_path / "seed.yaml").write_text(f"Keys:\n  Symmetric:\n    Aes:\n      - BackingKeys: [{'ab' * 32}]\n")
    done = run(*dev("run", tmp_path / "cloud", network, "--seed", tmp_path / "seed.yaml"), check=False)
    assert done.returncode == 2 and "local-kms's format" in done.stderr and "[[keys]]" in done.stderr, done.stderr
    assert "abab" not in done.stderr


@pytest.mark.slow
def test_the_environment_serves_each_runtime_and_follows_the_address(tmp_path, network):
    directory = tmp_path / "a cloud"
    (tmp_path / "Get.java").write_text(JAVA)
    with dev_run(directory, network, *CHOSEN):
        status = run(BIN / "casemate-cloud", "status", "--config", directory / "cloud.toml", check=False).stdout
        assert "Keys served" in status and "not set up" not in status
        node = "fetch(process.env.AWS_ENDPOINT_URL + '/livez').then(it => it.text()).then(console.log)"
        for script in (f'node -e "{node}"', "java Get.java"):
            assert json.loads(in_environment(directory, script)) == {"status": "ok"}
    listed = run("keytool", "-list", "-keystore", directory / "truststore.jks", "-storepass", "changeit").stdout
    assert listed.count("trustedCertEntry") > 1

    config = directory / "cloud.toml"
    config.write_text(config.read_text().replace(".1.1:8443", ".1.9:9443"))
    try:
        run(*dev("up", directory, network))
        script = 'echo "$AWS_ENDPOINT_URL"; aws sts get-caller-identity --query Account --output text'
        assert in_environment(directory, script).split() == [f"https://127.{network}.1.9:9443", "123456789012"]
    finally:
        run(BIN / "casemate-cloud", "dev", "wipe", "--dir", directory)

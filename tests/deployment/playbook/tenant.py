"""A tenant of the installation, on the operator's system: tenant.py COMMAND, which is one of `COMMANDS` with hyphens."""

import itertools
import json
import math
import os
import pickle
import subprocess
import sys
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from pathlib import Path
from typing import Any

import boto3
from botocore.config import Config
from botocore.exceptions import BotoCoreError, ClientError

# The name resolves to a relay on the loopback interface.
ENDPOINT = "https://kms.example.org:8443"
KEYS, WRITES, STOP, CACHED = Path("keys"), Path("writes"), Path("stop"), Path("cached")
CONNECTED, LINK_CUT = Path("connected"), Path("link-cut")
REVOCATION_SECONDS = 15
CONNECTIONS = 9
# Enough for a minute of load.
KEYS_OF_EACH_KIND, PAUSE = 60, 1
SIGNED = {"Message": b"message", "SigningAlgorithm": "ECDSA_SHA_256"}


def client(service: str, timeout: int = 60) -> Any:
    account = json.loads(Path("account.json").read_text())
    config = Config(connect_timeout=timeout, read_timeout=timeout, retries={"mode": "standard", "total_max_attempts": 5})
    session = boto3.Session(account["AccessKeyId"], account["SecretAccessKey"], region_name="us-east-1")
    return session.client(service, endpoint_url=ENDPOINT, verify="secrets/ca.crt", config=config)


def wait_for(describe: Callable[[], Any], holds: Callable[[Any], bool]) -> Any:
    deadline = time.monotonic() + 300
    while not holds(found := describe()):
        assert time.monotonic() < deadline, found
        time.sleep(1)
    return found


def run(command: str) -> None:
    subprocess.run(command.split(), check=True, timeout=120)


def await_cluster(hsms: int, state: str) -> dict[str, Any]:
    return wait_for(
        client("cloudhsmv2").describe_clusters,
        lambda found: [it["State"] for it in found["Clusters"][0]["Hsms"] + found["Clusters"]] == ["ACTIVE"] * hsms + [state],
    )["Clusters"][0]


def await_store() -> str:
    found = wait_for(client("kms").describe_custom_key_stores, lambda it: it["CustomKeyStores"][0]["ConnectionState"] == "CONNECTED")
    return found["CustomKeyStores"][0]["CustomKeyStoreId"]


def create_subnets() -> list[str]:
    ec2 = client("ec2")
    ec2.create_default_vpc()
    return [it["SubnetId"] for it in ec2.describe_subnets()["Subnets"]]


def set_up() -> None:
    subnets = create_subnets()
    for subnet in subnets:
        run(f"ssh 192.0.2.13 casemate-cloud pool bind {subnet} --link tenant")
    create_store(subnets, "172.31.0.100/32")


def set_up_without_relays() -> None:
    create_store(create_subnets(), "192.0.2.1/32")


def create_store(subnets: list[str], own_address: str) -> None:
    """Creates a cluster of two HSMs and a witness, and a custom key store in it."""
    api, kms, ec2 = client("cloudhsmv2"), client("kms"), client("ec2")
    cluster = api.create_cluster(HsmType="hsm2m.medium", Mode="NON_FIPS", SubnetIds=subnets)["Cluster"]
    name = cluster["ClusterId"]
    ec2.authorize_security_group_ingress(GroupId=cluster["SecurityGroup"], IpProtocol="-1", CidrIp=own_address)
    await_cluster(0, "UNINITIALIZED")
    api.create_hsm(ClusterId=name, AvailabilityZone="us-east-1a")
    Path("cluster.csr").write_text(await_cluster(1, "UNINITIALIZED")["Certificates"]["ClusterCsr"])
    run("openssl req -x509 -newkey rsa:2048 -nodes -days 3650 -subj /CN=Tenant -keyout tenant.key -out tenant.crt")
    run("openssl x509 -req -days 3650 -in cluster.csr -CA tenant.crt -CAkey tenant.key -out cluster.crt")
    anchor = Path("tenant.crt").read_text()
    api.initialize_cluster(ClusterId=name, SignedCert=Path("cluster.crt").read_text(), TrustAnchor=anchor)
    os.environ.update(CASEMATE_CONFIG="casemate.toml")
    run(f"casemate configure -a {await_cluster(1, 'INITIALIZED')['Hsms'][0]['EniIp']} --hsm-ca-cert tenant.crt")
    run("casemate cluster activate --password adminpassword")
    os.environ.update(CASEMATE_ROLE="admin", CASEMATE_PIN="admin:adminpassword")
    run("casemate user create --username kmsuser --role crypto-user --password userpassword")
    await_cluster(1, "ACTIVE")
    api.create_hsm(ClusterId=name, AvailabilityZone="us-east-1b")
    await_cluster(2, "ACTIVE")
    store = kms.create_custom_key_store(CustomKeyStoreName="own", CloudHsmClusterId=name, TrustAnchorCertificate=anchor, KeyStorePassword="userpassword")
    kms.connect_custom_key_store(CustomKeyStoreId=store["CustomKeyStoreId"])
    await_store()


def take_machine() -> None:
    """Creates an HSM on the machine that runs no front end."""
    api, subnets = client("cloudhsmv2"), create_subnets()
    name = api.create_cluster(HsmType="hsm2m.medium", Mode="FIPS", SubnetIds=subnets)["Cluster"]["ClusterId"]
    await_cluster(0, "UNINITIALIZED")
    api.create_hsm(ClusterId=name, AvailabilityZone="us-east-1a", IpAddress="192.0.2.15")
    await_cluster(1, "UNINITIALIZED")


def replace_hsms() -> None:
    """Continues from the most advanced copy of a cluster that has lost its majority."""
    api = client("cloudhsmv2")
    cluster = api.describe_clusters()["Clusters"][0]
    for hsm in cluster["Hsms"]:
        api.delete_hsm(ClusterId=cluster["ClusterId"], HsmId=hsm["HsmId"])
    wait_for(api.describe_clusters, lambda found: not found["Clusters"][0]["Hsms"])
    for count, hsm in enumerate(cluster["Hsms"], 1):
        api.create_hsm(ClusterId=cluster["ClusterId"], AvailabilityZone=hsm["AvailabilityZone"], IpAddress=hsm["EniIp"])
        await_cluster(count, "ACTIVE")


def create_keys() -> None:
    kms, store = client("kms"), await_store()

    def create(**options: str) -> str:
        return kms.create_key(**options)["KeyMetadata"]["KeyId"]

    def sealed(key: str) -> tuple[str, bytes]:
        return key, kms.encrypt(KeyId=key, Plaintext=key)["CiphertextBlob"]

    count = range(KEYS_OF_EACH_KIND)
    keys = {
        "Decrypt": [sealed(create()) for _ in count],
        "Decrypt in the custom key store": [sealed(create(Origin="AWS_CLOUDHSM", CustomKeyStoreId=store)) for _ in count],
        "Sign": [(create(KeySpec="ECC_NIST_P256", KeyUsage="SIGN_VERIFY"), None) for _ in count],
    }
    KEYS.write_bytes(pickle.dumps(keys))


def use(kms: Any, key: str, ciphertext: bytes | None) -> None:
    if ciphertext:
        assert kms.decrypt(CiphertextBlob=ciphertext)["Plaintext"] == key.encode()
    else:
        assert kms.sign(KeyId=key, **SIGNED)["Signature"]


def use_keys(kms: Any, keys: list[tuple[str, bytes | None]]) -> list[float]:
    """Returns how long each call took. No call may fail."""
    waits, remaining = [], itertools.cycle(keys)
    while not STOP.exists():
        start = time.monotonic()
        try:
            use(kms, *next(remaining))
        except (BotoCoreError, ClientError) as error:
            raise AssertionError(f"at {time.strftime('%X')}, after {time.monotonic() - start:.1f} s: {error}") from None
        waits.append(time.monotonic() - start)
        time.sleep(PAUSE)
    return waits


def write(kms: Any) -> list[float]:
    """Records each acknowledged key. Returns how long each took, with the calls that failed before it."""
    waits, start = [], time.monotonic()
    with WRITES.open("a") as record:
        while not STOP.exists():
            try:
                print(kms.create_key()["KeyMetadata"]["KeyId"], file=record, flush=True)
            except (BotoCoreError, ClientError):
                continue
            waits.append(time.monotonic() - start)
            time.sleep(PAUSE)
            start = time.monotonic()
    return waits


def load() -> None:
    """Runs until the file `stop` exists."""
    work = {name: partial(use_keys, client("kms", 2), keys) for name, keys in pickle.loads(KEYS.read_bytes()).items()}
    work["CreateKey"] = partial(write, client("kms", 2))
    with ThreadPoolExecutor(len(work)) as threads:
        results = {name: threads.submit(it) for name, it in work.items()}
    for name, it in results.items():
        print(f"   {name}:", repr(it.exception()) if it.exception() else f"{len(it.result())} calls, longest wait {max(it.result()):.1f} s")
    assert not any(it.exception() for it in results.values())


def verify() -> None:
    """Every acknowledged key has its record and its material."""
    await_store()
    kms, written = client("kms"), WRITES.read_text().split()
    assert written
    for key in written:
        assert kms.encrypt(KeyId=key, Plaintext=key)["KeyId"].endswith(key)
    for keys in pickle.loads(KEYS.read_bytes()).values():
        use(kms, *keys[-1])


def encrypt() -> None:
    kms = client("kms")
    key = kms.create_key()["KeyMetadata"]["KeyId"]
    Path("ciphertext").write_bytes(kms.encrypt(KeyId=key, Plaintext=b"kept")["CiphertextBlob"])


def decrypt() -> None:
    assert client("kms").decrypt(CiphertextBlob=Path("ciphertext").read_bytes())["Plaintext"] == b"kept"


def try_encrypt(kms: Any, key: str) -> str:
    try:
        kms.encrypt(KeyId=key, Plaintext=key)
    except ClientError as error:
        return error.response["Error"]["Code"]
    return "OK"


def encrypt_everywhere(key: str) -> set[str]:
    """Returns the outcomes of new connections, which the balancer gives to each front end in turn."""
    return {try_encrypt(client("kms"), key) for _ in range(CONNECTIONS)}


def use_everywhere() -> None:
    CACHED.write_text(client("kms").create_key()["KeyMetadata"]["KeyId"])
    assert encrypt_everywhere(CACHED.read_text()) == {"OK"}


def disable() -> None:
    client("kms").disable_key(KeyId=CACHED.read_text())
    # The manual promises a second.
    time.sleep(1)
    assert encrypt_everywhere(CACHED.read_text()) == {"DisabledException"}


def try_disable(key: str) -> bool:
    try:
        client("kms", 2).disable_key(KeyId=key)
    except (BotoCoreError, ClientError):
        return False
    return True


def revoke_on_open_connections() -> None:
    """Opens connections to every front end, and disables their key once the file `link-cut` exists. Half of them stay busy, and half idle."""
    key = client("kms").create_key()["KeyMetadata"]["KeyId"]
    busy, idle = ([client("kms", 2) for _ in range(CONNECTIONS)] for _ in range(2))
    assert {try_encrypt(it, key) for it in busy + idle} == {"OK"}
    CONNECTED.touch()

    def call(kms: Any) -> None:
        while time.monotonic() < acknowledged + REVOCATION_SECONDS:
            if try_encrypt(kms, key) == "OK":
                uses.append(time.monotonic())
            time.sleep(0.5)

    acknowledged, uses = math.inf, []
    with ThreadPoolExecutor(len(busy)) as threads:
        calls = threads.map(call, busy)
        try:
            wait_for(LINK_CUT.exists, bool)
            wait_for(partial(try_disable, key), bool)
        finally:
            acknowledged = time.monotonic()
    list(calls)

    print(f"   the key was last used {max(uses) - acknowledged:.1f} s after its revocation")
    outcomes = [try_encrypt(it, key) for it in idle + busy]
    assert set(outcomes) | encrypt_everywhere(key) == {"DisabledException"}, outcomes


COMMANDS = (
    *(set_up, set_up_without_relays, take_machine, replace_hsms, create_keys, load, verify),
    *(encrypt, decrypt, use_everywhere, disable, revoke_on_open_connections),
)

if __name__ == "__main__":
    {it.__name__.replace("_", "-"): it for it in COMMANDS}[sys.argv[1]]()

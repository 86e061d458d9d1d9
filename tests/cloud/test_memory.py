"""Data keys and plaintexts leave the memory of the front end and of KMS's HSMs."""

import base64
import contextlib
import os
from pathlib import Path

import pytest
from cryptography.hazmat.primitives.serialization import load_der_private_key
from daemons import running
from kms_keys import create
from processes import wait_for

pytestmark = [pytest.mark.slow, pytest.mark.skipif(os.geteuid() != 0, reason="only root may read the memory of a server")]


def writable_memory(pid):
    with open(f"/proc/{pid}/mem", "rb", buffering=0) as memory:
        for line in Path(f"/proc/{pid}/maps").read_text().splitlines():
            start, end = (int(address, 16) for address in line.split()[0].split("-"))
            if " rw" in line:
                with contextlib.suppress(OSError):
                    yield os.pread(memory.fileno(), end - start, start)


def found_in(processes, secrets):
    """Searches for each end of each secret, raw and in Base64 at every alignment."""
    forms = {}
    for name, secret in secrets.items():
        for part in (secret[:16], secret[-16:]):
            forms[part] = f"{name}, raw"
            forms |= {base64.b64encode(part[skip : skip + 12]): f"{name}, in Base64" for skip in range(3)}
    parts = ((process, part) for process, pid in processes.items() for part in writable_memory(pid))
    return {f"{process}: {name}" for process, part in parts for form, name in forms.items() if form in part}


def assert_gone(processes, secrets):
    wait_for(lambda: not found_in(processes, secrets), lambda: found_in(processes, secrets), timeout=10)


def test_data_keys_and_plaintexts_leave_the_servers_memory(sqlite_cloud):
    kms = sqlite_cloud.create_account().kms
    key = create(kms)
    front_end = {"front end": sqlite_cloud.front_end.process.pid}
    servers = front_end | {f"HSM {pid}": pid for pid in running(sqlite_cloud)}
    assert len(servers) > 1 and found_in(front_end, {"control": key.encode()})

    # A later call would overwrite what an earlier one has left, so a scan follows each.
    for length in (32, 1024):
        data_key = kms.generate_data_key(KeyId=key, NumberOfBytes=length)
        assert_gone(servers, {"generated": data_key["Plaintext"]})
        assert_gone(servers, {"decrypted": kms.decrypt(CiphertextBlob=data_key["CiphertextBlob"])["Plaintext"]})
        kms.re_encrypt(CiphertextBlob=data_key["CiphertextBlob"], DestinationKeyId=key)
        assert_gone(servers, {"encrypted again": data_key["Plaintext"]})
    pair = kms.generate_data_key_pair(KeyId=key, KeyPairSpec="ECC_NIST_P256")
    scalar = load_der_private_key(pair["PrivateKeyPlaintext"], None).private_numbers().private_value
    assert_gone(servers, {order: scalar.to_bytes(32, order) for order in ("big", "little")})
    assert_gone(servers, {"random": kms.generate_random(NumberOfBytes=32)["Plaintext"]})

    plaintext = os.urandom(32)
    kms.encrypt(KeyId=key, Plaintext=plaintext)
    kms.close()
    assert_gone(servers, {"submitted": plaintext})

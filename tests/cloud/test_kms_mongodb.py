"""MongoDB's client-side field level encryption, whose libmongocrypt has its own HTTP parser."""

import subprocess
import sys
from pathlib import Path

import pytest
from kms_keys import create
from processes import ROOT, run
from tenant import REGION


@pytest.fixture
def mongo(sqlite_cloud, tmp_path):
    prefix = run(ROOT / "tests/support/setup/conda", "mongodb", "mongodb=7.0.34", timeout=1800).stdout.strip()
    driver = Path(prefix, "pymongo-4.20.3")
    if not driver.exists():
        run(sys.executable, "-m", "pip", "install", "--quiet", "--target", driver, "pymongo[encryption]==4.20.3", timeout=1800)
    sys.path.append(str(driver))
    from pymongo import MongoClient

    address = f"127.{sqlite_cloud.network}.1.2"
    command = [f"{prefix}/bin/mongod", "--dbpath", tmp_path, "--logpath", tmp_path / "log", "--bind_ip", address, "--nounixsocket"]
    with subprocess.Popen(command) as server:
        try:
            with MongoClient(address, serverSelectionTimeoutMS=120_000, directConnection=True) as client:
                yield client
        finally:
            server.kill()


@pytest.mark.slow
def test_a_field_is_encrypted_under_a_kms_key(sqlite_cloud, mongo):
    from bson import Binary, CodecOptions
    from pymongo.encryption import Algorithm, ClientEncryption
    from pymongo.errors import EncryptionError

    account = sqlite_cloud.create_account()
    credentials = {"accessKeyId": account.credentials["AccessKeyId"], "secretAccessKey": account.credentials["SecretAccessKey"]}
    old, new = ({"region": REGION, "key": create(account.kms), "endpoint": sqlite_cloud.front_end.address} for _ in range(2))

    def encryption():
        tls = {"aws": {"tlsCAFile": str(sqlite_cloud.ca), "tlsDisableOCSPEndpointCheck": True}}
        return ClientEncryption({"aws": credentials}, "vault.keys", mongo, CodecOptions(), tls)

    with encryption() as first:
        data_key = first.create_data_key("aws", old)
        mongo.shop.cards.insert_one({"number": first.encrypt("4111", Algorithm.AEAD_AES_256_CBC_HMAC_SHA_512_Random, data_key)})
        first.rewrap_many_data_key({}, "aws", new)
    stored = mongo.shop.cards.find_one()["number"]
    account.kms.disable_key(KeyId=old["key"])
    with encryption() as second:
        assert isinstance(stored, Binary) and second.decrypt(stored) == "4111"
    account.kms.disable_key(KeyId=new["key"])
    with encryption() as third, pytest.raises(EncryptionError, match="DisabledException"):
        third.decrypt(stored)

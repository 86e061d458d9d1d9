"""Heap allocations of a KMS call whose caller and key are cached.

What is counted is every call of the allocator by any thread of a real front end, from one reply to the next on an open connection: TLS,
HTTP, SigV4, the key policy and an IAM policy, the call to a real HSM, the event, and the reply. The HSM's own process is not counted.
Periodic work, such as polling the database and compressing a second's events, adds to some samples, so the tenth percentile is judged.
"""

import base64
import http.client
import json
import socket
import ssl
import struct
from itertools import pairwise
from pathlib import Path

import pytest
from botocore.auth import SigV4Auth
from botocore.awsrequest import AWSRequest
from botocore.credentials import Credentials
from installation import Cloud
from processes import run, wait_for
from tenant import REGION, policy

SAMPLES = 60
CONTEXT = {"EncryptionContext": {"purpose": "test"}}
KMS = {"Action": "kms:*", "Resource": "*"}


@pytest.fixture(scope="module")
def account():
    cloud = Cloud()
    library, count = cloud.directory / "counting_allocator.so", cloud.directory / "allocations"
    run("cc", "-shared", "-fPIC", "-Wall", "-Werror", "-o", library, Path(__file__).with_name("counting_allocator.c"))
    count.write_bytes(bytes(8))
    cloud.front_end.environment = {"LD_PRELOAD": str(library), "ALLOCATION_COUNT": str(count)}
    with cloud:
        yield cloud.create_account()


@pytest.fixture(scope="module")
def user(account):
    return account.create_user("app", KMS)


@pytest.fixture(scope="module")
def key(account):
    return account.kms.create_key()["KeyMetadata"]["Arn"]


def allocations(caller, operation, members):
    cloud, body = caller.cloud, json.dumps(members)
    headers = {"Host": cloud.front_end.address, "Content-Type": "application/x-amz-json-1.1", "X-Amz-Target": f"TrentService.{operation}"}
    request = AWSRequest("POST", cloud.front_end.url, headers, body)
    credentials = Credentials(*(caller.credentials.get(name) for name in ("AccessKeyId", "SecretAccessKey", "SessionToken")))
    SigV4Auth(credentials, "kms", REGION).add_auth(request)
    lines = "".join(f"{name}: {value}\r\n" for name, value in request.headers.items())
    message = f"POST / HTTP/1.1\r\n{lines}Content-Length: {len(body)}\r\n\r\n{body}".encode()

    host, port = cloud.front_end.address.split(":")
    tls, totals, request_ids = ssl.create_default_context(cafile=cloud.ca), [], set()
    with tls.wrap_socket(socket.create_connection((host, port), 60), server_hostname=host) as connection:
        for _ in range(SAMPLES + 1):
            connection.sendall(message)
            response = http.client.HTTPResponse(connection)
            response.begin()
            reply = response.read()
            totals += struct.unpack("Q", (cloud.directory / "allocations").read_bytes())
            assert response.status == 200, reply
            request_ids.add(response.headers["x-amzn-requestid"])
    wait_for(lambda: request_ids <= {event["requestID"] for event in cloud.events()})
    return sorted(after - before for before, after in pairwise(totals))[SAMPLES // 10]


def encryption(key):
    return {"KeyId": key, "Plaintext": base64.b64encode(bytes(32)).decode()}


def test_encrypt_with_an_encryption_context_allocates_at_most_25_times(user, key):
    assert 0 < allocations(user, "Encrypt", encryption(key) | CONTEXT) <= 25


def test_a_role_session_and_an_alias_stay_within_that(account, user, key):
    trust = policy({"Action": "sts:AssumeRole", "Principal": {"AWS": user.identity[0]}})
    role = account.iam.create_role(RoleName="app", AssumeRolePolicyDocument=trust)["Role"]["Arn"]
    account.iam.put_role_policy(RoleName="app", PolicyName="inline", PolicyDocument=policy(KMS))
    account.kms.create_alias(AliasName="alias/app", TargetKeyId=key)
    session = user.using(user.sts.assume_role(RoleArn=role, RoleSessionName="app")["Credentials"])
    assert 0 < allocations(session, "Encrypt", encryption("alias/app")) <= 25


def test_decrypt_and_generate_data_key_allocate_little_more(user, key):
    blob = base64.b64encode(user.kms.encrypt(KeyId=key, Plaintext=bytes(32), **CONTEXT)["CiphertextBlob"]).decode()
    decrypt = allocations(user, "Decrypt", {"CiphertextBlob": blob} | CONTEXT)
    generate = allocations(user, "GenerateDataKey", {"KeyId": key, "KeySpec": "AES_256"} | CONTEXT)
    assert 0 < decrypt <= 27 and 0 < generate <= 27

"""The accounts of `bench/run tenants`, and their requests."""

import contextlib
import http.client
import json
import signal
import ssl
import subprocess
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path
from urllib.parse import urlencode

from botocore.auth import SigV4Auth
from botocore.awsrequest import AWSRequest
from botocore.credentials import Credentials
from installation import Cloud
from kms import CONNECTIONS, CONTEXT, PLAINTEXT, post
from tenant import REGION, policy

VERSIONS = {"ec2": "2016-11-15", "iam": "2010-05-08", "sts": "2011-06-15"}
TARGETS = {"kms": "TrentService", "tagging": "ResourceGroupsTaggingAPI_20170126"}


@dataclass
class Call:
    credentials: Credentials
    action: str
    parameters: dict

    def signed(self, address: str) -> tuple[dict[str, str], str]:
        """The headers and the body. A boto3 client for each principal would take most of the set-up's time."""
        service, operation = self.action.split(":")
        if service in TARGETS:
            headers, body = {"content-type": "application/x-amz-json-1.1", "x-amz-target": f"{TARGETS[service]}.{operation}"}, json.dumps(self.parameters)
        else:
            headers = {"content-type": "application/x-www-form-urlencoded"}
            body = urlencode({"Action": operation, "Version": VERSIONS[service]} | self.parameters)
        request = AWSRequest("POST", f"https://{address}/", headers | {"host": address}, body)
        SigV4Auth(self.credentials, service, REGION).add_auth(request)
        return dict(request.headers), body


@dataclass
class Tenant:
    # By an IAM user, as in `bench/run kms`.
    encrypt: Call
    reads: list[Call]
    writes: list[Call]


def credentials_in(xml: str) -> Credentials:
    return Credentials(*(xml.partition(f"<{name}>")[2].partition("<")[0] for name in ["AccessKeyId", "SecretAccessKey", "SessionToken"]))


def create_tenant(cloud: Cloud) -> Tenant:
    """A role's session may sign and write by the role's policy, and may use the symmetric key only by a grant."""
    account, address = cloud.create_account(), cloud.front_end.address
    connection = http.client.HTTPSConnection(address, context=ssl.create_default_context(cafile=cloud.ca), timeout=60)

    def send(credentials: Credentials, action: str, **parameters: object) -> str:
        headers, body = Call(credentials, action, parameters).signed(address)
        connection.request("POST", "/", body.encode(), headers)
        response = connection.getresponse()
        text = response.read().decode()
        assert response.status == 200, f"{action}: {text}"
        return text

    root, prefix = Credentials(account.credentials["AccessKeyId"], account.credentials["SecretAccessKey"]), f"arn:aws:iam::{account.id}"
    by_user, by_role = ["kms:Encrypt", "sts:AssumeRole"], ["kms:Sign", "kms:CreateKey", "kms:CreateGrant", "kms:TagResource"]
    send(root, "iam:CreateUser", UserName="app")
    send(root, "iam:PutUserPolicy", UserName="app", PolicyName="app", PolicyDocument=policy({"Action": by_user, "Resource": "*"}))
    send(root, "iam:CreateRole", RoleName="app", AssumeRolePolicyDocument=policy({"Action": "sts:AssumeRole", "Principal": {"AWS": f"{prefix}:root"}}))
    send(root, "iam:PutRolePolicy", RoleName="app", PolicyName="app", PolicyDocument=policy({"Action": by_role, "Resource": "*"}))
    user = credentials_in(send(root, "iam:CreateAccessKey", UserName="app"))
    session = credentials_in(send(user, "sts:AssumeRole", RoleArn=f"{prefix}:role/app", RoleSessionName="job"))
    kinds: list[dict] = [{}, {"KeySpec": "ECC_NIST_P256", "KeyUsage": "SIGN_VERIFY"}]
    key, signing_key = ({"KeyId": json.loads(send(session, "kms:CreateKey", **kind))["KeyMetadata"]["KeyId"]} for kind in kinds)

    def grant(context: dict[str, str]) -> dict:
        return key | {"GranteePrincipal": f"{prefix}:role/app", "Operations": ["GenerateDataKey", "Decrypt"], "Constraints": {"EncryptionContextSubset": context}}

    send(session, "kms:CreateGrant", **grant(CONTEXT["EncryptionContext"]))
    data_key = key | {"KeySpec": "AES_256"} | CONTEXT
    blob = json.loads(send(session, "kms:GenerateDataKey", **data_key))["CiphertextBlob"]
    connection.close()
    reads = [
        Call(session, "kms:GenerateDataKey", data_key),
        Call(session, "kms:Decrypt", {"CiphertextBlob": blob} | CONTEXT),
        Call(session, "kms:Sign", signing_key | {"Message": PLAINTEXT, "MessageType": "DIGEST", "SigningAlgorithm": "ECDSA_SHA_256"}),
    ]
    writes = []
    for value in "abcd":
        tags = key | {"Tags": [{"TagKey": "job", "TagValue": value}]}
        writes += [Call(session, "kms:CreateKey", {}), Call(session, "kms:CreateGrant", grant({"volume": value})), Call(session, "kms:TagResource", tags)]
    return Tenant(Call(user, "kms:Encrypt", key | {"Plaintext": PLAINTEXT} | CONTEXT), reads, writes)


class Requests:
    """Signed requests, which stay valid for 15 minutes. One in a hundred is `rare`."""

    def __init__(self, cloud: Cloud, name: str, usual: list[Call], rare: list[Call]) -> None:
        self.url, self.files = cloud.front_end.url, [cloud.directory / f"{name}-{part}" for part in ["usual", "rare"]]
        self.answered = self.failed = 0
        for file, calls in zip(self.files, [usual, rare], strict=True):
            file.write_text("\0".join(post("/", *call.signed(cloud.front_end.address)) for call in calls))

    @contextlib.contextmanager
    def running(self) -> Iterator[dict[str, int]]:
        """Sends them until the block ends, and then fills the yielded dictionary with wrk's totals."""
        options = ["-t1", f"-c{CONNECTIONS}", "-d15m", "--timeout=60", "-s", str(Path(__file__).with_name("tenants.lua"))]
        totals: dict[str, int] = {}
        with subprocess.Popen(["wrk", *options, self.url, "--", *self.files], stdout=subprocess.PIPE, text=True) as wrk:
            try:
                yield totals
            finally:
                wrk.send_signal(signal.SIGINT)
            totals |= json.loads(wrk.communicate()[0].splitlines()[-1])
        self.answered += totals["requests"] - totals["errors"]
        self.failed += totals["errors"]

"""AWS KMS's side of the XKS proxy API, with botocore's signer."""

import base64
import http.client
import json
import uuid

from botocore.auth import SigV4Auth
from botocore.awsrequest import AWSRequest
from botocore.credentials import Credentials
from gateways import CREDENTIALS

METADATA = {
    "awsPrincipalArn": "arn:aws:iam::111122223333:role/app",
    "kmsKeyArn": "arn:aws:kms:eu-west-1:111122223333:key/0f0e0d0c-0b0a-4908-8706-050403020100",
    "kmsOperation": "GenerateDataKey",
    "kmsViaService": "s3",
}


class XksError(Exception):
    """Its text is the status and the error's name."""

    def __init__(self, status, body):
        super().__init__(f"{status} {body['errorName']}")
        self.add_note(body["errorMessage"])


def body(**members):
    """Bytes become Base64, and None omits a member."""
    members = {"requestMetadata": METADATA | {"kmsRequestId": str(uuid.uuid4())}} | members
    return json.dumps({name: value for name, value in members.items() if value is not None}, default=lambda it: base64.b64encode(it).decode())


class AwsKms:
    """One persistent connection to a key store."""

    def __init__(self, gateway, user="aws", *, credential=None, prefix=None, identity=None, version=None):
        self.host, self.path = "{}:{}".format(*gateway.xks), f"{f'/{user}' if prefix is None else prefix}/kms/xks/v1"
        self.credentials = Credentials(*(credential or CREDENTIALS[user]))
        self.connection = http.client.HTTPSConnection(self.host, context=gateway.tls(identity, version), timeout=60)

    def sign(self, path, text, method="POST", service="kms-xks-proxy"):
        request = AWSRequest(method, f"https://{self.host}{self.path}/{path}", {"Content-Type": "application/json"}, text.encode())
        SigV4Auth(self.credentials, service, "eu-west-1").add_auth(request)
        return dict(request.headers)

    def send(self, path, text, headers=None, method="POST"):
        self.connection.request(method, f"{self.path}/{path}", text.encode(), self.sign(path, text, method) if headers is None else headers)
        response = self.connection.getresponse()
        assert response.headers["Content-Type"] == "application/json"
        reply = json.loads(response.read())
        if response.status != 200:
            raise XksError(response.status, reply)
        return reply

    def health(self, **members):
        return self.send("health", body(**{"requestMetadata": {"kmsOperation": "KmsHealthCheck", "kmsRequestId": "1"}} | members))

    def metadata(self, key, **members):
        return self.send(f"keys/{key}/metadata", body(**members))

    def encrypt(self, key, plaintext=b"data key", aad=None, integrity=None, **members):
        fixed = {"encryptionAlgorithm": "AES_GCM", "additionalAuthenticatedData": aad, "ciphertextDataIntegrityValueAlgorithm": integrity}
        reply = self.send(f"keys/{key}/encrypt", body(plaintext=plaintext, **fixed | members))
        return {name: base64.b64decode(value) for name, value in reply.items()}

    def decrypt(self, key, sealed, aad=None):
        members = {name: value for name, value in sealed.items() if name != "ciphertextDataIntegrityValue"}
        reply = self.send(f"keys/{key}/decrypt", body(encryptionAlgorithm="AES_GCM", additionalAuthenticatedData=aad, **members))
        return base64.b64decode(reply["plaintext"])

"""An XKS proxy that shares no code with Casemate, and misbehaves on request. botocore checks its signatures."""

import base64
import contextlib
import hashlib
import json
import os
import ssl
import threading
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

from botocore.auth import SigV4Auth
from botocore.awsrequest import AWSRequest
from botocore.credentials import Credentials
from cryptography.exceptions import InvalidTag
from cryptography.hazmat.primitives.ciphers.aead import AESGCM
from external_stores import PATIENT
from pki import Pki
from processes import loopback_network

URL = "https://xks.test"
FIRST, SECOND = ("A" * 20, "first".ljust(43, "s")), ("B" * 30, "second/+=".ljust(64, "s"))
PARTS = ["ciphertextMetadata", "initializationVector", "ciphertext", "authenticationTag"]


def encode(value):
    return base64.b64encode(value).decode()


def with_integrity(request, reply):
    digest = hashlib.sha256(base64.b64decode(request["additionalAuthenticatedData"]) + b"".join(reply[part] for part in PARTS))
    return reply | {"ciphertextDataIntegrityValue": digest.digest()}


def answer(key_id, operation, request):
    """Every key id names a key. It uses the longest IV and metadata that the API allows."""
    if operation == "health":
        return {"ekmFleetDetails": [{"healthStatus": "UNAVAILABLE"}, {"healthStatus": "DEGRADED"}], "addedLater": 1}
    if operation == "metadata":
        return {"keySpec": "AES_256", "keyUsage": ["WRAP", "DECRYPT", "ENCRYPT"], "keyStatus": "ENABLED"}
    key = AESGCM(hashlib.sha256(key_id.encode()).digest())
    given = {name: base64.b64decode(request.get(name, "")) for name in [*PARTS, "plaintext", "additionalAuthenticatedData"]}
    aad = given["additionalAuthenticatedData"]
    assert request["encryptionAlgorithm"] == "AES_GCM" and len(aad) <= 8192 and len(given["plaintext"] + given["ciphertext"]) <= 4300
    if operation == "decrypt":
        sealed = given["ciphertext"] + given["authenticationTag"]
        return {"plaintext": key.decrypt(given["initializationVector"], sealed, aad + given["ciphertextMetadata"])}
    assert request["ciphertextDataIntegrityValueAlgorithm"] == "SHA_256"
    metadata, iv = os.urandom(20), os.urandom(16)
    sealed = key.encrypt(iv, given["plaintext"], aad + metadata)
    return with_integrity(request, dict(zip(PARTS, [metadata, iv, sealed[:-16], sealed[-16:]], strict=True)))


class Handler(BaseHTTPRequestHandler):
    protocol_version, disable_nagle_algorithm = "HTTP/1.1", True

    def log_message(self, *_):
        pass

    def handle(self):
        self.is_counted = False
        with contextlib.suppress(OSError):
            super().handle()

    def is_authentic(self, body):
        credential, _, signature = (part.split("=")[1] for part in self.headers["authorization"].split(", "))
        access_key_id, _, region, *_ = credential.split("/")
        request = AWSRequest("POST", f"{URL}{self.path}", {name: self.headers[name] for name in ("host", "x-amz-date")}, body)
        request.context["timestamp"] = self.headers["x-amz-date"]
        auth = SigV4Auth(Credentials(access_key_id, self.server.credentials.get(access_key_id, "")), "kms-xks-proxy", region)
        return signature == auth.signature(auth.string_to_sign(request, auth.canonical_request(request)), request)

    def reply(self, body, status=200, **headers):
        body = body if isinstance(body, bytes) else json.dumps(body, default=encode).encode()
        self.send_response(status)
        for name, value in ({"content-length": len(body)} | headers).items():
            self.send_header(name, value)
        self.end_headers()
        self.wfile.write(body)

    def refuse(self, name, status=400):
        self.reply({"errorName": name, "errorMessage": "the proxy's own words"}, status)

    def do_POST(self):
        body = self.rfile.read(int(self.headers["content-length"]))
        # The periodic health checks come at any time, so they are neither counted nor given a fault.
        is_probe = b'"KmsHealthCheck"' in body
        self.server.connections += not (is_probe or self.is_counted)
        self.is_counted = True
        if not self.is_authentic(body):
            return self.refuse("AuthenticationFailedException", 401)
        assert (self.headers["host"], self.headers["content-type"]) in [(it, "application/json") for it in self.server.names]
        *_, key_id, operation = self.path.split("/")
        self.body = json.loads(body)
        if is_probe:
            return self.reply(answer(key_id, operation, self.body))
        self.server.requests.append(self.body)
        try:
            correct = answer(key_id, operation, self.body)
        except InvalidTag:
            return self.refuse("InvalidCiphertextException")
        return self.server.faults.get(self.path.split("/kms/xks/v1")[0], Handler.reply)(self, correct)


class FaultyProxy(ThreadingHTTPServer):
    """`faults` has, by path prefix, a function that gets the handler and the correct reply."""

    request_queue_size = 256
    names = ("xks.test", "impatient.test", "private.test", "second.test", "pair.test", "hasty-pair.test")

    def __init__(self, host, pki):
        super().__init__((host, 0), Handler)
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        context.load_cert_chain(*pki.issue("proxy", hosts=self.names))
        self.socket = context.wrap_socket(self.socket, server_side=True, do_handshake_on_connect=False)
        self.host, self.ca, self.address = host, pki.ca, f"{host}:{self.server_address[1]}"
        self.credentials, self.faults, self.requests, self.connections = dict([FIRST, SECOND]), {}, [], 0

    def server_bind(self):
        # The inherited method asks DNS for the address's name.
        self.socket.bind(self.server_address)
        self.server_address = self.socket.getsockname()

    def endpoint(self, url=URL, **changes):
        """An `[[xks_endpoints]]` table."""
        return {"url": url, "addresses": [self.address], "ca_file": str(self.ca)} | PATIENT | changes


@contextlib.contextmanager
def faulty_proxy(directory):
    with loopback_network() as network, FaultyProxy(f"127.{network}.1.1", Pki(directory / "proxy")) as proxy:
        threading.Thread(target=proxy.serve_forever, args=[0.05], daemon=True).start()
        try:
            yield proxy
        finally:
            proxy.shutdown()

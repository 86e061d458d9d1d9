"""A small OpenID Connect server on loopback. Each first path segment is an issuer of its own."""

import base64
import collections
import contextlib
import hashlib
import json
import secrets
import ssl
import threading
import time
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from urllib.parse import parse_qsl, quote_plus, urlencode, urlsplit

from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.asymmetric import ec, padding, rsa
from cryptography.hazmat.primitives.asymmetric.utils import decode_dss_signature
from processes import run

AUDIENCE, SUBJECT = "sts.amazonaws.com", "system:serviceaccount:shop:api"
CLIENT_ID, CLIENT_SECRET = "console", "a secret+with:symbols"
CURVES = {"ES256": ec.SECP256R1, "ES384": ec.SECP384R1, "ES512": ec.SECP521R1}
DISCOVERY = ".well-known/openid-configuration"


def encode(data):
    return base64.urlsafe_b64encode(data).decode().rstrip("=")


class Key:
    def __init__(self, algorithm="ES256"):
        self.algorithm, self.id = algorithm, secrets.token_hex(8)
        self.private = ec.generate_private_key(CURVES[algorithm]()) if algorithm in CURVES else rsa.generate_private_key(65537, 2048)
        self.width = (self.private.key_size + 7) // 8

    def jwk(self):
        numbers = self.private.public_key().public_numbers()
        if self.algorithm not in CURVES:
            return {"kid": self.id, "kty": "RSA", "n": encode(numbers.n.to_bytes(self.width)), "e": "AQAB"}
        x, y = (encode(it.to_bytes(self.width)) for it in (numbers.x, numbers.y))
        return {"kid": self.id, "kty": "EC", "crv": f"P-{self.private.key_size}", "x": x, "y": y}

    def sign(self, claims, **header):
        header = {"alg": self.algorithm, "kid": self.id} | header
        signed = ".".join(encode(json.dumps(part).encode()) for part in (header, claims))
        digest = getattr(hashes, f"SHA{self.algorithm[2:]}")()
        if self.algorithm in CURVES:
            pair = decode_dss_signature(self.private.sign(signed.encode(), ec.ECDSA(digest)))
            return f"{signed}.{encode(b''.join(it.to_bytes(self.width) for it in pair))}"
        return f"{signed}.{encode(self.private.sign(signed.encode(), padding.PKCS1v15(), digest))}"


class Handler(BaseHTTPRequestHandler):
    def do_GET(self):
        url = urlsplit(self.path)
        form = self.rfile.read(int(self.headers.get("content-length", 0))).decode()
        name, _, resource = url.path[1:].partition("/")
        self.server.requests[name, resource] += 1
        answer = self.server.overrides.get((name, resource))
        status, body = answer or self.server.answer(name, resource, dict(parse_qsl(form or url.query)), self.headers["authorization"])
        self.send_response(status)
        if status == 302:
            self.send_header("location", body)
        body = json.dumps(body).encode()
        self.send_header("content-length", str(len(body)))
        self.end_headers()
        with contextlib.suppress(OSError):
            self.wfile.write(body)

    def do_POST(self):
        self.do_GET()

    def log_message(self, *_):
        pass


class Server(ThreadingHTTPServer):
    """A context manager. Servers with the same directory have the same certificate."""

    def __init__(self, directory):
        super().__init__(("127.0.0.1", 0), Handler)
        self.ca, self.address = directory / "ca.crt", f"127.0.0.1:{self.server_port}"
        if not self.ca.exists():
            new = ["openssl", "req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes"]
            run(*new, "-subj", "/CN=CA", "-addext", "keyUsage=critical,keyCertSign", "-keyout", "ca.key", "-out", "ca.crt", cwd=directory)
            new += ["-addext", "subjectAltName=IP:127.0.0.1", "-addext", "basicConstraints=CA:FALSE", "-CA", "ca.crt", "-CAkey", "ca.key"]
            run(*new, "-subj", "/CN=issuer", "-keyout", "tls.key", "-out", "tls.crt", cwd=directory)
        self.tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        self.tls.load_cert_chain(directory / "tls.crt", directory / "tls.key")
        self.keys, self.connections, self.requests = [Key()], 0, collections.Counter()
        # Answers by issuer and resource; the claims of whoever signs in; the authorization codes.
        self.overrides, self.person, self.codes = {}, {}, {}

    def __enter__(self):
        threading.Thread(target=self.serve_forever, args=[0.05], daemon=True).start()
        return self

    def __exit__(self, *_):
        self.shutdown()
        self.server_close()

    def finish_request(self, request, address):
        self.connections += 1
        with contextlib.suppress(OSError), self.tls.wrap_socket(request, server_side=True) as secured:
            super().finish_request(secured, address)

    def url(self, name):
        return f"https://{self.address}/{name}"

    def claims(self, name, changes=None):
        """A claim that is changed to `None` is left out."""
        now = int(time.time())
        claims = {"iss": self.url(name), "sub": SUBJECT, "aud": [AUDIENCE], "iat": now, "exp": now + 600} | (changes or {})
        return {claim: value for claim, value in claims.items() if value is not None}

    def token(self, name, changes=None):
        return self.keys[0].sign(self.claims(name, changes))

    def document(self, name):
        url = self.url(name)
        return {"issuer": url, "jwks_uri": f"{url}/keys", "authorization_endpoint": f"{url}/authorize", "token_endpoint": f"{url}/token"}

    def key_set(self):
        return {"keys": [key.jwk() for key in self.keys]}

    def answer(self, name, resource, fields, authorization):
        if resource == DISCOVERY:
            return 200, self.document(name)
        if resource == "keys" or (resource, authorization) == ("private-keys", "Bearer reader"):
            return 200, self.key_set()
        if resource == "authorize" and "openid" in fields["scope"].split():
            self.codes[code := secrets.token_hex()] = fields
            return 302, f"{fields['redirect_uri']}?{urlencode({'code': code, 'state': fields['state']})}"
        if resource == "token":
            return self.redeem(name, fields, authorization)
        return 403, {}

    def redeem(self, name, fields, authorization):
        if authorization != "Basic " + base64.b64encode(f"{CLIENT_ID}:{quote_plus(CLIENT_SECRET)}".encode()).decode():
            return 401, {"error": "invalid_client"}
        # As at Okta.
        if "client_id" in fields:
            return 401, {"error": "invalid_request"}
        asked = self.codes.pop(fields["code"], {})
        challenge = encode(hashlib.sha256(fields["code_verifier"].encode()).digest())
        if (asked.get("code_challenge"), asked.get("redirect_uri")) != (challenge, fields["redirect_uri"]):
            return 400, {"error": "invalid_grant"}
        return 200, {"id_token": self.token(name, {"aud": CLIENT_ID, "nonce": asked["nonce"]} | self.person)}

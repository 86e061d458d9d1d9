"""docs/operate/front-ends.md: listed balancers pass on the addresses of their clients."""

import contextlib
import http.client
import ipaddress
import socket
import ssl
import struct

import pytest
from botocore.auth import SigV4Auth
from botocore.awsrequest import AWSRequest
from botocore.credentials import Credentials
from installation import Cloud
from processes import wait_for
from tenant import REGION

pytestmark = pytest.mark.slow

BALANCER, OTHER = "127.0.0.5", "127.0.0.6"
SIGNATURE = b"\r\n\r\n\0\r\nQUIT\n"
ALLOWED = ["192.0.2.7", "2001:db8::7"]


def version_1(client):
    return f"PROXY TCP{ipaddress.ip_address(client).version} {client} {client} 50000 8443\r\n".encode()


def version_2(client, extensions=b""):
    address = ipaddress.ip_address(client).packed
    body = address + bytes(len(address)) + struct.pack("!HH", 50000, 8443) + extensions
    return SIGNATURE + struct.pack("!BBH", 0x21, 0x11 if len(address) == 4 else 0x21, len(body)) + body


@pytest.fixture(scope="module")
def user():
    with Cloud(proxy_protocol_from=[f"{BALANCER}/32"]) as cloud:
        yield cloud.create_account().create_user("app", {"Action": "kms:*", "Resource": "*", "Condition": {"IpAddress": {"aws:SourceIp": ALLOWED}}})


def list_keys(user, source, header, flags=0):
    """Returns whether the policy allows the call, and the address in its event."""
    cloud = user.cloud
    request = AWSRequest("POST", cloud.front_end.url, {"X-Amz-Target": "TrentService.ListKeys", "Content-Type": "application/x-amz-json-1.1"}, b"{}")
    SigV4Auth(Credentials(user.credentials["AccessKeyId"], user.credentials["SecretAccessKey"]), "kms", REGION).add_auth(request)
    with contextlib.closing(http.client.HTTPConnection(cloud.front_end.address, timeout=60, source_address=(source, 0))) as connection:
        connection.connect()
        for byte in header:
            connection.sock.send(bytes([byte]), flags)
        connection.sock = ssl.create_default_context(cafile=cloud.ca).wrap_socket(connection.sock, server_hostname=connection.host)
        connection.request("POST", "/", request.body, dict(request.headers))
        response = connection.getresponse()
    (event,) = wait_for(lambda: [it for it in cloud.events() if it["requestID"] == response.headers["x-amzn-requestid"]])
    return response.status == 200, event["sourceIPAddress"]


@pytest.mark.parametrize("flags", [0, socket.MSG_MORE], ids=["in pieces", "in one segment with the handshake"])
def test_policies_and_events_get_the_address_in_the_header(user, flags):
    for header, client in [
        *((version(client), client) for version in (version_1, version_2) for client in (*ALLOWED, "198.51.100.1")),
        (version_2("::ffff:192.0.2.7", extensions=struct.pack("!BH", 4, 600) + bytes(600)), "192.0.2.7"),
        (b"PROXY UNKNOWN\r\n", BALANCER),
        (SIGNATURE + b"\x20\0\0\0", BALANCER),
        (SIGNATURE + b"\x20\x11\0\0", BALANCER),
        (version_2(ALLOWED[0]).replace(b"\x21\x11", b"\x20\xff"), BALANCER),
    ]:
        assert list_keys(user, BALANCER, header, flags) == (client in ALLOWED, client)


def test_only_a_balancer_sends_a_header_and_it_sends_exactly_one(user):
    for source, header in [
        (OTHER, version_1(ALLOWED[0])),
        (OTHER, version_2(ALLOWED[0])),
        (BALANCER, b""),
        (BALANCER, version_2("198.51.100.1") + version_2(ALLOWED[0])),
        (BALANCER, b"PROXY TCP4 " + b"1" * 200),
        (BALANCER, SIGNATURE + b"\x21\x11\0\0"),
    ]:
        with pytest.raises((ssl.SSLError, ConnectionError)):
            list_keys(user, source, header, socket.MSG_MORE)
    assert list_keys(user, OTHER, b"") == (False, OTHER)

"""External key stores, against a proxy that misbehaves on request."""

import base64
import contextlib
import json
import os
import socket
import threading
import time
from concurrent.futures import ThreadPoolExecutor

import pytest
from external_stores import connected_store, create_external_store, credential, external_key
from faulty_proxy import FIRST, SECOND, URL, faulty_proxy, with_integrity
from installation import Cloud, toml
from kms_keys import assert_decrypts, connect, create, encrypt, make_due, state
from moving_files import stored_bytes
from pki import Pki
from processes import BIN, run, wait_for
from tenant import policy, refused
from visitor import visit

FAILS = "KMSInvalidStateException"
UNREACHABLE, INVALID = "XksProxyUriUnreachableException", "XksProxyInvalidResponseException"
MISCONFIGURED = "XksProxyInvalidConfigurationException"


@pytest.fixture(scope="module")
def proxy(tmp_path_factory):
    with faulty_proxy(tmp_path_factory.mktemp("xks")) as proxy:
        yield proxy


@pytest.fixture(scope="module")
def twin(tmp_path_factory):
    """It has the same keys as the first proxy."""
    with faulty_proxy(tmp_path_factory.mktemp("xks")) as twin:
        yield twin


@pytest.fixture(scope="module")
def cloud(proxy, twin, tmp_path_factory):
    both = tmp_path_factory.mktemp("xks") / "both.crt"
    both.write_text(proxy.ca.read_text() + twin.ca.read_text())
    pair = {"addresses": [proxy.address, twin.address], "ca_file": str(both)}
    # One port refuses connections, and the other accepts them and says nothing.
    with socket.socket() as closed, socket.create_server((proxy.host, 0)) as silent:
        closed.bind((proxy.host, 0))
        dead, mute = (f"{proxy.host}:{it.getsockname()[1]}" for it in (closed, silent))
        endpoints = [
            proxy.endpoint(),
            proxy.endpoint("https://second.test", addresses=[dead, proxy.address]),
            proxy.endpoint("https://pair.test", **pair),
            proxy.endpoint("https://hasty-pair.test", **pair, timeout_ms=6000),
            proxy.endpoint("https://impatient.test", timeout_ms=2000),
            proxy.endpoint("https://private.test", accounts=["111122223333"]),
            proxy.endpoint("https://dead.test", addresses=[dead]),
            proxy.endpoint("https://mute.test", addresses=[mute], timeout_ms=100),
            proxy.endpoint("https://unnamed.test"),
            proxy.endpoint("https://foreign.test", ca_file=str(Pki(tmp_path_factory.mktemp("xks") / "foreign").ca)),
        ]
        with Cloud(xks_endpoints=endpoints) as cloud:
            yield cloud


@pytest.fixture(scope="module")
def account(cloud):
    return cloud.create_account()


@pytest.fixture(scope="module")
def second_account(cloud):
    return cloud.create_account()


@pytest.fixture(scope="module")
def victim(cloud):
    """A client, its store with the prefix /victim, a key in that, and a ciphertext."""
    kms = cloud.create_account().kms
    store = connected_store(kms, URL, "/victim", FIRST)
    key = external_key(kms, store)
    return kms, store, key, encrypt(kms, key)


@contextlib.contextmanager
def fault(proxy, action, prefix="/victim"):
    proxy.faults[prefix] = action
    try:
        yield
    finally:
        del proxy.faults[prefix]


@contextlib.contextmanager
def revoked(proxy, pair):
    del proxy.credentials[pair[0]]
    try:
        yield
    finally:
        proxy.credentials.update([pair])


def test_the_life_of_an_external_key_store(cloud, proxy, account, second_account):
    kms = account.kms
    store = create_external_store(kms, URL, "/life", FIRST)
    named = {"CustomKeyStoreId": store}
    (entry,) = kms.describe_custom_key_stores(CustomKeyStoreName="/life")["CustomKeyStores"]
    assert (entry["CustomKeyStoreType"], entry["ConnectionState"]) == ("EXTERNAL_KEY_STORE", "DISCONNECTED")
    assert entry["XksProxyConfiguration"] == {"Connectivity": "PUBLIC_ENDPOINT", "AccessKeyId": FIRST[0], "UriEndpoint": URL, "UriPath": "/life/kms/xks/v1"}
    with refused("CustomKeyStoreNameInUseException"):
        create_external_store(kms, URL, "/other", FIRST, CustomKeyStoreName="/life")
    with refused("XksProxyUriInUseException"):
        create_external_store(kms, URL, "/life", FIRST, CustomKeyStoreName="other")
    with refused("CustomKeyStoreInvalidStateException"):
        external_key(kms, store)
    assert connect(kms, store) == "CONNECTED"
    for verb in "connect", "disconnect", "update", "delete":
        with refused("CustomKeyStoreNotFoundException"):
            getattr(second_account.kms, f"{verb}_custom_key_store")(**named)
    for client in second_account.kms, account.client("kms", "eu-west-1"):
        with refused("CustomKeyStoreNotFoundException"):
            external_key(client, store)

    created = kms.create_key(Origin="EXTERNAL_KEY_STORE", XksKeyId="outer", **named)["KeyMetadata"]
    key = created["Arn"]
    assert created == kms.describe_key(KeyId=key)["KeyMetadata"] and created["XksKeyConfiguration"] == {"Id": "outer"}
    with refused("XksKeyAlreadyInUseException"):
        external_key(kms, store)
    blob = encrypt(kms, key)
    kms.update_custom_key_store(**named, **credential(SECOND), NewCustomKeyStoreName="renamed")
    with refused("XksProxyIncorrectAuthenticationCredentialException"):
        kms.update_custom_key_store(**named, **credential((FIRST[0], SECOND[1])))
    with refused("CustomKeyStoreInvalidStateException"):
        kms.update_custom_key_store(**named, XksProxyUriEndpoint="https://second.test")
    with revoked(proxy, FIRST):
        assert_decrypts(kms, blob)

    kms.disconnect_custom_key_store(**named)
    assert state(kms, key) == "Unavailable"
    with refused(FAILS, "is unavailable"):
        kms.decrypt(CiphertextBlob=blob)
    with refused("CustomKeyStoreHasCMKsException"):
        kms.delete_custom_key_store(**named)
    kms.update_custom_key_store(**named, XksProxyUriEndpoint="https://second.test", XksProxyVpcEndpointServiceName="")
    assert connect(kms, store) == "CONNECTED"
    assert_decrypts(kms, blob)
    kms.schedule_key_deletion(KeyId=key)
    make_due(cloud, key, "$.deletion.at")
    wait_for(lambda: not kms.list_keys()["Keys"])
    again = external_key(kms, store)
    kms.schedule_key_deletion(KeyId=again)
    make_due(cloud, again, "$.deletion.at")
    wait_for(lambda: not kms.list_keys()["Keys"])
    with refused("CustomKeyStoreInvalidStateException"):
        kms.delete_custom_key_store(**named)
    kms.disconnect_custom_key_store(**named)
    kms.delete_custom_key_store(**named)
    assert kms.describe_custom_key_stores()["CustomKeyStores"] == []

    def events():
        found = {it["eventName"]: it for it in cloud.events() if store in json.dumps(it) and "errorCode" not in it}
        return found if {"DeleteCustomKeyStore", "Decrypt"} <= set(found) else None

    found = wait_for(events)
    assert found["Decrypt"]["additionalEventData"] == {"customKeyStoreId": store, "xksKeyId": "outer"}
    assert found["CreateCustomKeyStore"]["requestParameters"]["xksProxyUriEndpoint"] == URL
    assert found["CreateKey"]["responseElements"]["keyMetadata"]["xksKeyConfiguration"] == {"id": "outer"}
    assert found["Decrypt"]["requestID"] in [it["requestMetadata"]["kmsRequestId"] for it in proxy.requests]
    written = json.dumps(cloud.events()).encode() + stored_bytes(cloud.directory, "log-*", "metadata.sqlite*")
    assert FIRST[1].encode() not in written and SECOND[1].encode() not in written


def test_every_operation_encrypts_twice_over_one_connection(proxy, victim):
    kms, store, key, _ = victim
    plaintext, context = os.urandom(4096), {"EncryptionContext": {f"{it:04}": "open" for it in range(1024)}}
    blob, connections = kms.encrypt(KeyId=key, Plaintext=plaintext, **context)["CiphertextBlob"], proxy.connections
    seen = proxy.requests[-1]
    inner = base64.b64decode(seen["plaintext"])
    assert plaintext[:16] not in inner and inner[:32] not in blob and len(blob) == 4096 + 114 + 3 + 20 + 16 + 16
    assert seen["requestMetadata"].items() >= {"kmsKeyArn": key, "kmsOperation": "Encrypt", "awsPrincipalArn": f"arn:aws:iam::{key.split(':')[4]}:root"}.items()
    assert kms.decrypt(CiphertextBlob=blob, **context)["Plaintext"] == plaintext
    # The proxy's owner has the inner layer, which alone is no ciphertext.
    for cut in blob[:53] + inner, blob[:53], blob[:80]:
        with refused("InvalidCiphertextException"):
            kms.decrypt(CiphertextBlob=cut, **context)
    with refused(FAILS, "rejects the ciphertext"):
        kms.decrypt(CiphertextBlob=blob)

    generated = kms.generate_data_key(KeyId=key, KeySpec="AES_256")
    assert kms.decrypt(CiphertextBlob=generated["CiphertextBlob"])["Plaintext"] == generated["Plaintext"]
    blob = kms.generate_data_key_without_plaintext(KeyId=key, NumberOfBytes=7)["CiphertextBlob"]
    assert len(kms.decrypt(CiphertextBlob=blob)["Plaintext"]) == 7
    blob = encrypt(kms, create(kms))
    for destination in key, external_key(kms, store, "second"), create(kms):
        blob = kms.re_encrypt(CiphertextBlob=blob, DestinationKeyId=destination)["CiphertextBlob"]
        assert_decrypts(kms, blob)
    assert proxy.connections == connections
    for call, request in [
        (kms.generate_data_key_pair, {"KeyId": key, "KeyPairSpec": "ECC_NIST_P256"}),
        (kms.enable_key_rotation, {"KeyId": key}),
        (kms.rotate_key_on_demand, {"KeyId": key}),
        (kms.generate_random, {"NumberOfBytes": 1, "CustomKeyStoreId": store}),
        (kms.create_key, {"Origin": "AWS_CLOUDHSM", "CustomKeyStoreId": store}),
        (kms.create_key, {"Origin": "EXTERNAL_KEY_STORE", "CustomKeyStoreId": store, "XksKeyId": "x", "MultiRegion": True}),
    ]:
        with refused("UnsupportedOperationException"):
            call(**request)


def test_bad_requests_and_unlisted_endpoints_reach_no_proxy(proxy, victim):
    (kms, store, *_), before = victim, (proxy.connections, len(proxy.requests))
    for code, changes in [
        (MISCONFIGURED, {"XksProxyUriEndpoint": f"https://{proxy.host}"}),
        (MISCONFIGURED, {"XksProxyUriEndpoint": "https://xks.test.test"}),
        (MISCONFIGURED, {"XksProxyUriEndpoint": "https://private.test"}),
        ("ValidationException", {"XksProxyUriEndpoint": f"https://{proxy.address}"}),
        ("ValidationException", {"XksProxyUriEndpoint": "http://xks.test"}),
        ("ValidationException", {"XksProxyUriPath": "/a/../kms/xks/v1"}),
        ("ValidationException", {"XksProxyUriPath": "/a\r\nb/kms/xks/v1"}),
        ("ValidationException", {"XksProxyUriPath": "/kms/xks/v2"}),
        ("ValidationException", {"XksProxyConnectivity": None}),
        ("ValidationException", {"CustomKeyStoreType": None}),
        ("ValidationException", {"KeyStorePassword": "kmspassword"}),
        ("ValidationException", credential((FIRST[0], "short"))),
        ("UnsupportedOperationException", {"XksProxyConnectivity": "VPC_ENDPOINT_SERVICE"}),
    ]:
        with refused(code):
            create_external_store(kms, URL, "/bad", FIRST, **changes)
    for name in "..", "a/b", "a b", "a?":
        with refused("ValidationException", "XksKeyId"):
            external_key(kms, store, name)
    for request in {"XksKeyId": "x"}, {"Origin": "EXTERNAL_KEY_STORE", "CustomKeyStoreId": store}:
        with refused("ValidationException", "XksKeyId"):
            kms.create_key(**request)
    assert (proxy.connections, len(proxy.requests)) == before


def test_a_proxy_that_is_dead_silent_or_not_authentic_is_named(second_account):
    for name, message in [("dead", "connection refused"), ("mute", "in time"), ("unnamed", "not valid for name"), ("foreign", "UnknownIssuer")]:
        with refused(UNREACHABLE, message):
            create_external_store(second_account.kms, f"https://{name}.test", "/a", FIRST)


def refusing(name):
    return lambda handler, _: handler.refuse(name)


def changing(**members):
    return lambda handler, reply: handler.reply(reply | members)


def test_a_failed_health_check_has_the_codes_of_aws(proxy, second_account):
    kms = second_account.kms
    store = create_external_store(kms, URL, "/health", FIRST)
    for action, error, code in [
        (refusing("AuthenticationFailedException"), "XksProxyIncorrectAuthenticationCredentialException", "INVALID_CREDENTIALS"),
        (refusing("AccessDeniedException"), MISCONFIGURED, "XKS_PROXY_ACCESS_DENIED"),
        (refusing("InvalidUriPathException"), MISCONFIGURED, "XKS_PROXY_INVALID_CONFIGURATION"),
        (refusing("DependencyTimeoutException"), UNREACHABLE, "XKS_PROXY_TIMED_OUT"),
        (refusing("InternalException"), INVALID, "XKS_PROXY_INVALID_RESPONSE"),
        (changing(ekmFleetDetails=[]), INVALID, "XKS_PROXY_INVALID_RESPONSE"),
        (changing(ekmFleetDetails=[{"healthStatus": "UNAVAILABLE"}]), UNREACHABLE, "XKS_PROXY_NOT_REACHABLE"),
    ]:
        with fault(proxy, action, "/health"):
            with refused(error):
                kms.update_custom_key_store(CustomKeyStoreId=store, **credential(SECOND))
            assert connect(kms, store) == code
        with refused("CustomKeyStoreInvalidStateException", "FAILED"):
            kms.connect_custom_key_store(CustomKeyStoreId=store)
        kms.disconnect_custom_key_store(CustomKeyStoreId=store)
    assert connect(kms, store) == "CONNECTED"


def test_an_unsuitable_external_key_is_refused(proxy, victim):
    kms, store, *_ = victim
    for action, code in [
        (refusing("KeyNotFoundException"), "XksKeyNotFoundException"),
        (refusing("ThrottlingException"), "CustomKeyStoreInvalidStateException"),
        (changing(keySpec="AES_128"), "XksKeyInvalidConfigurationException"),
        (changing(keyUsage=["ENCRYPT"]), "XksKeyInvalidConfigurationException"),
        (changing(keyStatus="DISABLED"), "XksKeyInvalidConfigurationException"),
    ]:
        with fault(proxy, action), refused(code):
            external_key(kms, store, "unsuitable")


def consistently(**members):
    """The integrity value fits the changed members."""
    return lambda handler, reply: handler.reply(with_integrity(handler.body, reply | members))


def echo(handler, reply):
    consistently(ciphertext=base64.b64decode(handler.body["plaintext"]))(handler, reply)


def endless(handler, _):
    handler.wfile.write(b"HTTP/1.1 200 OK\r\n\r\n")
    while True:
        handler.wfile.write(b" " * 4096)


def hang_up(handler, _):
    handler.close_connection = True


def test_no_wrong_reply_becomes_a_ciphertext_or_a_plaintext(proxy, victim):
    kms, _, key, blob = victim
    with socket.create_server((proxy.host, 0)) as elsewhere:
        location = f"https://{proxy.host}:{elsewhere.getsockname()[1]}/"
        for action, message in [
            (changing(authenticationTag=bytes(16)), "integrity value"),
            (changing(ciphertextMetadata=b""), "integrity value"),
            (changing(ciphertextDataIntegrityValue=None), "integrity value"),
            (consistently(ciphertext=b"short"), "ciphertext has a wrong length"),
            (consistently(initializationVector=bytes(8)), "wrong length"),
            (consistently(authenticationTag=bytes(12)), "wrong length"),
            (consistently(ciphertextMetadata=bytes(21)), "wrong length"),
            (echo, "not encrypted"),
            (changing(ciphertext="not Base64"), "not the JSON"),
            (lambda handler, _: handler.reply(b"[" * 20_000), "not the JSON"),
            (lambda handler, _: handler.reply(b"<html>", 502), "names no error"),
            (lambda handler, reply: handler.reply(reply, 307, location=location), "redirect"),
            (lambda handler, reply: handler.reply(reply, padding="x" * 33_000), "headers are too large"),
            (lambda handler, reply: handler.reply(reply, padding="x" * 100_000), "headers are too large"),
            (lambda handler, _: handler.wfile.write(b"SSH-2.0\r\n\r\n"), "not HTTP"),
            (endless, "too large"),
            (hang_up, "cannot be reached"),
            (refusing("InvalidStateException"), "disabled."),
        ]:
            with fault(proxy, action), refused(FAILS, message):
                encrypt(kms, key)
        elsewhere.setblocking(False)
        with pytest.raises(BlockingIOError):
            elsewhere.accept()
    kms.encrypt(KeyId=key, Plaintext=b"forged", EncryptionContext={"other": ""})
    other = base64.b64decode(proxy.requests[-1]["plaintext"])
    for plaintext, message in [(b"short", "wrong length"), (bytes(len(other)), "did not encrypt"), (other, "did not encrypt")]:
        with fault(proxy, changing(plaintext=plaintext)), refused(FAILS, message):
            kms.decrypt(CiphertextBlob=blob)

    def hang_up_once(handler, reply):
        proxy.faults["/victim"] = changing()
        hang_up(handler, reply)

    assert_decrypts(kms, blob)
    with fault(proxy, hang_up_once):
        assert_decrypts(kms, blob)


@pytest.mark.slow
def test_a_reply_that_never_ends_meets_the_deadline(cloud, proxy):
    kms, closed = cloud.create_account().kms, threading.Event()
    key = external_key(kms, connected_store(kms, "https://impatient.test", "/drip", FIRST))

    def drip(handler, _):
        handler.wfile.write(b"HTTP/1.1 200 OK\r\ncontent-length: 30000\r\n\r\n")
        try:
            while not closed.wait(0.1):
                handler.wfile.write(b" ")
        finally:
            closed.set()

    with fault(proxy, drip, "/drip"), refused(FAILS, "did not respond in time"):
        encrypt(kms, key)
    wait_for(closed.is_set)
    assert_decrypts(kms, encrypt(kms, key))


@pytest.mark.slow
def test_a_stalled_proxy_has_bounded_connections_and_delays_nobody_else(cloud, proxy, victim):
    tenant, release, stalled = cloud.create_account().kms, threading.Event(), []
    key, waiting = external_key(tenant, connected_store(tenant, URL, "/stall", FIRST)), create_external_store(tenant, URL, "/stall-too", FIRST)

    def stall(handler, reply):
        stalled.append(handler)
        release.wait()
        handler.reply(reply)

    with fault(proxy, stall, "/stall"), fault(proxy, stall, "/stall-too"), ThreadPoolExecutor(141) as pool:
        try:
            connecting = pool.submit(connect, tenant, waiting)
            wait_for(lambda: stalled)
            calls = [pool.submit(encrypt, tenant, key) for _ in range(140)]
            wait_for(lambda: len(stalled) >= 128)
            assert_decrypts(tenant, encrypt(tenant, create(tenant)))
            assert_decrypts(victim[0], victim[3])
            assert_decrypts(victim[0], encrypt(victim[0], external_key(victim[0], connected_store(victim[0], URL, "/meanwhile", FIRST))))
            assert len(stalled) == 128 and not any(call.done() for call in [connecting, *calls])
        finally:
            release.set()
        assert connecting.result() == "CONNECTED" and all(call.result() for call in calls)


def unavailable(handler, _):
    handler.reply(b"<html>", 503)


def failing(cloud, url):
    """The cause for each address of the endpoint that `status` reports."""
    findings = json.loads(cloud.command("status", "--json", check=False).stdout)["findings"]
    return {it["summary"].split()[-2]: it["cause"] for it in findings if f"XKS proxy {url} " in it["summary"]}


def test_calls_avoid_a_proxy_that_answers_503_and_it_is_reported(cloud, proxy, twin):
    kms, url = cloud.create_account().kms, "https://pair.test"
    key = external_key(kms, connected_store(kms, url, "/pair", FIRST))
    seen, started = len(twin.requests), time.monotonic()
    with fault(twin, unavailable, "/pair"):
        for _ in range(50):
            assert_decrypts(kms, encrypt(kms, key))
        assert 1 <= len(twin.requests) - seen <= 1 + (time.monotonic() - started) / 10
        assert list(failing(cloud, url)) == [twin.address] and cloud.front_end.metrics()["xks_proxies_failing"] >= 1
        with fault(proxy, unavailable, "/pair"), refused(FAILS, "invalid response"):
            encrypt(kms, key)
        assert set(failing(cloud, url)) == {proxy.address, twin.address}
    seen = len(proxy.requests + twin.requests)
    denial = refusing("AccessDeniedException")
    with fault(proxy, denial, "/pair"), fault(twin, denial, "/pair"), refused(FAILS, "denies access"):
        encrypt(kms, key)
    assert len(proxy.requests + twin.requests) == seen + 1, "a denial is not taken to another proxy"


@pytest.mark.slow
def test_calls_survive_each_fault_of_one_proxy_and_return_to_it(cloud, proxy, twin):
    kms, url, release = cloud.create_account().kms, "https://hasty-pair.test", threading.Event()
    key = external_key(kms, connected_store(kms, url, "/hasty", FIRST))
    try:
        for broken, cause in [
            (fault(twin, lambda *_: release.wait(), "/hasty"), "in time"),
            (revoked(twin, FIRST), "credential"),
            (fault(twin, changing(authenticationTag=bytes(16)), "/hasty"), "integrity value"),
        ]:
            with broken:
                assert all(encrypt(kms, key) for _ in range(4))
                assert cause in failing(cloud, url)[twin.address]
            wait_for(lambda: encrypt(kms, key) and not failing(cloud, url))
    finally:
        release.set()

    def slow(handler, reply):
        time.sleep(3.2)
        handler.reply(reply)

    with fault(proxy, slow, "/hasty"), fault(twin, slow, "/hasty"):
        assert encrypt(kms, key), "a proxy may take more than its share of the time"
    with revoked(proxy, FIRST), revoked(twin, FIRST), refused(FAILS, "credential"):
        encrypt(kms, key)
    assert not failing(cloud, url), "a key store's wrong credential is no fault of a proxy"


def test_a_federated_user_reaches_the_proxy_under_its_own_arn(cloud, proxy):
    owner, everything = cloud.create_account(), {"Action": "*", "Resource": "*"}
    store = connected_store(owner.kms, URL, "/federated", FIRST)
    issued = owner.create_user("broker", everything).sts.get_federation_token(Name="guest", Policy=policy(everything))
    kms = owner.using(issued["Credentials"]).kms
    encrypt(kms, external_key(kms, store))
    seen = [(it["requestMetadata"]["kmsOperation"], it["requestMetadata"]["awsPrincipalArn"]) for it in proxy.requests[-2:]]
    assert seen == [(operation, issued["FederatedUser"]["Arn"]) for operation in ("CreateKey", "Encrypt")]


def test_the_console_manages_an_external_key_store(cloud):
    account = cloud.create_account()
    visitor, form = visit(account), "key-stores/new/external"
    fields = {"action": "create-external", "name": "<b>", "endpoint": URL, "path": "/console/kms/xks/v1", "proxy_access_key_id": FIRST[0]}
    assert visitor.get(form).find("input", name="proxy_secret", type="password")
    page = visitor.post(form, **fields, proxy_secret=SECOND[1])
    assert "rejects the key store's credential" in page.text and page.find("input", value=URL) and SECOND[1] not in page.body
    own = visitor.submit(form, **fields, proxy_secret=FIRST[1])
    store = account.kms.describe_custom_key_stores()["CustomKeyStores"][0]["CustomKeyStoreId"]
    visitor.submit(own, action="proxy", endpoint="https://second.test", path="/moved/kms/xks/v1", proxy_secret="")
    visitor.submit(own, action="connect")
    visitor.submit(own, action="proxy", proxy_access_key_id=SECOND[0], proxy_secret=SECOND[1])
    assert visitor.get("key-stores").find("a", href=own)
    page = visitor.get(own)
    assert all(it in page.text for it in ("https://second.test/moved/kms/xks/v1", SECOND[0], "Connected", "<b>")) and not page.find("b")
    assert visitor.get("keys/new").find("input", name="xks_key_id")
    fields = {"type": "ENCRYPT_DECRYPT SYMMETRIC_DEFAULT", "store": store}
    field, message = visitor.post("keys/new", **fields).complaint
    assert field == "xks_key_id" and "needs an external key ID" in message
    path = visitor.submit("keys/new", **fields, xks_key_id="from-console")
    assert "from-console" in visitor.get(path).text and "cannot be rotated" in visitor.get(f"{path}/rotation").text
    assert_decrypts(account.kms, encrypt(account.kms, path.split("/")[-1]))


@pytest.mark.slow
def test_a_wrong_list_of_endpoints_stops_the_front_end(cloud, proxy):
    config = cloud.directory / "wrong.toml"
    for endpoints, message in [
        ([proxy.endpoint(f"{URL}:443")], "a port belongs in `addresses`"),
        ([proxy.endpoint(addresses=["xks.test:443"])], "takes IP addresses"),
        ([proxy.endpoint(addresses=[])], "needs an IP address"),
        ([proxy.endpoint(accounts=["1"])], "12 digits"),
        ([proxy.endpoint(timeout_ms=0)], "`timeout_ms`"),
        ([proxy.endpoint(ca_file="absent.crt")], "absent.crt"),
        ([proxy.endpoint(), proxy.endpoint("https://XKS.test")], "entry 2: https://XKS.test is listed twice"),
    ]:
        config.write_text(toml(cloud.settings | {"listen": f"127.{cloud.network}.1.1:8450", "xks_endpoints": endpoints}))
        done = run(BIN / "casemate-cloud", "serve", "--config", config, check=False)
        assert done.returncode == 2 and message in done.stderr, done

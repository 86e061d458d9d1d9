"""Shorthands for external key stores."""

from kms_keys import connect, create

# Tests on a busy machine must not meet the default.
PATIENT = {"timeout_ms": 30_000}


def gateway_endpoint(gateway):
    """An `[[xks_endpoints]]` table. The name is in the gateway's certificate, but resolves to another address."""
    return {"url": "https://localhost", "addresses": [f"{gateway.xks[0]}:{gateway.xks[1]}"], "ca_file": str(gateway.ca)} | PATIENT


def credential(pair):
    return {"XksProxyAuthenticationCredential": dict(zip(["AccessKeyId", "RawSecretAccessKey"], pair, strict=True))}


def create_external_store(kms, url, prefix, pair, **changes):
    request = {"CustomKeyStoreName": prefix, "CustomKeyStoreType": "EXTERNAL_KEY_STORE", "XksProxyConnectivity": "PUBLIC_ENDPOINT"}
    request |= {"XksProxyUriEndpoint": url, "XksProxyUriPath": f"{prefix}/kms/xks/v1"} | credential(pair) | changes
    return kms.create_custom_key_store(**{name: it for name, it in request.items() if it is not None})["CustomKeyStoreId"]


def connected_store(kms, *proxy):
    store = create_external_store(kms, *proxy)
    assert connect(kms, store) == "CONNECTED"
    return store


def external_key(kms, store, xks_key_id="outer"):
    return create(kms, Origin="EXTERNAL_KEY_STORE", CustomKeyStoreId=store, XksKeyId=xks_key_id)

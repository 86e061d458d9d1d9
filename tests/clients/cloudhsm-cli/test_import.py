"""Private keys, certificates and PKCS#12 files, as PKCS#11 and JCE clients then see them."""

import os
import re

import pytest
from hsm import ALICE, b64, openssl, read, run, write

EC = "ec -pkeyopt ec_paramgen_curve:P-256"


def issue(name, issuer=None, key=EC):
    signer = f"-CA {issuer}.crt -CAkey {issuer}.key" if issuer else ""
    openssl(f"req -x509 -newkey {key} -nodes -keyout {name}.key -subj /CN={name} {signer} -out {name}.crt")


def objects(hsm):
    return run("casemate key list --max-items 0", env=hsm.cli().env | {"CASEMATE_ROLE": ALICE[0], "CASEMATE_PIN": ALICE[1]}).stdout


def key_stores(hsm, alias):
    """The chain of a private key entry in the JCE provider's KeyStore, and in that of SunPKCS11."""
    write("pkcs11.cfg", f"name = hsm\nlibrary = {os.environ['MODULE']}\n".encode())
    common = f"keytool -J-XX:TieredStopAtLevel=1 -list -rfc -alias {alias} -keystore NONE -storepass {ALICE[1]}"
    for provider in (
        f"-J-cp -J{os.environ['JCE_JAR']} -providerClass casemate.jce.CasemateProvider -storetype Casemate",
        "-providerClass sun.security.pkcs11.SunPKCS11 -providerArg pkcs11.cfg -storetype PKCS11",
    ):
        listing = run(f"{common} {provider}", env=hsm.cli().env).stdout.replace(b"\r", b"")
        assert b"PrivateKeyEntry" in listing
        yield re.findall(b"-----BEGIN.*?END CERTIFICATE-----\n", listing, re.DOTALL)


def test_a_pkcs12_file_becomes_a_key_store_entry(hsm, alice):
    issue("root")
    issue("middle", "root")
    issue("web", "middle", "rsa:2048")
    write("issuers", read("root.crt") + read("middle.crt"))
    openssl("pkcs12 -export -inkey web.key -in web.crt -certfile issuers -passout pass:secret -out web.p12")
    line = "key import pkcs12 --path web.p12 --label web --passphrase-file"
    assert "passphrase is wrong" in alice.error(f"{line} {write('wrong', b'wrong')}")
    imported = alice(f"{line} {write('right', b'secret')}")
    assert imported["private_key"]["attributes"].items() >= {"sign": True, "extractable": False}.items()
    assert len(imported["certificates"]) == 3
    assert list(key_stores(hsm, "web")) == [[read("web.crt"), read("middle.crt"), read("root.crt")]] * 2
    signature = alice(f"crypto sign rsa-pkcs --hash-function sha256 --key-filter attr.label=web --data {b64(b'x')}")["signature"]
    assert signature == b64(openssl("dgst -sha256 -sign web.key", b"x"))
    assert alice.labels("attr.label=web") == ["web", "web"]
    assert "already has the label" in alice.error(f"{line} right")
    alice("key delete --filter attr.label=web attr.class=private-key")
    again = alice(f"{line} right")
    assert (again["public_key"], again["certificates"]) == (imported["public_key"], imported["certificates"])


def test_a_certificate_is_attached_to_a_generated_key_and_renewed(hsm, alice):
    alice.pair("ec --curve secp256r1", "site")
    issue("ca")
    for serial in (1, 2):
        signer = f"-CA ca.crt -CAkey ca.key -set_serial {serial}"
        openssl(f"x509 -req -force_pubkey {alice.public_key('site')} {signer} -out site.crt", openssl("req -new -key ca.key -subj /CN=site"))
        write("chain", read("ca.crt") + read("site.crt"))
        assert len(alice("key import certificate --path chain --label site")["certificates"]) == 2
    assert alice.labels("attr.class=certificate attr.label=site") == ["site"]
    assert list(key_stores(hsm, "site")) == [[read("site.crt"), read("ca.crt")]] * 2
    assert "not for the private key" in alice.error("key import certificate --path ca.crt --label site")
    assert alice("key import certificate --path ca.crt --label anchor") == alice("key import certificate --path ca.crt --label anchor")


@pytest.mark.parametrize("kind", ["ec --curve secp256r1", "ec --curve ed25519", "rsa --modulus-size-bits 2048 --public-exponent 65537"])
def test_both_halves_get_the_certificates_id_whatever_their_labels(alice, kind):
    label = "pair-" + kind.split()[2]
    own_id = "--public-attributes id=0x08" if label == "pair-ed25519" else ""
    for name, options in [(label, own_id), (f"{label}-other", "")]:
        alice(f"key generate-asymmetric-pair {kind} --public-label {name}-pub --private-label {name} {options}")
    issue("ca")
    request = openssl("req -new -key ca.key -subj /CN=site")
    openssl(f"x509 -req -force_pubkey {alice.public_key(label)} -CA ca.crt -CAkey ca.key -set_serial 1 -out site.crt", request)

    alice(f"key import certificate --path site.crt --label {label}")
    (certificate,) = alice(f"key list -v --filter attr.class=certificate attr.label={label}")["matched_keys"]
    assert sorted(alice.labels(f"attr.id={certificate['attributes']['id']}")) == [label, f"{label}-pub"]


@pytest.mark.parametrize("kind", [EC, "ed25519"])
def test_private_keys_in_other_forms(hsm, alice, kind):
    issue("own", key=kind)
    text = read("own.key").decode()
    for number, content in enumerate([text.replace("\n", "\r\n").encode("utf-16"), openssl("pkey -in own.key -outform DER")]):
        label = f"{kind[:2]}{number}"
        imported = alice(
            f"key import private-key --path {write('key', content)} --label {label} --attributes id=0x01 extractable=true --share-crypto-users bob"
        )
        assert imported["certificates"] == [] and hsm.bob.labels(f"attr.label={label}") == [label] * 2
        assert imported["public_key"]["attributes"]["id"] == "0x01" and imported["private_key"]["attributes"]["extractable"]
        alice(f"key generate-file --encoding pem --path {label} --filter attr.label={label}")
        assert read(label) == openssl("pkey -in own.key -pubout")


def test_a_failed_import_leaves_nothing(hsm, alice):
    issue("one")
    issue("two", "one")
    before = objects(hsm)
    line = "key import private-key --label failed --path"
    assert "no certificate matches" in alice.error(f"{line} two.key --certificate one.crt")
    assert "expected a private key" in alice.error(f"{line} one.crt")
    alice.error(f"{line} two.key --certificate {write('chain', read('one.crt') + read('two.crt'))} --attributes local=true")
    assert objects(hsm) == before

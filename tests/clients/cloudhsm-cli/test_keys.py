"""Generating, listing, changing and deleting keys."""

import hashlib
import json
import re

from hsm import Cli, openssl, read, run

AES_DEFAULTS = {
    "class": "secret-key", "encrypt": False, "decrypt": False, "token": True, "always-sensitive": True, "derive": False, "destroyable": True,
    "extractable": True, "local": True, "modifiable": True, "never-extractable": False, "private": True, "sensitive": True, "sign": True,
    "trusted": False, "unwrap": False, "verify": True, "wrap": False, "wrap-with-trusted": False, "key-length-bytes": 32,
}  # fmt: skip
COMMON = ["key-type", "label", "id", "check-value", *AES_DEFAULTS]


def test_a_secret_key_has_the_shape_and_defaults_of_aws(alice):
    key = alice.aes("shape")
    assert list(key) == ["key-reference", "key-info", "attributes"]
    assert re.fullmatch("0x[0-9a-f]{16}", key["key-reference"])
    assert list(key["key-info"].items()) == [
        ("key-owners", [{"username": "alice", "key-coverage": "full"}]),
        ("shared-users", []),
        ("key-quorum-values", {"manage-key-quorum-value": 0, "use-key-quorum-value": 0}),
        ("cluster-coverage", "full"),
    ]
    assert list(key["attributes"]) == COMMON
    assert re.fullmatch("0x[0-9a-f]{6}", key["attributes"].pop("check-value"))
    assert key["attributes"] == {"key-type": "aes", "label": "shape", "id": "0x"} | AES_DEFAULTS
    secret = alice("key generate-symmetric generic-secret --label secret --key-length-bytes 800 --attributes id=0x0a derive=true")["key"]
    assert "check-value" not in secret["attributes"]
    assert secret["attributes"].items() >= {"id": "0x0a", "derive": True, "key-length-bytes": 800}.items()


def test_key_pairs_have_the_shape_and_defaults_of_aws(alice):
    for label, kind, extra in [
        ("rsa", "rsa --modulus-size-bits 2048 --public-exponent 65539", ["public-exponent", "modulus", "modulus-size-bits"]),
        ("ec", "ec --curve secp224r1", ["ec-point", "curve"]),
        ("k1", "ec --curve secp256k1", ["ec-point", "curve"]),
        ("p521", "ec --curve secp521r1", ["ec-point", "curve"]),
        ("ed", "ec --curve ed25519", ["ec-point", "curve"]),
    ]:
        pair = alice.pair(kind, label, "--public-attributes sign=false")
        assert list(pair) == ["public_key", "private_key"]
        public, private = (key["attributes"] for key in pair.values())
        assert list(public) == list(private) == COMMON + extra
        assert all(public[name] == private[name] for name in ["check-value", "key-type", *extra])
        assert (public["verify"], public["private"], public["sensitive"]) == (False, True, False)
        assert (private["sign"], private["extractable"], private["sensitive"]) == (False, True, True)
        der = openssl(f"pkey -pubin -in {alice.public_key(label)} -outform DER")
        if label == "rsa":
            assert (public["public-exponent"], public["modulus-size-bits"]) == ("0x010003", 2048)
            assert public["modulus"][2:] in der.hex()
        else:
            point = der[-public["key-length-bytes"] :]
            header = {"ec": "0439", "k1": "0441", "p521": "048185", "ed": ""}[label]
            assert (public["key-type"], public["ec-point"]) == ("ec", f"0x{header}{point.hex()}")
            assert alice.labels(f"attr.ec-point=0x{point.hex()}") == [f"{label}-pub", label]
            assert public["check-value"] == f"0x{hashlib.sha1(point).hexdigest()[:6]}"
        every_attribute = " ".join(f"attr.{name}={json.dumps(value)}" for name, value in private.items())
        assert alice.labels(every_attribute) == [label]
    public, private = (key["attributes"] for key in alice.pair("ml-dsa --mldsa-algorithm ML-DSA-44", "ml").values())
    assert (public["mldsa-algorithm"], public["key-length-bytes"], private["key-length-bytes"]) == ("ML-DSA-44", 1312, 2560)
    assert alice.labels("attr.mldsa-algorithm=ML-DSA-44") == ["ml-pub", "ml"]
    assert alice.labels("attr.key-type=ec attr.class=public-key attr.sign=false") == ["ec-pub", "k1-pub", "p521-pub", "ed-pub"]


def test_lists_are_paged(hsm):
    bob = hsm.bob
    references = [bob.aes(f"page-{number}")["key-reference"] for number in range(12)]
    first = bob("key list")
    assert list(first) == ["matched_keys", "total_key_count", "returned_key_count", "next_token"]
    assert first["matched_keys"][0] == {"key-reference": references[0], "attributes": {"label": "page-0"}}
    assert (first["total_key_count"], first["returned_key_count"]) == (12, 10)
    last = bob(f"key list --max-items 2 --starting-token {first['next_token']} -v")
    assert [key["key-reference"] for key in last["matched_keys"]] == references[10:]
    assert "next_token" not in last and "key-info" in last["matched_keys"][0]
    assert bob.labels(f"key-reference={int(references[3], 16)}") == ["page-3"]
    assert bob("key list --filter attr.label=none") == {"matched_keys": [], "total_key_count": 0, "returned_key_count": 0}
    assert hsm.admin("key list --verbose --filter attr.label=page-0")["matched_keys"] == first["matched_keys"][:1]
    assert bob.error("key delete --filter attr.class=secret-key") == (
        "Key selection criteria matched 12 keys. Refine selection criteria to select a single key."
    )
    assert "contradicts" in bob.error("key delete --filter attr.label=page-0 attr.label=page-1")


def test_keys_are_changed_and_deleted(hsm, alice):
    key = f"key-reference={alice.aes('old', '--attributes extractable=false wrap=true')['key-reference']}"
    assert alice(f"key set-attribute --filter {key} --name label --value 'a=b ü'") == {"message": "Attribute set successfully"}
    hsm.admin(f"key set-attribute --filter {key} --name trusted --value true")
    assert alice.labels("attr.trusted=true") == ["a=b ü"]
    assert "matched no key" in hsm.bob.error(f"key delete --filter {key}")
    assert alice(f"key delete --filter {key}") == {"message": "Key deleted successfully"}
    assert alice.labels(key) == []


def test_a_reference_file_names_the_private_key(alice):
    alice.pair("ec --curve secp256r1", "referenced")
    for encoding in ("reference-pem", "cloudhsm-reference-pem"):
        alice(f"key generate-file --encoding {encoding} --path {encoding} --filter attr.label=referenced")
        assert b"object=referenced" in openssl("asn1parse", read(encoding))


def test_the_profile_selects_the_same_behavior_for_casemate(hsm, alice):
    line = "key generate-symmetric aes --label profile --key-length-bytes 16"
    config = hsm.config.with_name("profile.toml")
    config.write_text(hsm.config.read_text() + "[client]\nprofile = 'cloudhsm'\n")
    for variables in ({"CASEMATE_PROFILE": "cloudhsm"}, {"CASEMATE_CONFIG": str(config)}):
        assert json.loads(run(f"casemate {line}", env=alice.env | variables).stdout)["data"]["key"]["attributes"]["extractable"]
    assert b"CASEMATE_ROLE is not set" in run(f"casemate {line}", env=alice.env, check=False).stderr
    assert "CLOUDHSM_ROLE is not set" in Cli(hsm.config).error(line)


def test_hsm_info_needs_no_login(hsm):
    (info,) = hsm.cli()("cluster hsm-info")["hsms"]
    versions = [f"{kind}-version-{part}" for kind in ("hardware", "firmware") for part in ("major", "minor")]
    assert list(info) == ["vendor", "model", "serial-number", *versions, "firmware-build-number", "firmware-id", "fips-state"]
    version = ".".join(info[name] for name in [*versions[2:], "firmware-build-number"])
    assert version in run("casemate --version").stdout.decode()
    assert info["serial-number"] in run("casemate cluster status", env=hsm.cli().env).stdout.decode()

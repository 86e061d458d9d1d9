"""KMS answers as AWS does: every value of the model, grants to services, and errors."""

import contextlib
import hashlib
import http.client
import ssl

import pytest
from botocore import xform_name
from botocore.awsrequest import AWSRequest
from botocore.exceptions import ClientError
from installation import Cloud
from kms_keys import assert_decrypts, create, encrypt
from processes import ROOT
from tenant import REGION, refused

DENIED = "AccessDeniedException"
# The values that are refused, and how docs/reference/kms.md says so.
UNSUPPORTED = {
    "SM2": "No SM2",
    "SM2PKE": "No SM2",
    "SM2DSA": "No SM2",
    "RSAES_PKCS1_V1_5": "RSAES_PKCS1_V1_5",
    "VPC_ENDPOINT_SERVICE": "No `VPC_ENDPOINT_SERVICE`",
}


@pytest.fixture(scope="module")
def owner(sqlite_cloud):
    return sqlite_cloud.create_account()


def register(account, name, service="s3"):
    user = account.create_user(name)
    account.cloud.command("account", "register-service", "--access-key-id", user.credentials["AccessKeyId"], "--service", service)
    return user


def enumerations(model):
    """The operation, the member, whether it is a list, and the value, for every enumerated member of a request."""
    for operation in model.operation_names:
        for name, shape in model.operation_model(operation).input_shape.members.items():
            for value in getattr(shape.member if shape.type_name == "list" else shape, "enum", []):
                yield operation, name, shape.type_name == "list", value


def test_every_value_of_the_model_is_known_or_listed_as_unsupported(owner):
    """With no permission, a value that passes validation ends in a denial."""
    kms, key = owner.create_user("nobody").kms, create(owner.kms)
    model, page = kms.meta.service_model, (ROOT / "docs/reference/kms.md").read_text()
    usages = {"HMAC": "GENERATE_VERIFY_MAC", "ML_KEM": "ENCAPSULATE_DECAPSULATE", "SYMMETRIC": "ENCRYPT_DECRYPT", "": "SIGN_VERIFY"}
    specs = {"SIGN_VERIFY": "RSA_2048", "KEY_AGREEMENT": "ECC_NIST_P256", "GENERATE_VERIFY_MAC": "HMAC_256", "ENCAPSULATE_DECAPSULATE": "ML_KEM_512"}
    common = dict.fromkeys(["KeyId", "SourceKeyId", "DestinationKeyId"], key) | {
        "CiphertextBlob": encrypt(owner.kms, key),
        "GranteePrincipal": owner.id,
    }
    for operation, member, is_list, value in enumerations(model):
        if value in UNSUPPORTED:
            (row,) = [line for line in page.splitlines() if line.startswith(f"| `{operation}` ")]
            assert UNSUPPORTED[value] in row, (operation, value)
            continue
        shape = model.operation_model(operation).input_shape
        request = {name: (shape.members[name].metadata.get("enum") or ["x"])[0] for name in shape.required_members}
        request |= {name: it for name, it in common.items() if name in shape.members}
        if "Signature" in shape.members or "Mac" in shape.members:
            request |= {name: b"x" for name in ("Signature", "Mac") if name in shape.members}
        if operation == "CreateKey" and member.endswith("Spec"):
            request["KeyUsage"] = next(usage for start, usage in usages.items() if value.startswith(start))
        elif operation == "CreateKey":
            request |= {"KeySpec": specs.get(value, "SYMMETRIC_DEFAULT")} | ({"CustomKeyStoreId": "x"} if value == "AWS_CLOUDHSM" else {})
            request |= {"CustomKeyStoreId": "x", "XksKeyId": "x"} if value == "EXTERNAL_KEY_STORE" else {}
        with pytest.raises(ClientError) as caught:
            getattr(kms, xform_name(operation))(**request | {member: [value] if is_list else value})
        assert caught.value.response["Error"]["Code"] == DENIED, (operation, member, value, caught.value)


@contextlib.contextmanager
def unless_incompatible():
    """Passes over a combination that KMS refuses, but over no other error."""
    try:
        yield
    except ClientError as error:
        if error.response["Error"]["Code"] != "ValidationException":
            raise


@pytest.mark.slow
def test_every_key_spec_and_data_key_pair_works(owner):
    kms, key = owner.kms, create(owner.kms)
    model, granted = kms.meta.service_model, set()
    for spec in set(model.shape_for("DataKeyPairSpec").enum) - set(UNSUPPORTED):
        pair = kms.generate_data_key_pair(KeyId=key, KeyPairSpec=spec)
        assert kms.decrypt(CiphertextBlob=pair["PrivateKeyCiphertextBlob"])["Plaintext"] == pair["PrivateKeyPlaintext"]
    for spec in set(model.shape_for("KeySpec").enum) - set(UNSUPPORTED):
        keys = []
        for usage in model.shape_for("KeyUsageType").enum:
            with unless_incompatible():
                keys.append(create(kms, KeySpec=spec, KeyUsage=usage))
        assert keys, spec
        for operation in set(model.shape_for("GrantOperation").enum) - granted:
            for each in keys:
                with unless_incompatible():
                    kms.create_grant(KeyId=each, GranteePrincipal=owner.id, Operations=[operation])
                    granted.add(operation)
    assert granted == set(model.shape_for("GrantOperation").enum)


def test_ed25519ph_signs_a_message_or_its_hash_alike(owner):
    request = {"KeyId": create(owner.kms, KeySpec="ECC_NIST_EDWARDS25519", KeyUsage="SIGN_VERIFY"), "SigningAlgorithm": "ED25519_PH_SHA_512"}
    digest = hashlib.sha512(b"abc").digest()
    raw, hashed, twice = (
        owner.kms.sign(**request, Message=it, MessageType=kind)["Signature"]
        for it, kind in [(b"abc", "RAW"), (digest, "PRE_HASH"), (digest, "DIGEST")]
    )
    assert raw == hashed != twice
    assert owner.kms.verify(**request, Message=digest, MessageType="PRE_HASH", Signature=raw)["SignatureValid"]
    assert owner.kms.verify(**request, Message=digest, MessageType="RAW", Signature=twice)["SignatureValid"]
    for wrong in ({"Message": b"abc"}, {"SigningAlgorithm": "ED25519_SHA_512"}):
        with refused("ValidationException"):
            owner.kms.sign(**request | {"Message": digest, "MessageType": "PRE_HASH"} | wrong)


@pytest.mark.parametrize(("spec", "rows", "columns"), [("ML_DSA_44", 4, 4), ("ML_DSA_65", 6, 5), ("ML_DSA_87", 8, 7)])
def test_an_ml_dsa_data_key_pair_belongs_together(owner, spec, rows, columns):
    pair = owner.kms.generate_data_key_pair(KeyId=create(owner.kms), KeyPairSpec=spec)
    private, public = pair["PrivateKeyPlaintext"], pair["PublicKey"][-(32 + 320 * rows) :]
    # FIPS 204, algorithm 6: the public key begins with a hash of the seed, with which PKCS#8's seed form ends.
    assert len(private) == 54 and public[:32] == hashlib.shake_256(private[-32:] + bytes([rows, columns])).digest(32)


def test_the_context_keys_of_a_grant_ignore_case(owner):
    user = owner.create_user("grantee")
    for kind, accepted, rejected in [
        ("EncryptionContextSubset", {"app": "shop", "more": "x"}, {"App": "Shop"}),
        ("EncryptionContextEquals", {"APP": "shop"}, {"App": "shop", "app": "shop"}),
    ]:
        key = create(owner.kms)
        owner.kms.create_grant(KeyId=key, GranteePrincipal=user.identity[0], Operations=["Encrypt"], Constraints={kind: {"App": "shop"}})
        encrypt(user.kms, key, EncryptionContext=accepted)
        with refused(DENIED):
            encrypt(user.kms, key, EncryptionContext=rejected)


def test_a_grant_to_a_service_serves_its_registered_keys_in_the_account(owner, sqlite_cloud):
    service, other, foreign = register(owner, "storage"), register(owner, "queue", "sqs"), register(sqlite_cloud.create_account(), "storage")
    bucket, plain = "arn:aws:s3:::a-bucket-name", owner.create_user("plain")

    def on_behalf_of(user, arn):
        kms = user.client("kms")

        def add_header(request: AWSRequest, **_):
            request.headers["X-Amz-Source-Arn"] = arn

        kms.meta.events.register("before-sign", add_header)
        return kms

    for name in ("s3.amazonaws.com", f"s3.{REGION}.amazonaws.com"):
        key = create(owner.kms)
        grant = owner.kms.create_grant(KeyId=key, GranteePrincipal=name, RetiringPrincipal=name, Operations=["Encrypt"])
        assert [it["GranteePrincipal"] for it in owner.kms.list_grants(KeyId=key, GranteePrincipal=name)["Grants"]] == [name]
        assert [it["GrantId"] for it in owner.kms.list_retirable_grants(RetiringPrincipal=name)["Grants"]] == [grant["GrantId"]]
        assert_decrypts(owner.kms, encrypt(service.kms, key))
        for user in (other, foreign, plain):
            with refused(DENIED):
                encrypt(user.kms, key)
            with refused(DENIED):
                user.kms.retire_grant(GrantToken=grant["GrantToken"])
        service.kms.retire_grant(GrantToken=grant["GrantToken"])

    names = dict.fromkeys(["GranteeServicePrincipal", "RetiringServicePrincipal"], "s3.amazonaws.com")
    owner.kms.create_grant(KeyId=key, Operations=["Encrypt"], Constraints={"SourceArn": bucket}, **names)
    owner.kms.create_grant(KeyId=key, Operations=["Encrypt"], Constraints={"SourceArn": bucket}, GranteePrincipal=plain.identity[0])
    encrypt(on_behalf_of(service, bucket), key)
    for kms in (service.kms, on_behalf_of(service, bucket + "x"), on_behalf_of(plain, bucket)):
        with refused(DENIED):
            encrypt(kms, key)


def test_predefined_aliases_are_listed_before_their_first_use(sqlite_cloud):
    kms = sqlite_cloud.create_account().kms
    key = create(kms)
    for name in ("alias/a", "alias/z"):
        kms.create_alias(AliasName=name, TargetKeyId=key)
    kms.describe_key(KeyId="alias/aws/s3")
    listed = [alias for page in kms.get_paginator("list_aliases").paginate(PaginationConfig={"PageSize": 3}) for alias in page["Aliases"]]
    assert [it["AliasName"] for it in listed if "TargetKeyId" in it] == ["alias/a", "alias/aws/s3", "alias/z"]
    assert len(listed) == 10 and "alias/aws/ssm" in [it["AliasName"] for it in listed]
    assert len(kms.list_aliases(KeyId=key)["Aliases"]) == 2


@pytest.mark.slow
def test_a_key_is_replicated_only_to_a_region_that_is_served():
    with Cloud(regions=[REGION, "eu-west-1"]) as cloud:
        kms = cloud.create_account().kms
        key = create(kms, MultiRegion=True)
        with refused("ValidationException", "serves"):
            kms.replicate_key(KeyId=key, ReplicaRegion="eu-west-2")
        assert kms.schedule_key_deletion(KeyId=key)["KeyState"] == "PendingDeletion"
        kms.replicate_key(KeyId=create(kms, MultiRegion=True), ReplicaRegion="eu-west-1")


def test_errors_are_those_that_aws_gives(owner):
    """The messages are from answers of AWS that LocalStack's tests record."""
    kms, key = owner.kms, create(owner.kms)
    signing, disabled, blob = create(kms, KeySpec="ECC_NIST_P256", KeyUsage="SIGN_VERIFY"), create(kms), encrypt(kms, key)
    kms.disable_key(KeyId=disabled)
    for wrong in (signing, disabled):
        with refused("IncorrectKeyException"):
            kms.decrypt(CiphertextBlob=blob, KeyId=wrong)
        with refused("IncorrectKeyException"):
            kms.re_encrypt(CiphertextBlob=blob, SourceKeyId=wrong, DestinationKeyId=key)
    tags = [{"TagKey": f"key{index}", "TagValue": ""} for index in range(51)]
    for call, request, code, text in [
        (kms.generate_random, {"NumberOfBytes": 0}, "", "Value '0' at 'numberOfBytes' failed to satisfy constraint: Member must have value greater"),
        (
            kms.create_key,
            {"KeyUsage": "RANDOM"},
            "",
            "Value 'RANDOM' at 'keyUsage' failed to satisfy constraint: Member must satisfy enum value set: [",
        ),
        (kms.create_key, {"Tags": [{"TagKey": "a" * 129, "TagValue": ""}]}, "", "aaa' at 'tags.1.member.tagKey' failed to satisfy constraint"),
        (kms.create_key, {"Tags": tags}, "TagException", "Too many tags"),
        (kms.create_key, {"Tags": [{"TagKey": "AWS:x", "TagValue": ""}]}, "TagException", "Tags beginning with aws: are reserved"),
        (kms.describe_key, {}, "", "Value null at 'keyId' failed to satisfy constraint: Member must not be null"),
        (
            kms.generate_mac,
            {"KeyId": "none", "Message": b"x", "MacAlgorithm": "ECDH"},
            "",
            "[HMAC_SHA_224, HMAC_SHA_256, HMAC_SHA_384, HMAC_SHA_512]",
        ),
        (kms.describe_key, {"KeyId": 7}, "SerializationException", "The value at 'keyId' must be a string."),
        (kms.create_key, {"Policy": "{,"}, "MalformedPolicyDocumentException", "the JSON is invalid at line 1 column 2"),
    ]:
        with refused(code or "ValidationException", text):
            call(**request)


def test_headers_are_capitalized(sqlite_cloud):
    """libmongocrypt finds `Content-Length` only in this spelling."""
    context = ssl.create_default_context(cafile=sqlite_cloud.ca)
    with contextlib.closing(http.client.HTTPSConnection(sqlite_cloud.front_end.address, context=context, timeout=30)) as connection:
        connection.request("POST", "/", b"{}", {"X-Amz-Target": "TrentService.ListKeys"})
        assert {"Content-Length", "Content-Type"} <= set(connection.getresponse().headers.keys())

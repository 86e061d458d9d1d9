"""Key policies, IAM policies, grants and tenant isolation."""

import pytest
from botocore import xform_name
from kms_keys import assert_decrypts, create, encrypt
from tenant import policy, refused

DENIED = "AccessDeniedException"
EVERYTHING = {"Action": "kms:*", "Resource": "*"}


@pytest.fixture(scope="module")
def owner(sqlite_cloud):
    return sqlite_cloud.create_account()


@pytest.fixture(scope="module")
def tenant(sqlite_cloud):
    return sqlite_cloud.create_account()


def arn(user):
    return user.sts.get_caller_identity()["Arn"]


def allow(principal, **statement):
    return EVERYTHING | {"Principal": {"AWS": principal}} | statement


def test_every_operation_is_denied_to_another_tenant_and_to_a_user_without_policies(owner, tenant):
    key = create(owner.kms, MultiRegion=True)
    owner.kms.create_alias(AliasName="alias/owned", TargetKeyId=key)
    grant = owner.kms.create_grant(KeyId=key, GranteePrincipal=arn(owner), Operations=["Decrypt"])["GrantId"]
    before = owner.kms.describe_key(KeyId=key)["KeyMetadata"]
    values = dict.fromkeys(["KeyId", "TargetKeyId", "DestinationKeyId"], key) | {
        "AliasName": "alias/owned",
        "CiphertextBlob": encrypt(owner.kms, key),
        "GrantId": grant,
        "GranteePrincipal": arn(tenant),
        "RetiringPrincipal": arn(owner),
        "Operations": ["Decrypt"],
        "NumberOfBytes": 16,
    }
    model, nobody = owner.kms.meta.service_model, owner.create_user("nobody")
    for operation in model.operation_names:
        shape = model.operation_model(operation).input_shape
        request = {name: value for name, value in values.items() if name in shape.members}
        for name in set(shape.required_members) - set(request):
            member = shape.members[name]
            request[name] = [] if member.type_name == "list" else (member.metadata.get("enum") or ["eu-west-1"])[0]
        with refused(DENIED, "is not authorized to perform: kms:"):
            getattr(nobody.kms, xform_name(operation))(**request)
        # The other operations cannot name another account's resource; test_kms_stores.py covers store ids.
        if key in request.values() or operation in ("ListRetirableGrants", "DeleteAlias"):
            with refused("NotFoundException" if operation == "DeleteAlias" else DENIED):
                getattr(tenant.kms, xform_name(operation))(**request)
    assert len(model.operation_names) == 56
    with refused(DENIED):
        tenant.kms.decrypt(CiphertextBlob=values["CiphertextBlob"])
    with refused("NotFoundException"):
        encrypt(tenant.kms, key.split("/")[1])
    assert tenant.kms.list_keys()["Keys"] == [it for it in tenant.kms.list_aliases()["Aliases"] if "TargetKeyId" in it] == []
    assert owner.kms.describe_key(KeyId="alias/owned")["KeyMetadata"] == before


def test_iam_policies_count_only_if_the_key_policy_delegates(owner):
    admin, named, key = owner.create_user("admin", EVERYTHING), owner.create_user("named"), create(owner.kms)
    blob, original = encrypt(admin.kms, key), owner.kms.get_key_policy(KeyId=key)["Policy"]
    exclusive = policy(allow(arn(named)))
    for document, message in [("{", ""), (exclusive, "in the future"), (policy(allow(arn(named) + "x")), "invalid principals")]:
        with refused("MalformedPolicyDocumentException", message):
            owner.kms.put_key_policy(KeyId=key, Policy=document)
    assert owner.kms.get_key_policy(KeyId=key)["Policy"] == original
    owner.kms.put_key_policy(KeyId=key, Policy=exclusive, BypassPolicyLockoutSafetyCheck=True)
    assert named.kms.list_key_policies(KeyId=key)["PolicyNames"] == ["default"]
    assert_decrypts(named.kms, blob)
    for caller in (owner, admin):
        with refused(DENIED, "no resource-based policy allows"):
            encrypt(caller.kms, key)
    owner.iam.put_user_policy(UserName="named", PolicyName="deny", PolicyDocument=policy(EVERYTHING | {"Effect": "Deny"}))
    with refused(DENIED, "explicit deny in an identity-based policy"):
        encrypt(named.kms, key)


def test_condition_keys(owner):
    user, key = owner.create_user("conditional"), create(owner.kms, Tags=[{"TagKey": "team", "TagValue": "blue"}])
    owner.kms.create_alias(AliasName="alias/blue", TargetKeyId=key)
    for name, value in {
        "kms:CallerAccount": owner.id,
        "kms:EncryptionContext:App": "shop",
        "kms:EncryptionContextKeys": "App",
        "kms:EncryptionAlgorithm": "SYMMETRIC_DEFAULT",
        "kms:KeyOrigin": "AWS_KMS",
        "kms:KeySpec": "SYMMETRIC_DEFAULT",
        "kms:KeyUsage": "ENCRYPT_DECRYPT",
        "kms:MultiRegion": "false",
        "kms:RequestAlias": "alias/blue",
        "kms:ResourceAliases": "alias/blue",
        "aws:ResourceTag/team": "blue",
    }.items():
        for wanted, code in ((value, "DryRunOperationException"), ("other", DENIED)):
            document = policy(EVERYTHING | {"Condition": {"ForAnyValue:StringEquals": {name: wanted}}})
            owner.iam.put_user_policy(UserName="conditional", PolicyName="inline", PolicyDocument=document)
            with refused(code):
                encrypt(user.kms, "alias/blue", EncryptionContext={"App": "shop"}, DryRun=True)


def test_cross_account_use_needs_both_accounts(owner, tenant):
    key = create(owner.kms, Policy=policy(allow([owner.id, tenant.id])))
    blob = encrypt(owner.kms, key)
    assert_decrypts(tenant.create_user("allowed", EVERYTHING).kms, blob)
    with refused(DENIED, "no identity-based policy allows"):
        tenant.create_user("plain").kms.decrypt(CiphertextBlob=blob)
    with refused(DENIED):
        tenant.kms.disable_key(KeyId=key)


def test_grants(owner, tenant):
    key, grantee, retirer = create(owner.kms), tenant.create_user("grantee"), owner.create_user("retirer")
    terms = {
        "KeyId": key,
        "GranteePrincipal": arn(grantee),
        "Operations": ["Encrypt", "CreateGrant"],
        "Constraints": {"EncryptionContextSubset": {"app": "shop"}, "EncryptionContextEquals": {}},
    }
    grant, retry = (owner.kms.create_grant(Name="shop", RetiringPrincipal=arn(retirer), **terms) for _ in range(2))
    assert grant["GrantId"] == retry["GrantId"] and grant["GrantToken"] != retry["GrantToken"]
    context = {"EncryptionContext": {"app": "shop", "more": "x"}, "GrantTokens": [grant["GrantToken"]]}
    blob = encrypt(grantee.kms, key, **context)
    for call in (
        lambda: encrypt(grantee.kms, key),
        lambda: encrypt(retirer.kms, key, **context),
        lambda: grantee.kms.decrypt(CiphertextBlob=blob, **context),
        lambda: grantee.kms.create_grant(**terms | {"Operations": ["Decrypt"]}),
        lambda: grantee.kms.create_grant(**terms | {"Constraints": {}}),
        lambda: grantee.kms.retire_grant(GrantToken=grant["GrantToken"]),
    ):
        with refused(DENIED):
            call()
    with refused("ValidationException"):
        owner.kms.create_grant(**terms | {"Operations": ["Sign"]})
    child = grantee.kms.create_grant(**terms | {"Constraints": {"EncryptionContextEquals": {"app": "shop"}}})
    assert len(owner.kms.list_grants(KeyId=key, GranteePrincipal=arn(grantee))["Grants"]) == 2
    assert [it["GrantId"] for it in owner.kms.list_retirable_grants(RetiringPrincipal=arn(retirer))["Grants"]] == [grant["GrantId"]]
    retirer.kms.retire_grant(GrantToken=retry["GrantToken"])
    with refused(DENIED):
        encrypt(grantee.kms, key, **context)
    encrypt(grantee.kms, key, EncryptionContext={"app": "shop"})
    owner.kms.revoke_grant(KeyId=key, GrantId=child["GrantId"])
    with refused(DENIED):
        encrypt(grantee.kms, key, EncryptionContext={"app": "shop"})


def test_a_managed_key_works_only_through_its_service(owner):
    service = owner.create_user("storage")
    owner.cloud.command("account", "register-service", "--access-key-id", service.credentials["AccessKeyId"], "--service", "s3")
    blob = encrypt(service.kms, "alias/aws/s3")
    assert_decrypts(service.kms, blob)
    key = owner.kms.describe_key(KeyId="alias/aws/s3")["KeyMetadata"]
    assert key["KeyManager"] == "AWS"
    with refused(DENIED):
        owner.kms.decrypt(CiphertextBlob=blob)
    for call in (owner.kms.disable_key, owner.kms.schedule_key_deletion, owner.kms.disable_key_rotation):
        with refused(DENIED):
            call(KeyId=key["Arn"])

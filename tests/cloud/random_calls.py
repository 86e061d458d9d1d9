"""Random calls of every operation of IAM and KMS that writes, and everything that those APIs show and allow."""

import contextlib
import json
import random

from botocore import xform_name
from botocore.exceptions import ClientError
from external_stores import credential
from faulty_proxy import FIRST, SECOND, URL
from kms_keys import connect, encrypt, import_material
from signers import error_of
from tenant import policy

REGIONS = ["us-east-1", "eu-west-1", "eu-west-2"]
ISSUERS = [f"https://127.0.0.1/issuer-{it}" for it in range(3)]
EXEMPT = dict.fromkeys(["AssumeRole", "AssumeRoleWithWebIdentity", "GetFederationToken", "GetSessionToken"], "sessions do not return") | {
    "DeleteLoginProfile": "it never succeeds, because there are no passwords",
    "GetParametersForImport": "each ImportKeyMaterial calls it",
}
PROVIDER = "OpenIDConnectProviderArn"

# The members of each request. One with * gets a random value; the others repeat an earlier call's.
IAM = {
    "CreateUser": "*UserName", "UpdateUser": "UserName *NewUserName", "CreateGroup": "*GroupName", "UpdateGroup": "GroupName *NewGroupName",
    "CreateRole": "*RoleName *AssumeRolePolicyDocument", "UpdateRole": "RoleName *MaxSessionDuration",
    "UpdateRoleDescription": "RoleName *Description", "UpdateAssumeRolePolicy": "RoleName *AssumeRolePolicyDocument",
    "CreateServiceLinkedRole": "*AWSServiceName", "DeleteServiceLinkedRole": "RoleName AWSServiceName",
    "CreatePolicy": "*PolicyName *PolicyDocument", "DeletePolicy": "PolicyArn", "CreatePolicyVersion": "PolicyArn *PolicyDocument *SetAsDefault",
    "SetDefaultPolicyVersion": "PolicyArn VersionId", "DeletePolicyVersion": "PolicyArn *VersionId",
    "CreateAccessKey": "UserName", "UpdateAccessKey": "UserName AccessKeyId *Status", "DeleteAccessKey": "UserName AccessKeyId",
    "AddUserToGroup": "UserName *GroupName", "RemoveUserFromGroup": "UserName GroupName",
    "CreateInstanceProfile": "*InstanceProfileName", "DeleteInstanceProfile": "InstanceProfileName",
    "AddRoleToInstanceProfile": "InstanceProfileName *RoleName", "RemoveRoleFromInstanceProfile": "InstanceProfileName RoleName",
    "CreateOpenIDConnectProvider": "*Url *ThumbprintList", "DeleteOpenIDConnectProvider": PROVIDER,
    "AddClientIDToOpenIDConnectProvider": f"{PROVIDER} *ClientID", "RemoveClientIDFromOpenIDConnectProvider": f"{PROVIDER} ClientID",
    "UpdateOpenIDConnectProviderThumbprint": f"{PROVIDER} *ThumbprintList",
}
for kind in "User", "Group", "Role":
    IAM |= {f"Attach{kind}Policy": f"{kind}Name *PolicyArn", f"Detach{kind}Policy": f"{kind}Name PolicyArn", f"Delete{kind}": f"*{kind}Name"}
    IAM |= {f"Put{kind}Policy": f"{kind}Name *PolicyName *PolicyDocument", f"Delete{kind}Policy": f"{kind}Name PolicyName"}
for kind in "User", "Role":
    IAM |= {f"Put{kind}PermissionsBoundary": f"{kind}Name *PermissionsBoundary", f"Delete{kind}PermissionsBoundary": f"{kind}Name PermissionsBoundary"}
for name in "UserName", "RoleName", "PolicyArn", "InstanceProfileName", PROVIDER:
    kind = name.removesuffix("Name").removesuffix("Arn")
    IAM |= {f"Tag{kind}": f"{name} *Tags", f"Untag{kind}": f"{name} *TagKeys"}
KMS = {
    "CreateKey": "", "PutKeyPolicy": "KeyId *Policy", "UpdateKeyDescription": "KeyId *Description", "TagResource": "KeyId *Tags", "UntagResource": "KeyId *TagKeys",
    "ScheduleKeyDeletion": "KeyId", "CancelKeyDeletion": "KeyId DeletionDate", "EnableKeyRotation": "KeyId *RotationPeriodInDays",
    "ImportKeyMaterial": "KeyId Imports", "DeleteImportedKeyMaterial": "KeyId Imports",
    "ReplicateKey": "KeyId MultiRegionConfiguration *ReplicaRegion", "UpdatePrimaryRegion": "MultiRegionConfiguration ReplicaRegion",
    "CreateAlias": "*AliasName *TargetKeyId", "UpdateAlias": "AliasName *TargetKeyId", "DeleteAlias": "AliasName",
    "CreateGrant": "KeyId *GranteePrincipal *RetiringPrincipal *Operations", "RetireGrant": "KeyId GrantId", "RevokeGrant": "KeyId GrantId",
    "CreateCustomKeyStore": "*CustomKeyStoreName", "UpdateCustomKeyStore": "CustomKeyStoreId *NewCustomKeyStoreName *XksProxyAuthenticationCredential",
}
KMS |= dict.fromkeys(["EnableKey", "DisableKey", "DisableKeyRotation", "RotateKeyOnDemand"], "KeyId")
KMS |= {f"{it}CustomKeyStore": "CustomKeyStoreId" for it in ("Connect", "Disconnect", "Delete")}
OPERATIONS = [*IAM, *KMS]
GROWING = [it for it in OPERATIONS if it.startswith(("Create", "Attach", "Add", "Put", "Replicate"))]


class Caller:
    def __init__(self, account, seed):
        self.account, self.random = account, random.Random(seed)
        self.kms = {region: account.client("kms", region) for region in REGIONS}
        # No random call changes this user, so policies and grants always show its ARN.
        grantee = account.create_user("grantee")
        self.grantee, self.users = grantee.identity[0], {grantee.credentials["AccessKeyId"]: grantee}
        self.earlier, self.keys, self.succeeded, self.blobs = [], [], set(), []

    def value(self, member):
        pick, root = self.random.choice, f"arn:aws:iam::{self.account.id}"
        word, effect = pick("abcdefg"), {"Effect": pick(["Allow", "Allow", "Deny"])}
        use = effect | {"Action": pick(["kms:Encrypt", "kms:ListKeys", "kms:*"]), "Resource": "*"}
        return {
            "PolicyDocument": policy(use),
            "Policy": policy({"Principal": {"AWS": f"{root}:root"}, "Action": "kms:*", "Resource": "*"}, use | {"Principal": {"AWS": self.grantee}}),
            "AssumeRolePolicyDocument": policy(effect | {"Principal": {"AWS": pick([self.grantee, f"{root}:root"])}, "Action": "sts:AssumeRole"}),
            "PolicyArn": f"{root}:policy/{word}", "PermissionsBoundary": f"{root}:policy/{word}", "VersionId": pick(["v1", "v2"]),
            "SetAsDefault": pick([True, False]), "Status": pick(["Active", "Inactive"]), "MaxSessionDuration": pick([3600, 7200, 9000]),
            "Tags": [{"Key": pick("xy"), "Value": word}], "TagKeys": [pick("xy")], "Url": pick(ISSUERS), "ThumbprintList": [pick("abc") * 40],
            "AWSServiceName": pick(["rds", "ecs", "eks"]) + ".amazonaws.com", "AliasName": f"alias/{word}", "TargetKeyId": pick(self.keys or [word]),
            "GranteePrincipal": self.grantee, "RetiringPrincipal": f"{root}:root", "Operations": [pick(["Encrypt", "Decrypt"])],
            "ReplicaRegion": pick(REGIONS), "PrimaryRegion": pick(REGIONS), "RotationPeriodInDays": pick([90, 200]),
            **credential(pick([FIRST, SECOND])),
        }.get(member, word)

    def request(self, operation):
        members, pick = (IAM | KMS)[operation].split(), self.random.choice
        request = {it.lstrip("*"): self.value(it.lstrip("*")) for it in members}
        repeated = [it for it in members if it[0] != "*"]
        example = pick([it for it in self.earlier if all(name in it for name in repeated)] or [request])
        request |= {it: example[it] for it in repeated}
        if operation == "CreateKey":
            store = pick([it["CustomKeyStoreId"] for it in self.earlier if "CustomKeyStoreId" in it] or ["none"])
            external = {"Origin": "EXTERNAL_KEY_STORE", "CustomKeyStoreId": store, "XksKeyId": self.value("XksKeyId")}
            return pick([{}, {"MultiRegion": True}, {"Origin": "EXTERNAL", "MultiRegion": pick([True, False])}, external])
        if operation == "CreateCustomKeyStore":
            request |= {"CustomKeyStoreType": "EXTERNAL_KEY_STORE", "XksProxyConnectivity": "PUBLIC_ENDPOINT", "XksProxyUriEndpoint": URL}
            request |= credential(FIRST) | {"XksProxyUriPath": f"/{self.random.getrandbits(32)}/kms/xks/v1"}
        if operation == "UpdateAssumeRolePolicy":
            request["PolicyDocument"] = request["AssumeRolePolicyDocument"]
        if operation == "UpdatePrimaryRegion":
            return {"KeyId": example["MultiRegionConfiguration"]["PrimaryKey"]["Arn"] if "Arn" in example else "none", "PrimaryRegion": request["ReplicaRegion"]}
        if operation == "TagResource":
            request["Tags"] = [{"TagKey": it["Key"], "TagValue": it["Value"]} for it in request["Tags"]]
        return request

    def client_of(self, key):
        return self.kms[key.split(":")[3] if ":" in key else REGIONS[0]]

    def send(self, operation, request):
        client = self.account.iam if operation in IAM else self.client_of(request.get("KeyId") or request.get("TargetKeyId", ""))
        if operation == "ImportKeyMaterial":
            kind = self.random.choice([{}, {"ImportType": "NEW_KEY_MATERIAL"}])
            return {"Material": import_material(client, request["KeyId"], self.random.choice([b"a", b"b"]) * 32, **kind)}
        if operation == "ConnectCustomKeyStore":
            return {"State": connect(client, request["CustomKeyStoreId"])}
        known = client.meta.service_model.operation_model(operation).input_shape.members
        return getattr(client, xform_name(operation))(**{name: it for name, it in request.items() if name in known})

    def remember(self, request, reply):
        facts = reply | {name: it for part in reply.values() if isinstance(part, dict) for name, it in part.items()}
        facts |= {name.removeprefix("New"): it for name, it in request.items()}
        if ":key/" in facts.get("Arn", ""):
            self.keys.append(facts["Arn"])
            facts |= {"KeyId": facts["Arn"]} | ({"Imports": True} if facts["Origin"] == "EXTERNAL" else {})
        if ":policy/" in facts.get("Arn", ""):
            facts["PolicyArn"] = facts["Arn"]
        if "SecretAccessKey" in facts:
            self.users[facts["AccessKeyId"]] = self.account.using(facts)
        self.earlier.append(facts)

    def call(self, operations):
        """Tries each operation until it succeeds, in random order, and then encrypts under every usable key."""
        for operation in self.random.sample(operations, len(operations)):
            for _ in range(2 if operation == "ImportKeyMaterial" else 6):
                try:
                    self.remember(request := self.request(operation), self.send(operation, request))
                except ClientError as error:
                    assert error.response["ResponseMetadata"]["HTTPStatusCode"] < 500, error
                    continue
                self.succeeded.add(operation)
                break
        for key in self.keys:
            with contextlib.suppress(ClientError):
                self.blobs.append((key, encrypt(self.client_of(key), key)))

    def identities(self):
        iam, account = self.account.iam, self.account.id
        details = iam.get_paginator("get_account_authorization_details").paginate(Filter=["User", "Group", "Role", "LocalManagedPolicy"]).build_full_result()
        groups = {it["GroupName"]: it["GroupId"] for it in details["GroupDetailList"]}
        for kind, listed in ("User", "UserDetailList"), ("Group", "GroupDetailList"), ("Role", "RoleDetailList"), ("Policy", "Policies"):
            for it in details[listed]:
                name = it[f"{kind}Name"]
                if kind == "User":
                    it["GroupList"] = [groups[group] for group in it["GroupList"]]
                    yield from ((key["AccessKeyId"], key["AccessKeyId"], key | {"UserName": it["UserId"]}) for key in iam.list_access_keys(UserName=name)["AccessKeyMetadata"])
                elif kind == "Role":
                    it |= iam.get_role(RoleName=name)["Role"]
                elif kind == "Policy":
                    it |= iam.get_policy(PolicyArn=it["Arn"])["Policy"]
                yield it[f"{kind}Id"], f"{account}/{kind}/{name}".lower(), it
        for name in (it["InstanceProfileName"] for it in iam.list_instance_profiles()["InstanceProfiles"]):
            it = iam.get_instance_profile(InstanceProfileName=name)["InstanceProfile"]
            yield it["InstanceProfileId"], f"{account}/{name}", it | {"Roles": [role["RoleId"] for role in it["Roles"]]}
        for arn in (it["Arn"] for it in iam.list_open_id_connect_providers()["OpenIDConnectProviderList"]):
            yield arn, f"{account}/{arn.split('/', 1)[1]}", iam.get_open_id_connect_provider(OpenIDConnectProviderArn=arn)

    def resources(self):
        for region, kms in self.kms.items():
            retirable = [it["GrantId"] for it in kms.list_retirable_grants(RetiringPrincipal=f"arn:aws:iam::{self.account.id}:root")["Grants"]]
            for key in (it["KeyId"] for it in kms.list_keys()["Keys"]):
                shown = kms.describe_key(KeyId=key)["KeyMetadata"] | kms.get_key_policy(KeyId=key) | kms.list_resource_tags(KeyId=key)
                with contextlib.suppress(ClientError):
                    shown |= kms.list_key_rotations(KeyId=key, IncludeKeyMaterial="ALL_KEY_MATERIAL")
                    shown |= kms.get_key_rotation_status(KeyId=key)
                yield shown["Arn"], f"{region}/{key}", shown | {"Aliases": [it["AliasName"] for it in kms.list_aliases(KeyId=key)["Aliases"]]}
                yield from ((it["GrantId"], it["GrantId"], it | {"Retirable": it["GrantId"] in retirable}) for it in kms.list_grants(KeyId=key)["Grants"])
            yield from ((it["AliasArn"], it["AliasArn"], it) for it in kms.list_aliases()["Aliases"])
            yield from ((it["CustomKeyStoreId"], it["CustomKeyStoreId"], it) for it in kms.describe_custom_key_stores()["CustomKeyStores"])

    def shown(self):
        """By unique id, each resource as a set of members and list elements. `record` is its id in the database."""

        def facts(resource):
            # Looking changes the times of use.
            members = {name: it for name, it in resource.items() if name not in ("ResponseMetadata", "RoleLastUsed", "InstanceProfileList")}
            return {(name, json.dumps(item, default=str, sort_keys=True)) for name, it in members.items() for item in (it if isinstance(it, list) else [it])}

        return {identity: facts(it) | {("record", record)} for identity, record, it in [*self.identities(), *self.resources()]}

    def allowed(self):
        """The outcome of some calls with every access key, and of decrypting every ciphertext."""
        keys = [it for it in self.keys if REGIONS[0] in it] + [f"alias/{it}" for it in "abc"]
        found = {blob: error_of(self.client_of(key).decrypt, CiphertextBlob=blob) for key, blob in self.blobs}
        for name, user in self.users.items():
            found[name] = error_of(user.kms.list_keys)
            if found[name] != "UnrecognizedClientException":
                found |= {(name, key): error_of(user.kms.encrypt, KeyId=key, Plaintext=b"text") for key in keys}
        grantee = next(iter(self.users.values()))
        return found | {it: error_of(grantee.sts.assume_role, RoleArn=f"arn:aws:iam::{self.account.id}:role/{it}", RoleSessionName="try") for it in "abcdefg"}

"""IAM and STS against AWS's service model, as botocore ships it: every constraint of every served operation."""

import csv
import re
from collections.abc import Iterator
from typing import Any

import pytest
from botocore import xform_name
from botocore.exceptions import ClientError
from installation import Cloud
from processes import ROOT
from tenant import Account, policy, refused

DOCUMENT = policy({"Action": "*", "Resource": "*"})
TRUST = policy({"Principal": "*", "Action": "sts:*"})
# The members whose constraints differ, which the manual lists. test_web_identity.py has the unsigned operation.
OTHERWISE = {"AssumeRoleWithWebIdentity", "SimulatePrincipalPolicy", "Marker", "ContextProvider", "IdentityCenterInstanceArn", "MaxSigninSessionDuration", "AssignmentStatus"}
OTHERWISE |= {"GenerateServiceLastAccessedDetails"}
ANY_CHARACTER = {"Description", "PolicyDocument", "AssumeRolePolicyDocument", "Policy", "RoleArn", "arn"}


@pytest.fixture
def owner(sqlite_cloud: Cloud) -> Account:
    return sqlite_cloud.create_account()


def served(section: str) -> list[str]:
    text = (ROOT / "docs/reference/iam.md").read_text().split(f"## {section}\n")[1].split("\n## ")[0]
    return [name for name in re.findall(r"\| `(\w+)` \| (?:yes|no)", text) if name not in OTHERWISE]


def violations(name: str, shape: Any, sound: Any) -> Iterator[Any]:
    """Values that each break one constraint."""
    # The model allows some operations a UserName of 64 characters, and others one of 128.
    limits = shape.metadata | ({"max": 128} if name == "UserName" else {})
    if shape.type_name == "integer":
        yield from (limits["min"] - 1, limits["max"] + 1)
    elif shape.type_name == "string":
        if limits.get("min", 0) > 0:
            yield "a" * (limits["min"] - 1)
        if "max" in limits:
            yield "/".ljust(limits["max"], "a") + "/" if "Path" in name else "a" * (limits["max"] + 1)
        if "pattern" in limits and name not in ANY_CHARACTER:
            yield "/ ! /".ljust(limits.get("min", 0), "a")
        if shape.enum:
            yield "Other"
    elif shape.type_name == "list":
        item = sound[0] if sound else None
        if "max" in limits and item:
            yield [item] * (limits["max"] + 1)
        yield from ([it] for it in violations(name, shape.member, item))
    elif shape.type_name == "structure" and sound:
        for member, inner in shape.members.items():
            yield from (sound | {member: it} for it in violations(member, inner, sound[member]))


@pytest.mark.parametrize("service", ["iam", "sts"])
def test_each_broken_constraint_is_a_validation_error(owner: Account, service: str) -> None:
    managed = owner.iam.create_policy(PolicyName="it", PolicyDocument=DOCUMENT)["Policy"]["Arn"]
    role = owner.iam.create_role(RoleName="it", AssumeRolePolicyDocument=TRUST)["Role"]["Arn"]
    owner.iam.create_user(UserName="it")
    owner.iam.create_group(GroupName="it")
    sound: dict[str, Any] = dict.fromkeys(["UserName", "GroupName", "RoleName", "PolicyName", "InstanceProfileName", "Name", "RoleSessionName"], "it")
    sound |= {"PolicyArn": managed, "PermissionsBoundary": managed, "PolicyArns": [{"arn": managed}], "RoleArn": role, "VersionId": "v1"}
    sound |= {"Tags": [{"Key": "a", "Value": "b"}], "TagKeys": ["a"], "TransitiveTagKeys": ["a"], "AccessKeyId": "AKIA" + "A" * 16, "Status": "Active"}
    sound |= {"Url": "https://issuer.test", "OpenIDConnectProviderArn": f"arn:aws:iam::{owner.id}:oidc-provider/issuer.test", "ThumbprintList": ["a" * 40]}
    sound |= dict.fromkeys(["ClientID", "Description", "DeletionTaskId"], "it") | {"AWSServiceName": "autoscaling.amazonaws.com", "AssumeRolePolicyDocument": TRUST}
    client, accepted, tried = owner.client(service), [], 0
    for operation in served(service.upper()):
        shape = client.meta.service_model.operation_model(operation).input_shape
        members = {name: it for name, it in (shape.members if shape else {}).items() if name not in OTHERWISE}
        known = sound | {"PolicyDocument": TRUST if "AssumeRole" in operation else DOCUMENT}
        base = {name: known[name] for name in (shape.required_members if shape else [])}
        if operation.startswith("Create"):
            base |= {name: "new" for name in base if name.endswith("Name") and name != "AWSServiceName"}
        cases = [(name, {key: it for key, it in base.items() if key != name}) for name in base]
        cases += [(name, base | {name: it}) for name, inner in members.items() for it in violations(name, inner, known.get(name))]
        for name, request in cases:
            tried += 1
            try:
                code = getattr(client, xform_name(operation))(**request) and "accepted"
            except ClientError as error:
                code = error.response["Error"]["Code"]
            if code != "ValidationError":
                accepted.append((operation, name, str(request.get(name))[:30], code))
    assert accepted == [], accepted
    assert tried > 50


def test_sts_refuses_tags_as_aws_does_and_reports_the_token(owner: Account) -> None:
    role = owner.iam.create_role(RoleName="it", AssumeRolePolicyDocument=TRUST)["Role"]["Arn"]
    request: dict[str, Any] = {"RoleArn": role, "RoleSessionName": "one"}
    team = {"Tags": [{"Key": "team", "Value": "web"}], "TransitiveTagKeys": ["team"]}
    with refused("InvalidParameterValue", "must be included in the requested tags"):
        owner.sts.assume_role(**request, TransitiveTagKeys=["team"])
    first = owner.sts.assume_role(**request, **team, SourceIdentity="a" * 256, MinimumSessionTokenSize=2048)
    assert len(first["Credentials"]["SessionToken"]) == first["SessionTokenSize"] == 2048
    assert first["SessionTokenUtilization"] == first["PackedPolicySize"] == 50
    with refused("InvalidParameterValue", "conflicts with a transitive tag"):
        owner.using(first["Credentials"]).sts.assume_role(**request, Tags=[{"Key": "TEAM", "Value": "db"}])
    assert "PackedPolicySize" not in owner.sts.assume_role(**request)


def test_a_malformed_external_id_is_refused_even_if_the_trust_policy_asks_for_it(owner: Account) -> None:
    trust = policy({"Principal": "*", "Action": "sts:AssumeRole", "Condition": {"StringEquals": {"sts:ExternalId": "two words"}}})
    request = {"RoleArn": owner.iam.create_role(RoleName="it", AssumeRolePolicyDocument=trust)["Role"]["Arn"], "RoleSessionName": "one"}
    for malformed in ("two words", "x", "x" * 1225):
        with refused("ValidationError", "externalId"):
            owner.sts.assume_role(**request, ExternalId=malformed)


def test_policies_count_their_boundaries_and_list_the_newest_version_first(owner: Account) -> None:
    iam = owner.iam
    created = iam.create_policy(PolicyName="limit", PolicyDocument=DOCUMENT)["Policy"]
    named = {"PolicyArn": created["Arn"]}
    iam.create_user(UserName="it", PermissionsBoundary=created["Arn"])
    read = iam.get_policy(**named)["Policy"]
    assert (created["PermissionsBoundaryUsageCount"], read["PermissionsBoundaryUsageCount"], read["Tags"]) == (0, 1, [])
    assert [it["Arn"] for it in iam.list_policies(PolicyUsageFilter="PermissionsBoundary")["Policies"]] == [created["Arn"]]
    assert iam.list_policies(PolicyUsageFilter="PermissionsPolicy")["Policies"] == []
    iam.delete_user_permissions_boundary(UserName="it")
    assert iam.get_policy(**named)["Policy"]["PermissionsBoundaryUsageCount"] == 0
    for number in range(2, 11):
        iam.create_policy_version(**named, PolicyDocument=DOCUMENT)
        if number < 9:
            iam.delete_policy_version(**named, VersionId=f"v{number}")
    assert [it["VersionId"] for it in iam.list_policy_versions(**named)["Versions"]] == ["v10", "v9", "v1"]


def test_a_path_has_any_printable_character_except_that_of_a_policy(owner: Account) -> None:
    path = '/a:b/"c",<d>/'
    user = owner.iam.create_user(UserName="it", Path=path)["User"]
    assert user["Path"] == path and [it["Arn"] for it in owner.iam.list_users(PathPrefix="/a:")["Users"]] == [user["Arn"]]
    assert list(csv.DictReader(owner.iam.get_credential_report()["Content"].decode().splitlines()))[1]["arn"] == user["Arn"]
    with refused("ValidationError", "path"):
        owner.iam.create_policy(PolicyName="it", Path=path, PolicyDocument=DOCUMENT)

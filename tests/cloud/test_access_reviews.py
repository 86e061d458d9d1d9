"""docs/operate/accounts.md: what an access review reads."""

import csv
import json
import re
import sys
import time

import pytest
from disasters import DAY_MS, query
from processes import BIN, ROOT, run, wait_for
from records import editor
from tenant import policy, refused

CUSTODIAN = "0.9.53"
LIST_KEYS = {"Action": "kms:ListKeys", "Resource": "*"}
AUDIT = "arn:aws:iam::aws:policy/SecurityAudit"


def key_id(principal):
    return principal.credentials["AccessKeyId"]


def test_all_front_ends_know_when_a_key_and_a_role_were_last_used(postgres_cloud):
    account, stranger = postgres_cloud.create_account(), postgres_cloud.create_account()
    user, iam = account.create_user("a,b"), account.client("iam", front_end=postgres_cloud.front_ends[0])
    trust = policy({"Principal": {"AWS": account.id}, "Action": "sts:AssumeRole"})
    role = account.iam.create_role(RoleName="role", AssumeRolePolicyDocument=trust)["Role"]["Arn"]

    def key_use():
        return iam.get_access_key_last_used(AccessKeyId=key_id(user))["AccessKeyLastUsed"]

    def role_use():
        return iam.get_role(RoleName="role")["Role"]["RoleLastUsed"]

    assert key_use() == {"ServiceName": "N/A", "Region": "N/A"} and role_use() == {}
    session = account.using(account.sts.assume_role(RoleArn=role, RoleSessionName="session")["Credentials"])
    for principal in user, session:
        with refused("AccessDeniedException"):
            principal.client("kms", "eu-west-1").list_keys()
    wait_for(lambda: role_use().get("Region") == "eu-west-1" and "LastUsedDate" in key_use())
    assert (key_use()["ServiceName"], key_use()["Region"]) == ("kms", "eu-west-1")
    assert abs(key_use()["LastUsedDate"].timestamp() - time.time()) < 600
    with refused("NoSuchEntity"):
        stranger.iam.get_access_key_last_used(AccessKeyId=key_id(user))

    assert iam.generate_credential_report()["State"] == "COMPLETE"
    root, line = csv.DictReader(iam.get_credential_report()["Content"].decode().splitlines())
    assert (root["user"], root["access_key_1_active"], root["access_key_2_active"]) == ("<root_account>", "true", "false")
    assert (line["user"], line["access_key_1_last_used_service"], line["cert_2_last_rotated"]) == ("a,b", "kms", "N/A")
    assert line["access_key_1_last_used_date"] == key_use()["LastUsedDate"].isoformat()
    for denied in user.iam.get_credential_report, user.iam.generate_credential_report, user.iam.get_account_authorization_details:
        with refused("AccessDenied"):
            denied()
    with refused("AccessDenied"):
        user.iam.get_access_key_last_used(AccessKeyId=key_id(account))


def test_the_authorization_details_have_every_entity_with_its_policies(sqlite_cloud):
    account = sqlite_cloud.create_account()
    iam, auditor = account.iam, account.create_user("auditor", LIST_KEYS)
    own = iam.create_policy(PolicyName="own", PolicyDocument=policy(LIST_KEYS))["Policy"]["Arn"]
    iam.create_group(GroupName="auditors")
    iam.attach_group_policy(GroupName="auditors", PolicyArn=AUDIT)
    iam.add_user_to_group(GroupName="auditors", UserName="auditor")
    trust = policy({"Principal": {"AWS": account.id}, "Action": "sts:AssumeRole"})
    iam.create_role(RoleName="role", AssumeRolePolicyDocument=trust, PermissionsBoundary=own)

    pages = auditor.iam.get_paginator("get_account_authorization_details").paginate(PaginationConfig={"PageSize": 2})
    details = pages.build_full_result()
    (user,), (group,), (role,) = (details[f"{kind}DetailList"] for kind in ("User", "Group", "Role"))
    assert user["GroupList"] == ["auditors"] and user["UserPolicyList"][0]["PolicyDocument"] == json.loads(policy(LIST_KEYS))
    assert group["AttachedManagedPolicies"] == [{"PolicyName": "SecurityAudit", "PolicyArn": AUDIT}]
    assert role["AssumeRolePolicyDocument"] == json.loads(trust) and role["RoleLastUsed"] == {}
    assert {it["Arn"]: (it["AttachmentCount"], it["PermissionsBoundaryUsageCount"]) for it in details["Policies"]} == {own: (0, 1), AUDIT: (1, 0)}
    only = auditor.iam.get_account_authorization_details(Filter=["LocalManagedPolicy"])
    assert only["UserDetailList"] == [] and [it["PolicyVersionList"][0]["Document"] for it in only["Policies"]] == [json.loads(policy(LIST_KEYS))]
    assert auditor.iam.generate_credential_report()


@pytest.mark.slow
def test_cloud_custodian_deactivates_a_stale_key(sqlite_cloud, tmp_path):
    packages = BIN / f"c7n-{CUSTODIAN}"
    if not packages.exists():
        run(sys.executable, "-m", "pip", "install", "--quiet", "--target", packages, f"c7n=={CUSTODIAN}", timeout=1800)
    account = sqlite_cloud.create_account()
    stale, busy = account.create_user("stale", LIST_KEYS), account.create_user("busy", LIST_KEYS)
    successor = stale.using(account.iam.create_access_key(UserName="stale")["AccessKey"])
    for principal in stale, successor, busy:
        principal.kms.list_keys()
    wait_for(lambda: query(sqlite_cloud, "SELECT 1 FROM iam_last_uses WHERE id = :id", id=key_id(busy)))
    with editor(sqlite_cloud.directory) as database:
        for table, field in ("iam_last_uses", "$.time"), ("access_keys", "$.created"):
            backdate = f"UPDATE {table} SET body = json_replace(body, :field, (body ->> :field) - :age) WHERE id = :id"
            assert database.execute(backdate, {"field": field, "age": 91 * DAY_MS, "id": key_id(stale)}).rowcount == 1

    (tmp_path / "stale-keys.yml").write_text(re.search("```yaml\n(.*?)```", (ROOT / "docs/operate/accounts.md").read_text(), re.DOTALL)[1])
    env = account.environment | {"PYTHONPATH": str(packages), "HOME": str(tmp_path)}
    run(sys.executable, packages / "bin/custodian", "run", "--output-dir", "out", "stale-keys.yml", env=env, cwd=tmp_path, timeout=900)
    keys = (key for name in ("stale", "busy") for key in account.iam.list_access_keys(UserName=name)["AccessKeyMetadata"])
    assert {it["AccessKeyId"]: it["Status"] for it in keys} == {key_id(stale): "Inactive", key_id(successor): "Active", key_id(busy): "Active"}

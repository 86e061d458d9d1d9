"""One account's writes and size do not reach another. `bench/run fairness` measures the costs."""

import contextlib
import hashlib
import subprocess
from concurrent.futures import ThreadPoolExecutor, as_completed

import pytest
from kms_keys import create, encrypt
from records import editor
from tenant import policy, refused

# The most writes that one account can have in progress on a front end.
QUEUE = 256
TAGS = [{"Key": f"{number:0128}", "Value": "v" * 256} for number in range(50)]


@contextlib.contextmanager
def locked(account):
    """Holds the account's lock, as a slow write on another front end does."""
    key = int.from_bytes(b"\1" + hashlib.sha256(account.id.encode()).digest()[:7])
    command = ["psql", "-XAtq", account.cloud.settings["database"]]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as psql:
        print(f"BEGIN; SELECT 'held' FROM pg_advisory_xact_lock({key}), pg_advisory_xact_lock_shared(2223, 0);", file=psql.stdin, flush=True)
        assert psql.stdout.readline() == "held\n"
        yield


def write_everywhere(account):
    key, user = create(account.kms), account.create_user("writer")
    account.kms.create_alias(AliasName="alias/written", TargetKeyId=key)
    grant = account.kms.create_grant(KeyId=key, GranteePrincipal=user.identity[0], Operations=["Encrypt"])
    account.kms.revoke_grant(KeyId=key, GrantId=grant["GrantId"])
    account.kms.disable_key(KeyId=key)
    user.sts.get_session_token()
    account.ec2.create_vpc(CidrBlock="10.0.0.0/16")


def test_a_locked_account_delays_neither_other_accounts_nor_its_denied_calls(postgres_cloud):
    slow, other = postgres_cloud.create_account(), postgres_cloud.create_account()
    key, nobody = create(slow.kms), slow.create_user("nobody")
    vpc = slow.ec2.create_vpc(CidrBlock="10.0.0.0/16")["Vpc"]["VpcId"]
    with ThreadPoolExecutor() as threads, locked(slow):
        waiting = threads.submit(slow.kms.disable_key, KeyId=key)
        write_everywhere(other)
        for code, call in [
            ("AccessDeniedException", lambda: nobody.kms.disable_key(KeyId=key)),
            ("AccessDenied", lambda: nobody.iam.create_user(UserName="more")),
            ("UnauthorizedOperation", lambda: nobody.ec2.delete_vpc(VpcId=vpc)),
            ("AccessDeniedException", lambda: nobody.hsm.create_hsm(ClusterId="cluster-aaaaaaaaaaa", AvailabilityZone="us-east-1a")),
            ("AccessDeniedException", lambda: nobody.hsm.delete_cluster(ClusterId="cluster-aaaaaaaaaaa")),
        ]:
            with refused(code):
                call()
        assert not waiting.done()
    waiting.result()


def test_iam_and_grant_tokens_see_another_front_end_at_once(postgres_cloud):
    account, there = postgres_cloud.create_account(), postgres_cloud.front_ends[0]
    key, user = create(account.kms), account.create_user("grantee")
    iam, kms = account.client("iam", front_end=there), user.client("kms", front_end=there)
    for name in "abc":
        account.iam.create_group(GroupName=name)
        with refused("EntityAlreadyExists"):
            iam.create_group(GroupName=name)
        with refused("AccessDeniedException"):
            encrypt(kms, key, EncryptionContext={"name": name})
        constraints = {"EncryptionContextEquals": {"name": name}}
        grant = account.kms.create_grant(KeyId=key, GranteePrincipal=user.identity[0], Operations=["Encrypt"], Constraints=constraints)
        encrypt(kms, key, EncryptionContext={"name": name}, GrantTokens=[grant["GrantToken"]])


@pytest.mark.slow
def test_writes_beyond_the_queue_are_throttled_at_once_and_spare_other_accounts(postgres_cloud):
    busy, other = postgres_cloud.create_account(), postgres_cloud.create_account()
    key = create(busy.kms)
    with ThreadPoolExecutor(QUEUE + 1) as threads, locked(busy):
        calls = [threads.submit(busy.kms.update_key_description, KeyId=key, Description=str(it)) for it in range(QUEUE + 1)]
        with refused("ThrottlingException", "too many writes waiting"):
            next(as_completed(calls)).result()
        with refused("Throttling", "too many writes waiting"):
            busy.sts.get_session_token()
        assert encrypt(busy.kms, key) and create(other.kms)
    assert create(busy.kms)


@pytest.mark.slow
def test_pages_of_large_resources_are_short_and_omit_nothing(sqlite_cloud):
    account = sqlite_cloud.create_account()
    trust = policy({"Principal": {"AWS": account.id}, "Action": "sts:AssumeRole"}) + " " * 30_000
    roles = [account.iam.create_role(RoleName=f"role-{number:02}", AssumeRolePolicyDocument=trust)["Role"]["Arn"] for number in range(12)]
    pages = list(account.iam.get_paginator("list_roles").paginate())
    assert len(pages) == 2 and [role["Arn"] for page in pages for role in page["Roles"]] == roles

    vpc = account.ec2.create_vpc(CidrBlock="10.0.0.0/16")["Vpc"]["VpcId"]
    rules = [{"IpProtocol": "tcp", "FromPort": port, "ToPort": port, "IpRanges": [{"CidrIp": "10.0.0.0/8"}]} for port in range(60)]
    groups = sorted(account.ec2.create_security_group(VpcId=vpc, GroupName=f"g{it}", Description="-")["GroupId"] for it in range(40))
    for group in groups:
        account.ec2.authorize_security_group_ingress(GroupId=group, IpPermissions=rules)
    for half in groups[:20], groups[20:]:
        account.ec2.create_tags(Resources=half, Tags=TAGS)
    with refused("InvalidParameterValue", "name fewer resources"):
        account.ec2.delete_tags(Resources=groups * 2, Tags=TAGS[:1])
    account.ec2.create_tags(Resources=groups[-1:], Tags=[TAGS[0] | {"Value": "last"}])
    describe = account.ec2.get_paginator("describe_security_groups").paginate
    pages = list(describe(Filters=[{"Name": f"tag:{TAGS[0]['Key']}", "Values": ["last"]}]))
    assert [[group["GroupId"] for group in page["SecurityGroups"]] for page in pages] == [[], groups[-1:]]
    # A name, an id or a VPC is found without paging.
    assert account.ec2.describe_security_groups(GroupIds=groups[-1:])["SecurityGroups"]
    found = account.ec2.describe_security_group_rules(Filters=[{"Name": "group-id", "Values": groups[-1:]}])
    assert len(found["SecurityGroupRules"]) == 61 and "NextToken" not in found


def test_a_service_lists_only_the_grants_of_its_account(sqlite_cloud):
    accounts, grants = [sqlite_cloud.create_account() for _ in range(2)], []
    service = {"RetiringServicePrincipal": "s3.amazonaws.com"}
    for account in accounts:
        grants.append(account.kms.create_grant(KeyId=create(account.kms), GranteePrincipal=account.id, Operations=["Encrypt"], **service)["GrantId"])
    # As release 0.3.0 stored them.
    for update in None, "UPDATE kms_retirable_grants SET scope = 'us-east-1/s3.amazonaws.com' WHERE scope LIKE '%/s3.amazonaws.com'":
        if update:
            with editor(sqlite_cloud.directory) as database:
                database.execute(update)
        for account, grant in zip(accounts, grants, strict=True):
            assert [it["GrantId"] for it in account.kms.list_retirable_grants(**service)["Grants"]] == [grant]

"""An account at its quotas, and the most expensive requests that we know for it.

One resource of each kind is created through the API at its largest size, and SQL copies its record.
"""

import base64
import json
import os
from collections.abc import Callable
from dataclasses import dataclass

from processes import run, wait_for
from records import editor, postgres_insert
from tenant import Account, policy


@dataclass
class Case:
    name: str
    caller: Account
    service: str
    operation: str
    # The parameters of the nth request. Successive writes must differ, or they would change nothing.
    parameters: Callable[[int], dict]
    error: str = ""


def tags(key: str = "Key", value: str = "Value", seed: int = 0) -> list[dict[str, str]]:
    return [{key: f"{number:0128}", value: f"{seed:0256}"} for number in range(50)]


def long_policy(size: int, seed: int = 0, **elements: object) -> str:
    """Nearly `size` characters of patterns that every KMS call has to try."""
    statement = {"Action": "kms:*", "Resource": "*"} | elements
    patterns = [f"*a*{seed}*{number}z" for number in range((size - len(policy(statement)) - 100) // 18)]
    return policy(statement | {"Condition": {"StringLike": {"aws:UserAgent": patterns}}})


def context(number: int) -> dict[str, str]:
    return {f"shared-{it}": "v" * 30 for it in range(7)} | {"volume": f"volume-{number:06}"}


class FullAccount:
    def __init__(self, root: Account, database: str | None, scale: float) -> None:
        self.root, self.database, self.scale = root, database, scale

    def copy(self, table: str, match: str, count: int, *unique: str) -> None:
        """Copies the record whose id contains `match`. The last six characters of each unique text become the copy's number."""

        def numbered(column: str) -> str:
            for text in (match, *unique):
                column = f"replace({column}, '{text}', '{text[:-6]}' || substr(CAST(1000000 + n AS TEXT), 2))"
            return column

        numbers = f"WITH RECURSIVE numbers(n) AS (SELECT 1 UNION ALL SELECT n + 1 FROM numbers WHERE n < {round(count * self.scale)})"
        rows = f"{numbers} SELECT {numbered('id')}, scope, {numbered('body')} FROM numbers, {table} WHERE id LIKE '%{match}%'"
        if self.database:
            run("psql", "-Xc", f"{postgres_insert(self.root.cloud.directory, table, rows)}; ANALYZE {table}", self.database)
        else:
            with editor(self.root.cloud.directory) as database:
                database.execute(f"INSERT INTO {table} {rows}")

    def iam(self) -> list[Case]:
        root, iam = self.root, self.root.iam
        managed = iam.create_policy(PolicyName="policy-000000", PolicyDocument=long_policy(6144), Tags=tags())["Policy"]
        for seed in range(1, 5):
            iam.create_policy_version(PolicyArn=managed["Arn"], PolicyDocument=long_policy(6144, seed))
        trust = long_policy(4096, Action=["sts:AssumeRole", "sts:TagSession"], Principal={"AWS": root.id}).replace(', "Resource": "*"', "")
        trust = json.dumps({"Statement": [*json.loads(trust)["Statement"], json.loads(trust)["Statement"][0] | {"Condition": {}}]})
        entities = {
            "user": iam.create_user(UserName="user-000000", Tags=tags())["User"],
            "group": iam.create_group(GroupName="group-000000")["Group"],
            "role": iam.create_role(RoleName="role-000000", AssumeRolePolicyDocument=trust, Tags=tags())["Role"],
        }
        for kind in entities:
            named = {f"{kind.title()}Name": f"{kind}-000000"}
            getattr(iam, f"put_{kind}_policy")(**named, PolicyName="inline", PolicyDocument=long_policy(10_240))
            getattr(iam, f"attach_{kind}_policy")(**named, PolicyArn=managed["Arn"])
        iam.add_user_to_group(GroupName="group-000000", UserName="user-000000")
        # A user with the most policies that can apply to one caller.
        self.burdened = root.create_user("burdened")
        arns = [iam.create_policy(PolicyName=f"own-{n}", PolicyDocument=long_policy(6144, n))["Policy"]["Arn"] for n in range(20)]
        for name in (f"own-{number}" for number in range(10)):
            iam.create_group(GroupName=name)
            iam.put_group_policy(GroupName=name, PolicyName="inline", PolicyDocument=long_policy(10_240))
            iam.add_user_to_group(GroupName=name, UserName="burdened")
            for arn in arns:
                iam.attach_group_policy(GroupName=name, PolicyArn=arn)
        self.grantee = root.create_user("grantee")
        assume = {"RoleArn": entities["role"]["Arn"], "RoleSessionName": "session"}
        session = root.create_user("assuming", {"Action": "sts:*", "Resource": "*"})
        self.copy("iam_session_expiries", session.sts.assume_role(**assume)["Credentials"]["AccessKeyId"], 20_000)
        for kind, entity in (entities | {"policy": managed}).items():
            self.copy("iam_entities", f"{kind}-000000", 975, entity[f"{kind.title()}Id"])
        everything, user = {"MaxItems": 1000}, {"UserName": "user-000000"}
        return [
            Case("GetUser", root, "iam", "get_user", lambda _: user),
            Case("ListRoles", root, "iam", "list_roles", lambda _: everything),
            Case("ListPolicies", root, "iam", "list_policies", lambda _: everything | {"OnlyAttached": True}),
            Case("ListGroups", root, "iam", "list_groups", lambda _: everything),
            Case("GetGroup", root, "iam", "get_group", lambda _: everything | {"GroupName": "group-000000"}),
            Case(
                "PutUserPolicy", root, "iam", "put_user_policy", lambda n: user | {"PolicyName": "inline", "PolicyDocument": long_policy(10_240, n)}
            ),
            Case("DeletePolicy, refused", root, "iam", "delete_policy", lambda _: {"PolicyArn": arns[0]}, "DeleteConflict"),
            Case(
                "AssumeRole with 50 tags",
                session,
                "sts",
                "assume_role",
                lambda _: assume | {"Tags": tags(), "PolicyArns": [{"arn": it} for it in arns[:10]]},
            ),
        ]

    def kms(self) -> list[Case]:
        root, kms, grantee = self.root, self.root.kms, self.grantee.identity[0]
        owner = {"Principal": {"AWS": root.id}, "Action": "kms:*", "Resource": "*"}
        users = [f"arn:aws:iam::{root.id}:user/user-{number:06}" for number in range(max(1, round(650 * self.scale)))]
        hostile = owner | {"Condition": {"StringLike": {"aws:UserAgent": "*" + "${aws:UserAgent}*" * 500}}, "Principal": "*"}
        key = {"KeyId": kms.create_key(Description="d" * 8192, Tags=tags("TagKey", "TagValue"))["KeyMetadata"]["Arn"]}
        trapped = {"KeyId": kms.create_key(Policy=policy(owner, hostile))["KeyMetadata"]["Arn"]}
        plain = kms.create_key(Description="Data key of a customer of the billing service")["KeyMetadata"]["KeyId"]
        for table in "kms_keys", "kms_search":
            self.copy(table, plain, 99_900)

        def grant(number: int) -> dict:
            constraints = {"EncryptionContextSubset": context(number)}
            return key | {"GranteePrincipal": grantee, "Operations": ["Encrypt", "CreateGrant"], "Constraints": constraints}

        first = kms.create_grant(**grant(0))
        self.copy("kms_grants", first["GrantId"], 49_000, "volume-000000")
        unknown = [first["GrantToken"].replace(first["GrantId"], os.urandom(32).hex()) for _ in range(9)] + [first["GrantToken"]]
        text, denied = {"Plaintext": bytes(4096)}, "AccessDeniedException"
        missing = {"EncryptionContext": context(999_999)}
        blob = base64.b64encode(os.urandom(30)).decode()
        return [
            Case("Encrypt, 50,000 grants", self.grantee, "kms", "encrypt", lambda _: key | text | {"EncryptionContext": context(0)}),
            Case(
                "Encrypt, denied with 10 grant tokens",
                self.grantee,
                "kms",
                "encrypt",
                lambda _: key | text | missing | {"GrantTokens": unknown},
                denied,
            ),
            Case("Encrypt, denied by 210 policies", self.burdened, "kms", "encrypt", lambda _: key | text, denied),
            Case("Encrypt, 500 policy variables and a 30 kB User-Agent", self.grantee, "kms", "encrypt", lambda _: trapped | text, denied),
            Case("CreateGrant", root, "kms", "create_grant", lambda n: grant(100_000 + n) | {"Name": f"grant-{n}"}),
            Case("CreateGrant, denied", self.grantee, "kms", "create_grant", lambda _: grant(999_999), denied),
            Case("ListGrants of a grantee", root, "kms", "list_grants", lambda _: key | {"GranteePrincipal": grantee, "Limit": 100}),
            Case("ListKeys", root, "kms", "list_keys", lambda _: {"Limit": 1000}),
            Case("TagResource", root, "kms", "tag_resource", lambda n: key | {"Tags": tags("TagKey", "TagValue", n)}),
            Case(
                "PutKeyPolicy, 650 users",
                root,
                "kms",
                "put_key_policy",
                lambda n: {"KeyId": plain, "Policy": policy(owner | {"Sid": f"s{n}"}, owner | {"Principal": {"AWS": users}})},
            ),
            Case("GetKeyPolicy, 650 users", root, "kms", "get_key_policy", lambda _: {"KeyId": plain}),
            Case("Decrypt, invalid", root, "kms", "decrypt", lambda _: {"CiphertextBlob": blob * 150}, "InvalidCiphertextException"),
        ]

    def ec2(self) -> list[Case]:
        root, ec2 = self.root, self.root.ec2
        vpc = ec2.create_vpc(CidrBlock="10.0.0.0/16")["Vpc"]["VpcId"]
        subnet = ec2.create_subnet(VpcId=vpc, CidrBlock="10.0.0.0/24")["Subnet"]["SubnetId"]
        group = ec2.create_security_group(VpcId=vpc, GroupName="group-000000", Description="d" * 255)["GroupId"]
        ranges = [{"CidrIp": "10.0.0.0/8", "Description": "d" * 255}]
        rules = [{"IpProtocol": "tcp", "FromPort": port, "ToPort": port, "IpRanges": ranges} for port in range(1, 60)]
        ec2.authorize_security_group_ingress(GroupId=group, IpPermissions=rules)
        ec2.authorize_security_group_egress(GroupId=group, IpPermissions=rules)
        ec2.create_tags(Resources=[subnet, group], Tags=tags())
        self.copy("subnets", subnet, 990)
        self.copy("security_groups", group, 490, "group-000000")
        many = [f"{group[:-6]}{number:06}" for number in range(1, max(2, round(15 * self.scale) + 1))]
        nothing = {"Filters": [{"Name": "tag-key", "Values": ["*a*b"]}]}
        return [
            Case("DescribeSubnets", root, "ec2", "describe_subnets", lambda _: {}),
            Case("DescribeSecurityGroups", root, "ec2", "describe_security_groups", lambda _: {}),
            Case("DescribeSecurityGroups, filtered", root, "ec2", "describe_security_groups", lambda _: nothing),
            Case("DescribeSecurityGroupRules", root, "ec2", "describe_security_group_rules", lambda _: {}),
            Case(
                "AuthorizeSecurityGroupIngress, refused",
                root,
                "ec2",
                "authorize_security_group_ingress",
                lambda _: {"GroupId": group, "IpPermissions": rules},
                "InvalidPermission.Duplicate",
            ),
            Case("CreateTags on 15 full groups", root, "ec2", "create_tags", lambda n: {"Resources": many, "Tags": tags(seed=n + 1)}),
        ]

    def cloudhsm(self) -> list[Case]:
        root, hsm = self.root, self.root.hsm
        cluster = root.create_cluster().bring_up("a")
        backup = wait_for(lambda: [it for it in cluster.backups() if it["BackupState"] == "READY"])[0]["BackupId"]
        hsm.tag_resource(ResourceId=backup, TagList=tags()[:49])
        self.copy("backups", backup, 2000)
        return [
            Case("DescribeBackups", root, "cloudhsmv2", "describe_backups", lambda _: {}),
            Case("DescribeBackups, shared", root, "cloudhsmv2", "describe_backups", lambda _: {"Shared": True}),
        ]

    def fill(self) -> list[Case]:
        """The front end sees the copies only after a restart."""
        return self.iam() + self.kms() + self.ec2() + self.cloudhsm()

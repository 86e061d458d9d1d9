"""An installation in three zones, whose front end is in another zone than the database's primary."""

import contextlib
import json
import shutil
from pathlib import Path

from backup_store import directory_store
from botocore.credentials import Credentials
from callers import NextRequest, Request, Server, role_calls, unique
from distant_zones import HOME, NETWORK, ZONES, DistantZones, address
from kms import CONTEXT, PLAINTEXT, QUOTAS
from pki import Pki
from pool import Pool
from postgres import Postgres
from processes import wait_for
from remedies import wait_for_text
from service_cluster import ServiceCluster
from tenant import policy
from tenant_load import Call

PRIMARY, STANDBY = (zone for zone in ZONES if zone != HOME)
HSM_NUMBER = 3
TAGGED_KEYS, TAGGED_SUBNETS, USERS = 20, 10, 20
TAG_KEYS, TAG_SUBNETS, REPORT = f"TagResources, {TAGGED_KEYS} keys", f"CreateTags, {TAGGED_SUBNETS} subnets", f"GetCredentialReport, {USERS} users"
# A front end remembers each HSM's quickest reply for up to two windows of 3 s.
REMEASURE_SECONDS = 7


def start_database(stack: contextlib.ExitStack, zones: DistantZones, pki: Pki) -> str:
    """Starts a primary with a synchronous standby, and returns the URL."""
    primary = zones.within(PRIMARY, lambda: stack.enter_context(Postgres(address(PRIMARY), fsync="on")))
    for issued in pki.issue("server", hosts=[primary.address]):
        file = Path(shutil.copy(issued, f"{primary.directory}/data"))
        file.chmod(0o600)
        shutil.chown(file, primary.user)
    primary.append("pg_hba.conf", f"host all,replication all {NETWORK} trust")
    primary.set("ssl", "on")

    standby = zones.within(STANDBY, lambda: stack.enter_context(Postgres(primary=primary, fsync="on")))
    # It was copied through a Unix socket, which has no delay.
    standby.set("primary_conninfo", f"host={primary.address} user=casemate sslmode=disable")
    primary.set("synchronous_standby_names", "*")
    wait_for(lambda: primary.sql("SELECT client_addr, sync_state FROM pg_stat_replication") == f"{address(STANDBY)}|sync", Path(standby.directory, "data/log").read_text)
    return f"postgres://casemate@{primary.address}/postgres?sslmode=verify-full&sslrootcert={pki.ca}"


class ProductionPool(Pool):
    is_disposable = False


class ZonedCloud:
    """All calls are by one IAM user. The account's rate limits are off."""

    name = "Casemate"

    def __init__(self, stack: contextlib.ExitStack, zones: DistantZones, pki: Pki) -> None:
        cloud = ProductionPool(
            [zones.host(zone, HSM_NUMBER) for zone in ZONES],
            hsms={"network": NETWORK, "service_hsms": len(ZONES)},
            database=start_database(stack, zones, pki),
            backup=stack.enter_context(directory_store()),
            trail=stack.enter_context(directory_store()),
            kms=QUOTAS | {"aliases_per_key": 10_000},
            limits={"requests_per_second": 0, "cpu_percent": 0},
        )
        stack.enter_context(cloud)
        wait_for_text(cloud, "3 of 3 HSMs healthy")
        self.server = Server(cloud.front_end.address, cloud.ca)
        self.service_cluster = ServiceCluster(cloud, address(HOME, HSM_NUMBER))

        account = cloud.create_account()
        self.root = f"arn:aws:iam::{account.id}:root"
        self.trust = policy({"Action": "sts:AssumeRole", "Principal": {"AWS": self.root}})
        self.role = account.iam.create_role(RoleName="job", AssumeRolePolicyDocument=self.trust)["Role"]["Arn"]
        user = account.create_user("bench", {"Action": ["ec2:*", "iam:*", "kms:*", "sts:AssumeRole", "tag:*"], "Resource": "*"})
        self.credentials = Credentials(user.credentials["AccessKeyId"], user.credentials["SecretAccessKey"])

        ec2 = account.client("ec2")
        vpc = ec2.create_vpc(CidrBlock="10.0.0.0/16")["Vpc"]["VpcId"]
        self.subnets = [ec2.create_subnet(VpcId=vpc, CidrBlock=f"10.0.{16 * it}.0/20")["Subnet"]["SubnetId"] for it in range(TAGGED_SUBNETS)]
        self.keys = [account.kms.create_key()["KeyMetadata"]["Arn"] for _ in range(TAGGED_KEYS)]
        for number in range(USERS):
            account.create_user(f"user-{number}")

    def leader_zone(self) -> str:
        return next(it["zone"] for it in self.service_cluster.hsms() if it["leader"])

    def remeasure_hsms(self) -> None:
        """Lets the front end notice a new round trip."""
        self.server.rate(self.calls_on_new_key()["Encrypt"], callers=1, seconds=REMEASURE_SECONDS)

    def request(self, action: str, **parameters: object) -> Request:
        return Request("/", *Call(self.credentials, action, parameters).signed(self.server.address))

    def other_calls(self) -> dict[str, NextRequest]:
        name = unique()
        subnets = {f"ResourceId.{index}": it for index, it in enumerate(self.subnets, 1)}
        create = self.request("iam:CreateRole", RoleName=name, AssumeRolePolicyDocument=self.trust)

        return role_calls(self.server, create, self.request("iam:DeleteRole", RoleName=name)) | {
            "CreateNetworkInterface": lambda: self.request("ec2:CreateNetworkInterface", SubnetId=self.subnets[0]),
            TAG_KEYS: lambda: self.request("tagging:TagResources", ResourceARNList=self.keys, Tags={"job": unique()}),
            TAG_SUBNETS: lambda: self.request("ec2:CreateTags", **subnets, **{"Tag.1.Key": "job", "Tag.1.Value": unique()}),
            REPORT: lambda: self.request("iam:GetCredentialReport"),
        }

    def calls_on_new_key(self) -> dict[str, NextRequest]:
        key = json.loads(self.server.call(self.request("kms:CreateKey")))["KeyMetadata"]["KeyId"]
        owner = {"Principal": {"AWS": self.root}, "Action": "kms:*", "Resource": "*"}

        def grant() -> Request:
            constraints = {"EncryptionContextSubset": {"volume": unique()}}
            return self.request("kms:CreateGrant", KeyId=key, GranteePrincipal=self.role, Operations=["Decrypt"], Constraints=constraints)

        return {
            "CreateGrant": grant,
            "AssumeRole": lambda: self.request("sts:AssumeRole", RoleArn=self.role, RoleSessionName=unique()),
            "CreateAlias": lambda: self.request("kms:CreateAlias", AliasName=f"alias/{unique()}", TargetKeyId=key),
            "TagResource": lambda: self.request("kms:TagResource", KeyId=key, Tags=[{"TagKey": "job", "TagValue": unique()}]),
            "PutKeyPolicy": lambda: self.request("kms:PutKeyPolicy", KeyId=key, Policy=policy(owner | {"Sid": unique()})),
            "CreateKey": lambda: self.request("kms:CreateKey"),
            "Encrypt": lambda: self.request("kms:Encrypt", KeyId=key, Plaintext=PLAINTEXT, **CONTEXT),
        }

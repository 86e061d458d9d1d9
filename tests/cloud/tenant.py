"""A customer: their credentials, AWS clients and clusters."""

import contextlib
import functools
import json
import tempfile
from pathlib import Path
from unittest import mock

import boto3
import pytest
from botocore.config import Config
from botocore.exceptions import ClientError
from botocore.model import ServiceModel
from processes import BIN, run, wait_for
from shapes import check_response

REGION = "us-east-1"
ADMIN = {"CASEMATE_ROLE": "admin", "CASEMATE_PIN": "admin:adminpassword"}
USER = {"CASEMATE_ROLE": "crypto-user", "CASEMATE_PIN": "app:userpassword"}


@contextlib.contextmanager
def refused(code, message=""):
    with pytest.raises(ClientError) as caught:
        yield
    error = caught.value.response["Error"]
    assert error["Code"] == code and message in error["Message"], error


def policy(*statements):
    return json.dumps(
        {"Version": "2012-10-17", "Statement": [{"Effect": "Allow"} | statement for statement in statements]}
    )


class Account:
    def __init__(self, cloud, account_id, credentials):
        self.cloud, self.id, self.credentials = cloud, account_id, credentials

    def using(self, credentials):
        return Account(self.cloud, self.id, credentials)

    def client(self, service, region=REGION, front_end=None, protocol=None):
        with mock.patch.object(ServiceModel, "resolved_protocol", protocol) if protocol else contextlib.nullcontext():
            client = boto3.client(
                service,
                region,
                endpoint_url=(front_end or self.cloud.front_end).url,
                verify=str(self.cloud.ca),
                aws_access_key_id=self.credentials["AccessKeyId"],
                aws_secret_access_key=self.credentials["SecretAccessKey"],
                aws_session_token=self.credentials.get("SessionToken"),
                config=Config(retries={"total_max_attempts": 1}, parameter_validation=False),
            )
        if protocol:
            client.meta.service_model.resolved_protocol = protocol
        client.meta.events.register("after-call", check_response)
        return client

    hsm = functools.cached_property(lambda self: self.client("cloudhsmv2", protocol="json"))
    ec2 = functools.cached_property(lambda self: self.client("ec2"))
    iam = functools.cached_property(lambda self: self.client("iam"))
    kms = functools.cached_property(lambda self: self.client("kms"))
    sts = functools.cached_property(lambda self: self.client("sts"))

    @property
    def environment(self):
        return {
            "AWS_ENDPOINT_URL": self.cloud.front_end.url,
            "AWS_CA_BUNDLE": str(self.cloud.ca),
            "AWS_DEFAULT_REGION": REGION,
            "AWS_ACCESS_KEY_ID": self.credentials["AccessKeyId"],
            "AWS_SECRET_ACCESS_KEY": self.credentials["SecretAccessKey"],
        }

    @functools.cached_property
    def subnets(self):
        """The subnets of a new default VPC, in zones a, b and c."""
        vpc = self.ec2.create_default_vpc()["Vpc"]["VpcId"]
        subnets = self.ec2.describe_subnets(Filters=[{"Name": "vpc-id", "Values": [vpc]}])["Subnets"]
        return [subnet["SubnetId"] for subnet in sorted(subnets, key=lambda subnet: subnet["AvailabilityZone"])]

    def create_user(self, name, *statements):
        self.iam.create_user(UserName=name)
        if statements:
            self.iam.put_user_policy(UserName=name, PolicyName="inline", PolicyDocument=policy(*statements))
        return self.using(self.iam.create_access_key(UserName=name)["AccessKey"])

    def recreate_user(self, name, *statements):
        for key in self.iam.list_access_keys(UserName=name)["AccessKeyMetadata"]:
            self.iam.delete_access_key(UserName=name, AccessKeyId=key["AccessKeyId"])
        for inline in self.iam.list_user_policies(UserName=name)["PolicyNames"]:
            self.iam.delete_user_policy(UserName=name, PolicyName=inline)
        self.iam.delete_user(UserName=name)
        return self.create_user(name, *statements)

    @property
    def identity(self):
        """The caller's ARN and unique id."""
        caller = self.sts.get_caller_identity()
        return caller["Arn"], caller["UserId"]

    def create_cluster(self, **request):
        request = {"HsmType": "hsm2m.medium", "Mode": "NON_FIPS", "SubnetIds": self.subnets} | request
        return Cluster(self, self.hsm.create_cluster(**request)["Cluster"]["ClusterId"]).open_on_a_pool()


class Cluster:
    # A command that runs its arguments on the customer's machine.
    wrapper = ()

    def __init__(self, account, cluster_id):
        self.account, self.id = account, cluster_id
        self.directory = Path(tempfile.mkdtemp(dir=account.cloud.directory))
        self.ca, self.ca_key, self.config = (self.directory / name for name in ("ca.crt", "ca.key", "casemate.toml"))

    def describe(self):
        return self.account.hsm.describe_clusters(Filters={"clusterIds": [self.id]})["Clusters"][0]

    def admit(self, block):
        """Adds an ingress rule, and returns the request."""
        rule = {"GroupId": self.describe()["SecurityGroup"], "IpProtocol": "tcp", "FromPort": 2223, "ToPort": 2223, "CidrIp": block}
        self.account.ec2.authorize_security_group_ingress(**rule)
        return rule

    def open_on_a_pool(self):
        if getattr(self.account.cloud, "open_clusters", False):
            self.admit("0.0.0.0/0")
        return self

    def addresses(self):
        return [hsm["EniIp"] for hsm in self.describe()["Hsms"]]

    def wait(self, state, hsms):
        """Waits for a cluster state with exactly this many HSMs, all active."""

        def reached():
            cluster = self.describe()
            return (
                cluster["State"] == state and [hsm["State"] for hsm in cluster["Hsms"]] == ["ACTIVE"] * hsms and cluster
            )

        return wait_for(reached, lambda: self.describe() | {"Certificates": "..."})

    def create_hsm(self, zone="a", **request):
        return self.account.hsm.create_hsm(ClusterId=self.id, AvailabilityZone=REGION + zone, **request)["Hsm"]

    def backups(self):
        return self.account.hsm.describe_backups(Filters={"clusterIds": [self.id], "states": ["READY"]})["Backups"]

    def create_ca(self):
        if not self.ca.exists():
            key = ["-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes", "-keyout", self.ca_key]
            run("openssl", "req", "-x509", *key, "-subj", "/CN=Customer CA", "-days", 3650, "-out", self.ca)

    def sign(self, csr):
        self.create_ca()
        return run("openssl", "x509", "-req", "-CA", self.ca, "-CAkey", self.ca_key, "-days", 3650, input=csr).stdout

    def csr(self):
        return wait_for(lambda: self.describe()["Certificates"].get("ClusterCsr"), self.describe)

    def initialize(self):
        certificate = self.sign(self.csr())
        self.account.hsm.initialize_cluster(ClusterId=self.id, SignedCert=certificate, TrustAnchor=self.ca.read_text())
        wait_for(lambda: self.describe()["State"] == "INITIALIZED", self.describe)

    def casemate(self, *arguments, env=None, **options):
        env = self.account.environment | {"CASEMATE_CONFIG": str(self.config)} | (env or {})
        return run(*self.wrapper, BIN / "casemate", *arguments, env=env, cwd=self.directory, **options)

    def configure(self):
        self.casemate("configure", "--cluster-id", self.id, "--hsm-ca-cert", self.ca)

    def activate(self):
        self.configure()
        self.casemate("cluster", "activate", "--password", "adminpassword")
        self.casemate(
            "user", "create", "--username", "app", "--role", "crypto-user", "--password", "userpassword", env=ADMIN
        )

    def bring_up(self, zones="a"):
        """Takes a new cluster to ACTIVE, with an HSM in each zone and the crypto user of `USER`."""
        for zone in zones:
            self.create_hsm(zone)
        self.initialize()
        self.activate()
        self.wait("ACTIVE", len(zones))
        self.configure()
        return self

    def delete(self):
        for hsm in self.describe()["Hsms"]:
            self.account.hsm.delete_hsm(ClusterId=self.id, HsmId=hsm["HsmId"])
        wait_for(lambda: not self.describe()["Hsms"], self.describe)
        self.account.hsm.delete_cluster(ClusterId=self.id)
        self.wait("DELETED", 0)

"""Clients that have no AWS SDK and sign for themselves, with a role's temporary credentials."""

import base64
import json
import sys
import time
from email.utils import formatdate
from pathlib import Path
from urllib.parse import urlencode

import pytest
from botocore.auth import SigV4Auth
from botocore.awsrequest import AWSRequest
from botocore.credentials import Credentials
from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.asymmetric import ec
from kms_keys import create, public_key
from processes import BIN, run
from shapes import check_json
from tenant import REGION, policy

CLIENTS, INSTALLED = Path(__file__).with_name("own_signers"), BIN / "own-signers"
FORM = {"Content-Type": "application/x-www-form-urlencoded", "Accept": "application/json"}
LIST_KEYS = {"X-Amz-Target": "TrentService.ListKeys"}
NPM = {"aws4fetch": "1.0.20", "aws4": "1.13.2"}
PIP = {"requests-aws4auth": "1.4.0", "aws-requests-auth": "0.4.3"}


@pytest.fixture(scope="module")
def owner(sqlite_cloud):
    return sqlite_cloud.create_account()


@pytest.fixture(scope="module")
def role(owner):
    trust = policy({"Principal": {"AWS": owner.id}, "Action": "sts:AssumeRole"})
    arn = owner.iam.create_role(RoleName="app", AssumeRolePolicyDocument=trust)["Role"]["Arn"]
    owner.iam.put_role_policy(RoleName="app", PolicyName="all", PolicyDocument=policy({"Action": "*", "Resource": "*"}))
    return arn


@pytest.fixture(scope="module")
def session(owner, role):
    return owner.using(owner.sts.assume_role(RoleArn=role, RoleSessionName="job")["Credentials"])


def send(caller, service, headers, body="{}", added=None, url=None):
    """Adds the session token after signing, as Kroxylicious, jsign and ScyllaDB do. Returns the status and the JSON."""
    front_end, keys = caller.cloud.front_end, caller.credentials
    request = AWSRequest("POST", url or front_end.url, headers, body)
    SigV4Auth(Credentials(keys["AccessKeyId"], keys["SecretAccessKey"]), service, REGION).add_auth(request)
    token = {"X-Amz-Security-Token": keys["SessionToken"]} if "SessionToken" in keys else {}
    status, text = front_end.request("POST", "/", body, dict(request.headers) | token | (added or {}))
    return status, json.loads(text)


def query(caller, service, action, **parameters):
    """The result in JSON, which is checked against the service's model."""
    status, answer = send(caller, service, FORM, urlencode({"Action": action} | parameters))
    assert status == 200 and answer[f"{action}Response"]["ResponseMetadata"]["RequestId"], answer
    result = answer[f"{action}Response"][f"{action}Result"]
    shape = getattr(caller, service).meta.service_model.operation_model(action).output_shape
    check_json(json.loads(json.dumps(result), object_hook=lambda members: {name: it for name, it in members.items() if it is not None}), shape)
    return result


def test_a_session_token_may_be_unsigned_but_must_be_the_access_keys_own(owner, role, session):
    assert send(session, "kms", LIST_KEYS, added={"X-Amz-Content-Sha256": "unread"})[0] == 200
    other = owner.sts.assume_role(RoleArn=role, RoleSessionName="other")["Credentials"]["SessionToken"]
    for caller, token in (session, other), (session, ""), (owner, other):
        assert send(caller, "kms", LIST_KEYS, added={"X-Amz-Security-Token": token})[1]["__type"] == "UnrecognizedClientException"


def test_what_decides_a_call_must_be_signed(session):
    for signed, added in ({}, LIST_KEYS), (LIST_KEYS, {"X-Amz-Source-Arn": "arn:aws:s3:::bucket"}):
        assert send(session, "kms", signed, added=added)[1]["__type"] == "IncompleteSignatureException"


def test_botocore_may_sign_a_date_header_in_the_format_of_http(session):
    headers = LIST_KEYS | {"Date": "botocore replaces this value"}
    assert send(session, "kms", headers)[0] == 200
    altered = {"Date": formatdate(time.time() - 120, usegmt=True)}
    assert send(session, "kms", headers, added=altered)[1]["__type"] == "InvalidSignatureException"


def test_a_signer_may_leave_out_the_port(session):
    assert send(session, "kms", LIST_KEYS, url=session.cloud.front_end.url.rsplit(":", 1)[0])[0] == 200
    assert send(session, "kms", LIST_KEYS, url="https://other.example.com")[1]["__type"] == "InvalidSignatureException"


def test_sts_and_iam_answer_in_json_with_times_as_numbers(owner, role, session):
    before = int(time.time())
    credentials = query(owner, "sts", "AssumeRole", RoleArn=role, RoleSessionName="json")["Credentials"]
    assert before + 3600 <= credentials["Expiration"] <= time.time() + 3600
    assert query(owner.using(credentials), "sts", "GetCallerIdentity")["Arn"].endswith("assumed-role/app/json")
    assert query(session, "iam", "GetRole", RoleName="app")["Role"]["CreateDate"] == owner.iam.get_role(RoleName="app")["Role"]["CreateDate"].timestamp()
    query(session, "iam", "CreatePolicy", PolicyName="json", PolicyDocument=policy({"Action": "kms:*", "Resource": "*"}))
    for action in "GetAccountAuthorizationDetails", "GenerateCredentialReport", "GetCredentialReport", "ListAccessKeys":
        query(owner, "iam", action)


def test_query_errors_are_in_json_too(session):
    wrong = session.using(session.credentials | {"SecretAccessKey": "wrong"})
    status, answer = send(wrong, "sts", FORM, "Action=GetCallerIdentity")
    assert (status, answer["Error"]["Code"], answer["Error"]["Type"]) == (403, "SignatureDoesNotMatch", "Sender") and answer["RequestId"]
    status, text = session.cloud.front_end.request("POST", "/", "Action=GetCallerIdentity", FORM)
    assert (status, json.loads(text)["Error"]["Code"]) == (403, "MissingAuthenticationToken")


def test_there_is_one_partition_and_no_cors(owner):
    assert create(owner.client("kms", "us-gov-west-1")).startswith("arn:aws:kms:us-gov-west-1:")
    preflight = {"Origin": "https://app.example.com", "Access-Control-Request-Method": "POST"}
    assert owner.cloud.front_end.request("OPTIONS", "/", headers=preflight)[0] == 404


def environment(session):
    return session.environment | {"AWS_SESSION_TOKEN": session.credentials["SessionToken"]}


def curl(session, service, headers, body):
    keys = session.credentials
    options = [part for name, value in (headers | {"X-Amz-Security-Token": keys["SessionToken"]}).items() for part in ("--header", f"{name}: {value}")]
    signing = ["--aws-sigv4", f"aws:amz:{REGION}:{service}", "--user", f"{keys['AccessKeyId']}:{keys['SecretAccessKey']}"]
    return run("curl", "--silent", "--show-error", "--cacert", session.cloud.ca, *signing, *options, "--data", body, session.cloud.front_end.url).stdout


def install(library):
    """Returns the command that signs with the library, and its environment."""
    if library in NPM:
        directory = INSTALLED / f"{library}-{NPM[library]}"
        if not (directory / "node_modules" / library).exists():
            run("npm", "install", "--ignore-scripts", "--no-audit", "--no-fund", "--prefix", directory, f"{library}@{NPM[library]}", timeout=1800)
        return ["node", CLIENTS / "call.mjs", library], {"NODE_PATH": str(directory / "node_modules")}
    if library in PIP:
        directory = INSTALLED / f"{library}-{PIP[library]}"
        if not directory.exists():
            run(sys.executable, "-m", "pip", "install", "--quiet", "--target", directory, f"{library}=={PIP[library]}", timeout=1800)
        return [sys.executable, CLIENTS / "call.py", library], {"PYTHONPATH": str(directory)}
    return ["perl", CLIENTS / "call.pl"], {}


def call_with(library, session, service, headers, body):
    if library == "curl":
        return json.loads(curl(session, service, headers, body))
    command, env = install(library)
    env |= environment(session) | {"NODE_EXTRA_CA_CERTS": str(session.cloud.ca)}
    return json.loads(run(*command, service, json.dumps(headers), body, env=env).stdout)


def assert_is_identified(library, session):
    answer = call_with(library, session, "sts", FORM, "Action=GetCallerIdentity&Version=2011-06-15")
    assert answer["GetCallerIdentityResponse"]["GetCallerIdentityResult"]["Arn"] == session.identity[0]


@pytest.mark.slow
def test_aws_requests_auth_calls_sts_but_not_kms_because_it_leaves_the_operation_unsigned(session):
    assert_is_identified("aws-requests-auth", session)
    assert call_with("aws-requests-auth", session, "kms", LIST_KEYS, "{}")["message"] == "The header 'x-amz-target' must be signed."


@pytest.mark.slow
@pytest.mark.parametrize("library", ["curl", *NPM, "requests-aws4auth", "Net::Amazon::Signature::V4"])
def test_a_signing_library_calls_sts_and_kms(session, library):
    assert_is_identified(library, session)
    headers = {"Content-Type": "application/x-amz-json-1.1", "X-Amz-Target": "TrentService.GenerateDataKey"}
    made = call_with(library, session, "kms", headers, json.dumps({"KeyId": create(session.kms), "KeySpec": "AES_256"}))
    assert session.kms.decrypt(CiphertextBlob=base64.b64decode(made["CiphertextBlob"]))["Plaintext"] == base64.b64decode(made["Plaintext"])


@pytest.fixture(scope="module")
def java(session, tmp_path_factory):
    """Runs a client of Clients.java with a key's alias, and returns the values that it prints."""
    directory = tmp_path_factory.mktemp("java")
    plugin = "org.apache.maven.plugins:maven-dependency-plugin:3.8.1:build-classpath"
    run("mvn", "--batch-mode", "--quiet", "--file", CLIENTS / "pom.xml", plugin, f"-Dmdep.outputFile={directory}/classpath", timeout=1800)
    run("keytool", "-importcert", "-noprompt", "-file", session.cloud.ca, "-keystore", directory / "trust", "-storepass", "changeit")
    options = ["-XX:TieredStopAtLevel=1", f"-Djavax.net.ssl.trustStore={directory}/trust", "-Djavax.net.ssl.trustStorePassword=changeit"]

    def call(client, key):
        session.kms.create_alias(AliasName=f"alias/{client}", TargetKeyId=key)
        done = run("java", *options, "-cp", (directory / "classpath").read_text(), CLIENTS / "Clients.java", client, client, env=environment(session))
        return [bytes.fromhex(line) for line in done.stdout.split()]

    return call


@pytest.mark.slow
def test_jsign_signs(session, java):
    key = create(session.kms, KeySpec="ECC_NIST_P256", KeyUsage="SIGN_VERIFY")
    (signature,) = java("jsign", key)
    public_key(session.kms, key).verify(signature, b"text", ec.ECDSA(hashes.SHA256()))


@pytest.mark.slow
def test_kroxylicious_generates_and_decrypts_a_data_key(session, java):
    generated, decrypted = java("kroxylicious", create(session.kms))
    assert generated == decrypted and len(generated) == 32

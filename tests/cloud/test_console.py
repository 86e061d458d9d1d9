"""The console over HTTP: sessions, authorization, request forgery, escaping, search and history."""

import json
import re
import sqlite3
from contextlib import closing
from types import SimpleNamespace

import pytest
from installation import Cloud
from processes import BIN, loopback_network, run, wait_for
from records import editor
from tenant import policy, refused
from visitor import BASE, Visitor, unthrottled, visit

MARKUP = "</textarea></title>\"'><script>alert(1)</script><b id=injected>&amp;"
LISTS = ["home", "users", "roles", "clusters", "clusters/new", "backups", "keys", "keys/new", "aliases", "key-stores", "key-stores/new", "events"]
TABS = ["", "/policy", "/grants", "/rotation", "/access", "/try"]


@pytest.fixture
def root(sqlite_cloud):
    return sqlite_cloud.create_account()


def create_key(account, **request):
    return account.kms.create_key(**request)["KeyMetadata"]["KeyId"]


def key_state(account, key):
    return account.kms.describe_key(KeyId=key)["KeyMetadata"]["KeyState"]


def history(visitor, path="events", **filters):
    """The records on a page of the event history, and the page."""
    page = unthrottled(lambda: visitor.get(path, **filters))
    assert page.status == 200, page.text
    return [json.loads(record) for record in re.findall(r"\{\n  \".*?\n\}", page.text, re.DOTALL)], page


def test_only_valid_credentials_sign_in(root):
    visitor = Visitor(root.cloud.front_end)
    assert visitor.request("GET", "/", None, {"accept": "text/html"}).headers["location"] == "/console/"
    for path in LISTS:
        assert visitor.get(path).headers["location"].startswith("/console/sign-in?next=")
    temporary = root.sts.get_session_token()["Credentials"]
    secret = root.credentials["SecretAccessKey"]
    for wrong in [root.credentials | {"SecretAccessKey": "wrong"}, {"AccessKeyId": secret}, temporary | {"SessionToken": ""}]:
        assert visitor.sign_in(wrong).status == 403
        assert not visitor.is_signed_in()

    anonymous = visitor.cookie
    page = visitor.sign_in(temporary, visitor.get("keys", q="a b").headers["location"])
    assert page.headers["location"] == f"{BASE}/keys?q=a+b"
    assert re.fullmatch(r"__Host-casemate=\w{64}; Path=/; HttpOnly; SameSite=Lax; Secure", page.headers["set-cookie"])
    assert visitor.cookie != anonymous and root.id in visitor.get("keys").text
    assert visitor.sign_in(root.credentials, "/console/sign-in?next=//example.invalid/console/").headers["location"] == "/console/"

    def logins():
        return [it for it in root.cloud.events() if it["userIdentity"]["accessKeyId"] == root.credentials["AccessKeyId"] and it["eventName"] == "ConsoleLogin"]

    wait_for(lambda: [it.get("errorCode") for it in logins()] == ["UnrecognizedClientException", None], logins)
    assert secret not in json.dumps(root.cloud.events())


def test_a_session_spans_front_ends_and_ends_with_its_access_key(postgres_cloud):
    account = postgres_cloud.create_account()
    user = account.create_user("alice", {"Action": "*", "Resource": "*"})

    def on_both():
        first, second = visit(user), Visitor(postgres_cloud.front_ends[0])
        second.cookie, second.csrf = first.cookie, first.csrf
        assert second.is_signed_in()
        return first, second

    first, second = on_both()
    second.submit("/console/sign-out")
    assert not second.is_signed_in()
    wait_for(lambda: not first.is_signed_in())

    first, second = on_both()
    key = {"UserName": "alice", "AccessKeyId": user.credentials["AccessKeyId"]}
    account.iam.update_access_key(**key, Status="Inactive")
    assert not first.is_signed_in()
    wait_for(lambda: not second.is_signed_in())
    account.iam.update_access_key(**key, Status="Active")
    assert visit(user) and not first.is_signed_in()


def test_a_session_expires(root):
    visitor = Visitor(root.cloud.front_end)
    visitor.sign_in(root.credentials)
    with editor(root.cloud.directory) as database:
        (stored,) = database.execute("SELECT body FROM console_sessions WHERE scope = ?", [root.credentials["AccessKeyId"]]).fetchone()
        database.execute("UPDATE console_sessions SET body = json_set(body, '$.expires', 1) WHERE body = ?", [stored])
    assert visitor.cookie.split("=")[1] not in stored
    assert not visitor.is_signed_in()


def test_a_forged_or_unconfirmed_form_changes_nothing(root):
    key, visitor, other = create_key(root), visit(root), visit(root)
    path, disable = f"keys/{key}", {"action": "disable", "confirm": "yes"}
    assert visitor.post(path, **disable, csrf="").status == 403
    assert visitor.post(path, **disable, csrf=other.csrf).status == 403
    for site in ["cross-site", "same-site"]:
        assert visitor.post(path, {"sec-fetch-site": site}, **disable).status == 403
    assert visitor.get(path, **disable, csrf=visitor.csrf).status == 200
    assert "Disable key?" in visitor.post(path, action="disable").text
    assert "Schedule key deletion?" in visitor.post(path, action="delete", days=7, confirm="yes").text
    assert visitor.post(path, **disable, filler="x" * 300_000).status == 413
    assert visitor.post("/console/sign-out", csrf="").status == 403
    login = {"access_key_id": root.credentials["AccessKeyId"], "secret_access_key": root.credentials["SecretAccessKey"]}
    assert Visitor(root.cloud.front_end).post("/console/sign-in", **login).status == 403
    assert key_state(root, key) == "Enabled"

    visitor.submit(path, **disable)
    assert key_state(root, key) == "Disabled"


def test_user_text_stays_text_and_every_page_has_the_content_security_policy(root):
    key = create_key(root, Description=MARKUP)
    document = policy({"Sid": MARKUP, "Principal": {"AWS": root.id}, "Action": "kms:*", "Resource": "*"})
    root.kms.create_grant(KeyId=key, GranteePrincipal=root.id, Operations=["Decrypt"], Constraints={"EncryptionContextEquals": {"a": MARKUP}})
    trust = policy({"Principal": {"Service": MARKUP}, "Action": "sts:AssumeRole"})
    root.iam.create_role(RoleName="marked", Description=MARKUP, AssumeRolePolicyDocument=trust)
    root.create_user("marked", {"Sid": MARKUP, "Action": "kms:Decrypt", "Resource": "*"})
    cluster, visitor = root.create_cluster(), visit(root)
    echoing = [
        visitor.get("keys"),
        visitor.get("roles"),
        visitor.get("roles/details", name="marked"),
        visitor.get("users/details", name="marked"),
        visitor.post("users", name=MARKUP),
        visitor.post(f"keys/{key}", action="tag", tag_key=MARKUP),
        visitor.post(f"keys/{key}/access", action="add-user", arn=MARKUP),
        visitor.post(f"keys/{key}/try", action="Encrypt", message=MARKUP, context=f"a={MARKUP}"),
        visitor.get(f"keys/{key}"),
        visitor.get(f"keys/{key}/grants"),
        visitor.get("keys", q=MARKUP),
        visitor.get("events", kind="all"),
        visitor.get("backups", cluster=MARKUP),
        visitor.get("clusters/new", backup=MARKUP),
        visitor.get("/console/", region=MARKUP),
        visitor.post(f"keys/{key}/policy", action="validate", policy=document),
        visitor.post(f"clusters/{cluster.id}", action="delete-hsm", hsm=MARKUP),
        visitor.post("keys/new", action="create", alias=MARKUP),
        Visitor(root.cloud.front_end).sign_in({"AccessKeyId": MARKUP}),
    ]
    for page in echoing:
        assert "&#60;script&#62;alert(1)" in page.body, page.text
    others = [visitor.get(path) for path in [*LISTS, f"clusters/{cluster.id}", *(f"keys/{key}{tab}" for tab in TABS)]]
    assert [page.status for page in others] == [200] * len(others)
    for page in echoing + others:
        allowed = page.headers["content-security-policy"]
        assert "default-src 'none'" in allowed and "frame-ancestors 'none'" in allowed and "unsafe" not in allowed
        assert page.headers["cache-control"] == "no-store"
        assert not page.find("b") and all("src" in script for script in page.find("script"))
        assert not [name for _, found in page.elements for name in found if name == "style" or name.startswith("on")]
        passwords = {field["name"] for field in page.find("input", type="password")}
        assert passwords <= {"secret_access_key", "session_token", "kmsuser_password"}


def test_iam_decides_and_the_history_gives_the_reason(root):
    open_key, hidden_key = create_key(root, Description="ledger open"), create_key(root, Description="ledger hidden")
    root.kms.create_alias(AliasName="alias/codename", TargetKeyId=open_key)
    cluster = root.create_cluster()
    user = root.create_user("bob", {"Action": "kms:ListKeys", "Resource": "*"}, {"Action": "kms:DescribeKey", "Resource": f"arn:aws:kms:*:*:key/{open_key}"})
    visitor = visit(user)
    for path in ["clusters", f"clusters/{cluster.id}", f"clusters/{cluster.id}/csr", "clusters/new", "backups", "aliases", "events", f"keys/{hidden_key}"]:
        page = visitor.get(path)
        assert page.status == 403 and "user/bob is not authorized to perform" in page.text, path

    page = visitor.get("keys")
    assert set(page.ids("keys")) == {open_key, hidden_key}
    assert "ledger open" in page.text and "ledger hidden" not in page.text and "codename" not in page.text
    assert [visitor.get("keys", q=word).ids("keys") for word in ["ledger", "codename"]] == [[open_key], []]
    assert visitor.post(f"keys/{open_key}/policy", action="validate", policy="{}").status == 403
    assert visitor.post(f"keys/{open_key}", action="disable", confirm="yes").status == 403
    assert key_state(root, open_key) == "Enabled"

    (event,), page = history(visit(root), outcome="denied", service="kms", q="BOB disablekey")
    assert event["sessionCredentialFromConsole"] == "true"
    assert "because no identity-based policy allows the kms:DisableKey action" in page.text
    root.iam.attach_user_policy(UserName="bob", PolicyArn="arn:aws:iam::aws:policy/ReadOnlyAccess")
    assert visitor.get("clusters").ids("clusters") == [cluster.id] and history(visitor)[0]


def test_the_consoles_own_operations_are_not_in_the_api(root):
    for call, target in [
        (root.kms.list_keys, "TrentService.SearchKeys"),
        (root.hsm.describe_clusters, "BaldrApiService.DescribeClusterHealth"),
        (root.client("cloudtrail").lookup_events, "CloudTrail_20131101.CountEvents"),
    ]:
        call.__self__.meta.events.register("before-sign", lambda request, target=target, **_: request.headers.replace_header("X-Amz-Target", target))
        with refused("UnknownOperationException"):
            call()


def test_a_cluster_is_created_with_the_forms_settings(root):
    visitor = visit(root)
    assert "at least one subnet" in visitor.post("clusters/new", action="create", days=30).text
    path = visitor.submit("clusters/new", action="create", name="tls", mode="NON_FIPS", subnet=root.subnets[:2], days=30)
    visitor.submit(path, action="retention", days=45, confirm="yes")
    (cluster,) = root.hsm.describe_clusters()["Clusters"]
    assert (cluster["Mode"], cluster["TagList"], cluster["BackupRetentionPolicy"]["Value"]) == ("NON_FIPS", [{"Key": "Name", "Value": "tls"}], "45")
    assert sorted(cluster["SubnetMapping"].values()) == sorted(root.subnets[:2]) and path.endswith(cluster["ClusterId"])


def test_another_tenant_sees_and_changes_nothing(root):
    key, cluster = create_key(root, Description="confidential"), root.create_cluster()
    visitor = visit(root.cloud.create_account())
    for path in [f"clusters/{cluster.id}", f"clusters/{cluster.id}/csr", *(f"keys/{key}{tab}" for tab in TABS)]:
        assert visitor.get(path).status == 404, path
    assert visitor.post(f"keys/{key}", action="disable", confirm="yes").status == 404
    assert visitor.post(f"clusters/{cluster.id}", action="delete", confirm="delete").status == 404
    assert visitor.get("keys", q="confidential").ids("keys") == visitor.get("clusters").ids("clusters") == []
    events, _ = history(visitor, kind="all")
    assert events and root.id not in json.dumps(events)
    assert key_state(root, key) == "Enabled" and "DELETE" not in cluster.describe()["State"]


def test_keys_are_searched_and_paged(account):
    keys = [create_key(account, Description=f"Team {number % 2} Überweisung n{number:02}") for number in range(27)]
    odd = create_key(account, Description='100% "quoted" back\\slash [*?]')
    account.kms.create_alias(AliasName="alias/Payments", TargetKeyId=keys[3])
    account.kms.disable_key(KeyId=keys[4])
    visitor = visit(account)

    def search(text, **filters):
        page = unthrottled(lambda: visitor.get("keys", q=text, **filters))
        assert page.status == 200, page.text
        return page.ids("keys")

    first = visitor.get("keys", q="überweisung")
    second = visitor.get(first.next)
    assert "28 KMS keys" in first.text and len(first.ids("keys")) == 25 and second.next is None
    assert sorted(first.ids("keys") + second.ids("keys")) == sorted(keys) and keys[0] in second.ids("keys")
    assert search("n07 TEAM") == search(keys[7][4:18]) == search(f"arn:aws:kms:us-east-1:{account.id}:key/{keys[7]}") == [keys[7]]
    assert search("payments") == [keys[3]] and search("", state="Disabled") == [keys[4]]
    assert search("%") == search("[*?]") == search("*") == search("?") == search('"quoted"') == search("k\\s") == [odd]
    assert search("_") == search("\0") == search("enabled") == []
    assert unthrottled(lambda: visitor.get("keys", q="a " * 9)).status == 400
    account.kms.delete_alias(AliasName="alias/Payments")
    assert search("payments") == []

    # Exactly one page is visible, and no next page hints at the matches behind it.
    hidden = [f"arn:aws:kms:*:*:key/{key}" for key in keys[:2]]
    user = account.create_user("carol", {"Action": "kms:*", "Resource": "*"}, {"Effect": "Deny", "Action": "kms:*", "Resource": hidden})
    visitor = visit(user)
    page = unthrottled(lambda: visitor.get("keys", q="team"))
    assert sorted(page.ids("keys")) == sorted(keys[2:]) and page.next is None


@pytest.mark.slow
def test_keys_from_before_the_search_table_are_found():
    with Cloud() as cloud:
        account = cloud.create_account()
        key = create_key(account, Description="early")
        cloud.front_end.kill()
        with closing(sqlite3.connect(cloud.directory / "metadata.sqlite")) as database:
            database.executescript("DROP TABLE kms_search; DELETE FROM migrations WHERE component = 'kms' AND version > 1")
        cloud.front_end.start()
        assert visit(account).get("keys", q="early").ids("keys") == [key]


def test_the_history_is_filtered_and_paged(root):
    key, visitor = create_key(root), visit(root)
    sent = [root.kms.encrypt(KeyId=key, Plaintext=b"x")["ResponseMetadata"]["RequestId"] for _ in range(55)]
    root.client("kms", "eu-west-1").create_key()
    first, page = history(visitor, kind="all", q=f'"encrypt" {key}')
    second, page = history(visitor, path=page.next)
    assert [event["requestID"] for event in first + second] == sent[::-1]
    # An operator's command reaches the history when a front end has collected its file.
    wait_for(lambda: [event["eventName"] for event in history(visitor)[0]] == ["ConsoleLogin", "CreateKey", "CreateAccount"])
    assert history(visitor, until="2020-01-01")[0] == history(visitor, outcome="failed")[0] == []
    for wrong in [{"until": "yesterday"}, {"after": "../events_0"}, {"kind": "other"}]:
        assert unthrottled(lambda wrong=wrong: visitor.get("events", **wrong)).status == 400


def test_the_forms_of_a_key_change_it(root):
    visitor, kms = visit(root), root.kms
    path = visitor.submit("keys/new", alias="first", description="one", type="ENCRYPT_DECRYPT SYMMETRIC_DEFAULT")
    key = kms.describe_key(KeyId="alias/first")["KeyMetadata"]["KeyId"]
    other = visitor.submit("keys/new", type="SIGN_VERIFY ECC_NIST_P256")
    assert path == f"{BASE}/keys/{key}" and "cannot be rotated" in visitor.get(f"{other}/rotation").text
    offered = [it["value"] for it in visitor.get("keys/new").find("option")]
    assert offered[0] == "ENCRYPT_DECRYPT SYMMETRIC_DEFAULT" and "KEY_AGREEMENT ECC_NIST_P521" in offered and "SIGN_VERIFY SM2" not in offered
    assert "Download public key" in visitor.get(other).text and "Download public key" not in visitor.get(path).text

    visitor.submit(path, action="describe", description="two\r\nlines")
    assert kms.describe_key(KeyId=key)["KeyMetadata"]["Description"] == "two\nlines"
    kms.create_alias(AliasName="alias/moved", TargetKeyId=create_key(root))
    visitor.submit(path, action="move-alias", alias="moved", confirm="yes")
    visitor.submit(path, action="add-alias", alias="alias/second")
    visitor.submit("aliases", action="delete-alias", alias="alias/first", key=key, confirm="yes")
    assert [it["AliasName"] for it in kms.list_aliases(KeyId=key)["Aliases"]] == ["alias/moved", "alias/second"]

    before, allow = kms.get_key_policy(KeyId=key)["Policy"], {"Principal": {"AWS": root.id}, "Action": "kms:*", "Resource": "*"}
    for document, reason in [("{\n,", "line 2"), (policy(allow | {"Action": "kms:Get*"}), "will not allow you")]:
        for action in ["validate", "save"]:
            page = visitor.post(f"{path}/policy", action=action, policy=document)
            assert page.status == 400 and reason in page.text and document in page.text
    base = visitor.get(f"{path}/policy").hidden("base")
    assert "is valid" in visitor.post(f"{path}/policy", action="validate", policy=policy(allow), **base).text
    assert kms.get_key_policy(KeyId=key)["Policy"] == before
    visitor.submit(f"{path}/policy", action="save", policy=policy(allow), **base)
    assert kms.get_key_policy(KeyId=key)["Policy"] == policy(allow)

    terms = {"action": "create", "grantee": root.id, "operation": ["Decrypt", "Encrypt"]}
    assert "Line 2" in visitor.post(f"{path}/grants", **terms, context="a=b\r\nc").text
    visitor.submit(f"{path}/grants", **terms, context="a = b=c\r\n")
    (grant,) = kms.list_grants(KeyId=key)["Grants"]
    assert (grant["Operations"], grant["Constraints"]) == (["Decrypt", "Encrypt"], {"EncryptionContextSubset": {"a": "b=c"}})
    visitor.submit(f"{path}/grants", action="revoke", grant=grant["GrantId"], confirm="yes")
    assert kms.list_grants(KeyId=key)["Grants"] == []

    visitor.submit(f"{path}/rotation", action="enable", days=120)
    visitor.submit(f"{path}/rotation", action="rotate", confirm="yes")
    text = visitor.get(f"{path}/rotation").text
    assert "every 120 days" in text and "On demand" in text
    visitor.submit(f"{path}/rotation", action="disable")
    assert not kms.get_key_rotation_status(KeyId=key)["KeyRotationEnabled"]

    for action, state in [("delete", "PendingDeletion"), ("undelete", "Disabled"), ("enable", "Enabled")]:
        visitor.submit(path, action=action, days=7, confirm="delete")
        assert key_state(root, key) == state and visitor.get(path).status == 200


@pytest.mark.slow
def test_dev_up_prints_a_link_that_signs_in_once(tmp_path):
    directory = tmp_path / "cloud"
    with loopback_network() as network:
        try:
            printed = run(BIN / "casemate-cloud", "dev", "up", "--dir", directory, "--network", network).stdout
            address, link = re.search(r"console +https://([^/]+)(/\S+)", printed).groups()
            front_end = SimpleNamespace(address=address, cloud=SimpleNamespace(ca=directory / "api-ca.crt"))
            first, second = Visitor(front_end), Visitor(front_end)
            second.cookie = "__Host-casemate=" + link.split("=")[1]
            assert not second.is_signed_in()
            assert first.get(first.get(link).headers["location"]).headers["location"] == f"{BASE}/home"
            assert "123456789012" in first.get("clusters").text
            assert "already used" in second.get(link).text and not second.is_signed_in()
        finally:
            run(BIN / "casemate-cloud", "dev", "wipe", "--dir", directory)

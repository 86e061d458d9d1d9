"""A team's daily work in the console, over HTTP: the home page, a key's tabs, and users."""

import base64
import json
import os
import re
import time
from concurrent.futures import ThreadPoolExecutor
from datetime import UTC, datetime, timedelta
from pathlib import Path

import pytest
from cryptography.hazmat.primitives import serialization
from installation import Cloud
from kms_keys import assert_decrypts, encrypt, import_material, public_key, state
from processes import run, wait_for
from tenant import policy, refused
from test_console import create_key
from visitor import BASE, visit

DENIED, DAY = "AccessDeniedException", 86400
AWKWARD = "\n it's $(touch ran) `touch ran` \"é\" \\n %s "
TRIALS = [
    ("SYMMETRIC_DEFAULT", "ENCRYPT_DECRYPT", "Encrypt", "Decrypt"),
    ("RSA_2048", "ENCRYPT_DECRYPT", "Encrypt", "Decrypt"),
    ("ECC_NIST_EDWARDS25519", "SIGN_VERIFY", "Sign", "Verify"),
    ("HMAC_256", "GENERATE_VERIFY_MAC", "GenerateMac", "VerifyMac"),
]


@pytest.fixture
def root(sqlite_cloud):
    return sqlite_cloud.create_account()


def words(page):
    return " ".join(page.text.split())


def test_the_home_page_shows_only_what_its_principal_may_see(account):
    kms = account.kms
    doomed, hidden, kept, rotating = (create_key(account) for _ in range(4))
    soon, later = (create_key(account, Origin="EXTERNAL") for _ in range(2))
    import_material(kms, soon, os.urandom(32), ValidTo=time.time() + 20 * DAY)
    import_material(kms, later, os.urandom(32), ValidTo=time.time() + 40 * DAY)
    kms.create_alias(AliasName="alias/codename", TargetKeyId=doomed)
    kms.enable_key_rotation(KeyId=rotating)
    for key in doomed, hidden, kept:
        kms.schedule_key_deletion(KeyId=key)
    kms.cancel_key_deletion(KeyId=kept)
    deny = {"Effect": "Deny", "Action": "kms:*", "Resource": f"arn:aws:kms:*:*:key/{hidden}"}
    visitor = visit(account.create_user("keys", {"Action": "kms:*", "Resource": "*"}, deny))
    page = visitor.get(visitor.get("/console/").headers["location"])
    assert page.status == 200 and page.ids("keys") == [doomed, f"{soon}/import"]
    assert "Keys6" in page.text and "alias/codename" in page.text and "do not let you list clusters, users, roles" in page.text

    page = visit(account.create_user("reader", {"Action": ["kms:ListKeys", "kms:DescribeKey"], "Resource": "*"})).get("home")
    assert doomed in page.text and "codename" not in page.text
    page = visit(account.create_user("nobody")).get("home")
    assert page.status == 200 and "may not list anything" in page.text


def test_an_alias_that_cannot_be_created_creates_no_key(root):
    visitor = visit(root)
    visitor.submit("keys/new", alias="taken")
    for alias, reason in [("taken", "already exists"), ("aws/s3", "reserved"), ("alias/", "not a valid alias")]:
        assert reason in visitor.post("keys/new", alias=alias).text
    assert visit(root.create_user("maker", {"Action": "kms:CreateKey", "Resource": "*"})).post("keys/new", alias="free").status == 403
    assert len(root.kms.list_keys()["Keys"]) == 1


def test_a_keys_calls_are_counted_by_caller_and_shown_before_it_is_stopped(account):
    key, other, visitor = create_key(account), create_key(account), visit(account)
    arn = account.kms.describe_key(KeyId=key)["KeyMetadata"]["Arn"]
    account.kms.create_alias(AliasName="alias/busy", TargetKeyId=key)
    app = account.create_user("app", {"Action": "kms:Encrypt", "Resource": "*"})
    encrypt(app.kms, other, EncryptionContext={"ARN": arn})
    idle = words(visitor.post(f"keys/{key}", action="disable"))
    assert "Never" in idle and "None in the event history" in idle and "was called" not in idle

    blobs = [encrypt(app.kms, "alias/busy") for _ in range(3)]
    with refused(DENIED):
        assert_decrypts(app.kms, blobs[0])
    assert_decrypts(account.kms, blobs[0])
    text = words(visitor.get(f"keys/{key}"))
    assert "4 succeeded 1 failed" in text and "app Decrypt, Encrypt 4 1 AccessDenied" in text and "root Decrypt 1 0" in text, text
    for action in "disable", "delete":
        text = words(visitor.post(f"keys/{key}", action=action, days=7))
        assert all(it in text for it in ["was called in the last 30 days", "alias/busy", "Encrypt,", "app 4 calls (1 failed)"]), text

    text = words(visit(app).post(f"keys/{key}", action="disable"))
    assert "may be in use" in text and "You need cloudtrail:LookupEvents" in text and "alias/busy" not in text


@pytest.mark.slow
def test_more_aliases_than_one_call_returns_are_shown_before_a_key_is_stopped():
    with Cloud(kms={"aliases_per_key": 200, "writes_per_second": 0}) as cloud:
        account = cloud.create_account()
        key = create_key(account)
        for number in range(101):
            account.kms.create_alias(AliasName=f"alias/name-{number}", TargetKeyId=key)
        assert visit(account).post(f"keys/{key}", action="disable").contents("dl", "dependents").count("alias/name-") == 101


def test_tags_and_the_public_key(root):
    key, visitor = create_key(root, KeySpec="ECC_NIST_P256", KeyUsage="SIGN_VERIFY", Tags=[{"TagKey": " old ", "TagValue": ""}]), visit(root)
    visitor.submit(f"keys/{key}", action="tag", tag_key="team", tag_value="shop")
    visitor.submit(f"keys/{key}", action="untag", tag=" old ", confirm="yes")
    assert root.kms.list_resource_tags(KeyId=key)["Tags"] == [{"TagKey": "team", "TagValue": "shop"}]
    page = visitor.get(f"keys/{key}")
    assert "team = shop" in page.text and page.find("a", href=f"{BASE}/keys/{key}/public-key")
    assert serialization.load_pem_public_key(visitor.get(f"keys/{key}/public-key").body.encode()) == public_key(root.kms, key)


def test_users_and_administrators_are_chosen_from_a_list(root):
    key, app, admin, visitor = create_key(root), root.create_user("app"), root.create_user("admin"), visit(root)
    path, (app_arn, _), (admin_arn, admin_id) = f"keys/{key}/access", app.identity, admin.identity
    before = json.loads(root.kms.get_key_policy(KeyId=key)["Policy"])
    assert visitor.get(path).find("option", value=app_arn)
    for wrong in [{}, {"arn": "*"}, {"arn": f"{app_arn}2"}, {"arn": app_arn, "principal": admin_arn}]:
        assert visitor.post(path, action="add-user", **wrong).status == 400
    visitor.submit(path, action="add-user", principal=app_arn)
    visitor.submit(path, action="add-administrator", arn=admin_arn)
    assert_decrypts(app.kms, encrypt(app.kms, key))
    admin.kms.enable_key_rotation(KeyId=key)
    for call in [lambda: encrypt(admin.kms, key), lambda: app.kms.disable_key(KeyId=key)]:
        with refused(DENIED):
            call()
    assert "you need iam:ListUsers" in visit(admin).get(path).text
    tab = visitor.get(f"keys/{key}/policy")
    assert "is valid" in visitor.post(f"keys/{key}/policy", action="validate", policy=tab.contents("textarea"), **tab.hidden("base")).text

    root.recreate_user("admin")
    assert "Deleted or renamed" in visitor.get(path).text
    assert admin_id in visitor.post(path, action="remove-user", principal=app_arn).text
    visitor.submit(path, action="remove-user", principal=app_arn, confirm="yes")
    assert json.loads(root.kms.get_key_policy(KeyId=key)["Policy"]) == before


def test_a_policy_with_an_unknown_action_is_saved_only_after_its_warning(root):
    key, visitor = create_key(root), visit(root)
    path, allow = f"keys/{key}/policy", {"Principal": {"AWS": root.id}, "Action": "kms:*", "Resource": "*"}
    form = visitor.get(path).hidden("seen", "base")
    for action in ["kms:Decrpyt", "ksm:Decrypt", "kms:ReEncrypt"]:
        document = policy(allow, allow | {"Effect": "Deny", "Action": action})
        page = visitor.post(path, action="save", policy=document, **form)
        assert f"Statement 2 denies {action}, but" in page.text and "Deny" not in root.kms.get_key_policy(KeyId=key)["Policy"]
        form = page.hidden("seen", "base")
    visitor.submit(path, action="save", policy=document, **form)
    assert root.kms.get_key_policy(KeyId=key)["Policy"] == document
    operations = [f"kms:{name}*" for name in root.kms.meta.service_model.operation_names]
    assert "is valid" in visitor.post(path, action="validate", policy=policy(allow | {"Action": operations}), **visitor.get(path).hidden("base")).text


def test_an_open_policy_tab_does_not_undo_a_change_that_its_user_has_not_seen(root):
    key, app, visitor = create_key(root), root.create_user("app"), visit(root)
    path, arn = f"keys/{key}/policy", app.identity[0]
    visitor.submit(f"keys/{key}/access", action="add-user", principal=arn)
    tab = visitor.get(path)
    text = tab.contents("textarea")
    validated = visitor.post(path, action="validate", policy=text, **tab.hidden("base"))
    visitor.submit(f"keys/{key}/access", action="remove-user", principal=arn, confirm="yes")
    for action, form in [("validate", tab.hidden("base")), ("save", {}), ("save", tab.hidden("base")), ("save", validated.hidden("base")), ("replace", tab.hidden("stored"))]:
        page = visitor.post(path, action=action, policy=text, **form)
        assert "was changed after you opened" in page.text and arn not in page.contents("pre") and page.contents("textarea") == text
        with refused(DENIED):
            encrypt(app.kms, key)
    for action, document in [("validate", text), ("validate", "{"), ("validate", text), ("save", text)]:
        page = visitor.post(path, action=action, policy=document, **page.hidden("base", "stored"))
        assert "was changed after you opened" in page.text and not page.find("button", value="save")
    visitor.submit(path, action="replace", policy=text, **page.hidden("base", "stored"))
    encrypt(app.kms, key)


@pytest.mark.slow
@pytest.mark.parametrize("tab", ["policy", "access"])
def test_no_change_that_was_reported_as_saved_is_overwritten_by_a_simultaneous_one(root, tab):
    key, visitors = create_key(root), [visit(root) for _ in range(4)]
    path, arns = f"keys/{key}/{tab}", [root.create_user(f"user-{number}-").identity[0] for number in range(60)]

    def form(visitor, arn):
        if tab == "access":
            return {"action": "add-user", "principal": arn}
        opened = visitor.get(path)
        document = json.loads(opened.contents("textarea"))
        document["Statement"].append({"Effect": "Allow", "Principal": {"AWS": arn}, "Action": "kms:Encrypt", "Resource": "*"})
        return {"action": "save", "policy": json.dumps(document), **opened.hidden("base")}

    def add(visitor, first):
        for arn in arns[first :: len(visitors)]:
            while (page := visitor.post(path, **form(visitor, arn))).status != 303:
                assert re.search("policy (was|has just) changed", page.text), page.text

    with ThreadPoolExecutor(len(visitors)) as pool:
        list(pool.map(add, visitors, range(len(visitors))))
    stored = root.kms.get_key_policy(KeyId=key)["Policy"]
    assert [arn for arn in arns if arn not in stored] == []


@pytest.mark.parametrize("with_cli", [False, pytest.param(True, marks=pytest.mark.slow)])
def test_a_key_is_tried_and_the_shown_commands_do_the_same(root, tmp_path, with_cli):
    visitor = visit(root)
    for spec, usage, produce, check in TRIALS:
        path = f"keys/{create_key(root, KeySpec=spec, KeyUsage=usage)}/try"
        fields = {"context": "it's=$(touch ran),b"} if spec == "SYMMETRIC_DEFAULT" else {"algorithm": visitor.get(path).contents("option")}
        page = visitor.post(path, action=produce, message=AWKWARD, **fields)
        output = page.contents("textarea", "output")
        fields |= {"action": check, "message": page.contents("textarea", "message")}
        checked = visitor.post(path, output=output, **fields)
        assert checked.contents("pre", "plaintext") == AWKWARD if check == "Decrypt" else "it matches the message" in checked.text
        damaged = base64.b64encode(base64.b64decode(output)[:-8] + bytes(8))
        assert "does not match" in visitor.post(path, output=damaged, **fields).text
        assert "in Base64." in visitor.post(path, output="?", **fields).text
        if with_cli:
            printed = run("bash", "-eo", "pipefail", "-c", page.contents("pre"), cwd=tmp_path, env=root.environment).stdout
            assert printed == AWKWARD if check == "Decrypt" else 'Valid": true' in printed
            assert not (tmp_path / "ran").exists()
            (result,) = tmp_path.glob("*.bin")
            assert visitor.post(path, output=base64.b64encode(result.read_bytes()), **fields).status == 200
            result.unlink()


@pytest.mark.slow
@pytest.mark.parametrize("kind", ["ENCRYPT_DECRYPT SYMMETRIC_DEFAULT", "SIGN_VERIFY RSA_2048"])
def test_material_is_imported_with_the_shown_commands(root, tmp_path, kind):
    visitor, expiry = visit(root), datetime.now(UTC).date() + timedelta(days=60)
    path = visitor.submit("keys/new", type=kind, material="import")
    key = path.split("/")[-2]
    (tmp_path / "material.bin").write_bytes(os.urandom(32))
    run("openssl", "genrsa", "-traditional", "-out", tmp_path / "private-key.pem", 2048)
    page = visitor.follow(path, action="begin", algorithm=visitor.get(path).find("input", name="algorithm")[0]["value"])
    fields = {"action": "import"} | page.hidden("token")
    rejected = visitor.post(path, **fields, wrapped=base64.b64encode(bytes(600)))
    assert "cannot be unwrapped" in rejected.text and rejected.contents("pre") == page.contents("pre")

    def wrapped():
        return run("sh", "-ec", page.contents("pre"), cwd=tmp_path).stdout.replace("\n", "\r\n")

    visitor.submit(path, **fields, wrapped=wrapped(), expiry=expiry)
    assert state(root.kms, key) == "Enabled" and f"expires on {expiry} 00:00 UTC" in visitor.get(path).text
    material = visitor.get(path).hidden("material")
    assert "Last use" in visitor.post(path, action="delete", **material).text
    visitor.submit(path, action="delete", confirm="delete", **material)
    assert state(root.kms, key) == "PendingImport"
    visitor.submit(path, **fields, wrapped=wrapped())
    assert "does not expire" in visitor.get(path).text
    if "SYMMETRIC" in kind:
        (tmp_path / "material.bin").write_bytes(os.urandom(32))
        visitor.submit(f"{path}?material=new", **fields, wrapped=wrapped())
        visitor.submit(f"keys/{key}/rotation", action="rotate", confirm="yes")


def test_a_user_gets_an_access_key_whose_secret_is_shown_once(root):
    visitor, name = visit(root), "a+b=c,d@e.f"
    path = visitor.post("users", name=name).headers["location"].split("&done")[0]
    assert visitor.get("users").find("a", href=path) and "already exists" in visitor.post("users", name=name).text
    page = visitor.post(path, action="create")
    key_id, secret = re.findall(r"ACCESS_KEY\w*=(\S+)", page.text)
    app = root.using({"AccessKeyId": key_id, "SecretAccessKey": secret})
    assert "Never" in page.text and app.identity[0].endswith(name)
    assert secret not in wait_for(lambda: "sts in us-east-1" in (text := visitor.get(path).text) and text)
    assert secret not in visitor.get("events", kind="all").text
    own = visit(app)
    assert [own.get("users").status, own.get("roles").status, own.get(path).status, own.post(path, action="create").status] == [403] * 4

    visitor.submit(path, action="deactivate", key=key_id, confirm="yes")
    with refused("InvalidClientTokenId"):
        app.sts.get_caller_identity()
    visitor.submit(path, action="activate", key=key_id)
    app.sts.get_caller_identity()
    visitor.submit(path, action="delete", key=key_id, confirm="yes")
    assert root.iam.list_access_keys(UserName=name)["AccessKeyMetadata"] == []


def test_users_are_searched_and_paged(root):
    names = [f"{'uU'[number % 2]}ser{number:02}" for number in range(52)]
    for name in [*names, "other"]:
        root.iam.create_user(UserName=name)
    visitor = visit(root)
    first = visitor.get("users", q="USER")
    second = visitor.get(first.next)
    assert first.ids("users") + second.ids("users") == [f"details?name={it}" for it in names] and second.next is None


def test_only_a_deny_on_a_key_that_no_request_has_gets_a_warning(root):
    visitor, path = visit(root), f"keys/{create_key(root)}/policy"
    allow = {"Principal": {"AWS": root.id}, "Action": "kms:*", "Resource": "*"}
    crates = Path(__file__).parents[2] / "crates/cloud"
    source = "".join(it.read_text() for name in ("iam", "kms") for it in (crates / name).glob("src/**/*.rs") if "policy" not in it.parts)
    served = {re.sub("tag$", "tag/a", it) for it in re.findall(r'"((?:aws|kms|sts):[a-z]+)"', source)} | {"kms:EncryptionContext:a"}
    absent = {"kms:EncryptionContxt:a", "aws:SourceVpc"}
    deny = allow | {"Effect": "Deny", "Action": "kms:Decrypt", "Condition": {"StringEquals": dict.fromkeys(served | absent, "x")}}
    text = visitor.post(path, action="validate", policy=policy(allow, deny)).text
    assert len(served) > 60 and set(re.findall(r"denies by (\S+), so it denies nothing", text)) == absent


@pytest.mark.parametrize("effect", ["Allow", "Deny"])
def test_a_deleted_user_in_another_statement_is_no_dead_end(root, effect):
    users = [root.iam.create_user(UserName=name + effect)["User"]["Arn"] for name in ("app", "gone")]
    allow = {"Principal": {"AWS": root.id}, "Action": "kms:*", "Resource": "*"}
    use = allow | {"Principal": {"AWS": users}, "Action": "kms:Decrypt"}
    key = create_key(root, Policy=policy(allow, use | {"Sid": "Allow use of the key"}, use | {"Effect": effect}))
    root.iam.delete_user(UserName="gone" + effect)
    page = visit(root).post(f"keys/{key}/access", action="remove-user", principal=users[0], confirm="yes")
    is_kept = "Allow use of the key" in root.kms.get_key_policy(KeyId=key)["Policy"]
    assert is_kept == ("on the Policy tab first" in page.text) == (effect == "Deny")


def test_the_home_page_shows_that_a_key_has_no_material(root):
    account = root.cloud.create_account()
    visitor = visit(account)
    assert "Keys without material" not in visitor.get("home").text
    create_key(account, Origin="EXTERNAL")
    assert "Keys without material" in visitor.get("home").text

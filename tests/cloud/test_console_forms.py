"""The rules for all of the console's forms: they keep their input, act once, and say what happened in their own words."""

import json
import os
import re
import time
from concurrent.futures import ThreadPoolExecutor
from html.parser import HTMLParser

import pytest
from browser import Browser
from external_stores import connected_store
from faulty_proxy import FIRST, SECOND, URL, faulty_proxy
from installation import Cloud
from kms_keys import create, import_material, make_due
from processes import ROOT, wait_for
from selenium.webdriver import Keys
from tenant import policy
from test_console import LISTS, TABS, create_key
from test_console_keys import words
from visitor import BASE, Visitor, unthrottled, visit

# A member's name, a regular expression, or the frame of AWS's validation errors.
API_LANGUAGE = re.compile(r"[a-z][A-Z][a-z]|\[[\w\\]|validation error|constraint|Member must")
BAD_VALUES = ["9" * 9000, "% [", "a b c d e f g h i"]


@pytest.fixture
def root(sqlite_cloud):
    return sqlite_cloud.create_account()


class Forms(HTMLParser):
    """Each form of a page's main part: its method, what a browser would send, its text fields and its actions."""

    def __init__(self, page):
        super().__init__()
        self.all, self.area = [], None
        self.feed(page.body.partition("<main")[2])

    def handle_starttag(self, tag, attrs):
        found = dict(attrs)
        name, kind = found.get("name"), found.get("type", "text")
        if tag == "form":
            self.all.append({"method": found.get("method", "get"), "target": found.get("action"), "values": {}, "texts": [], "actions": []})
        elif tag == "button" and name:
            self.all[-1]["actions"].append(found["value"])
        elif tag in ("input", "textarea") and name:
            self.area = name if tag == "textarea" else None
            self.all[-1]["values"].setdefault(name, found.get("value") or ("valid" if "required" in found and not self.area else ""))
            self.all[-1]["texts"] += [name] * (kind in ("text", "search", "number", "datetime-local"))

    def handle_data(self, data):
        if self.area:
            self.all[-1]["values"][self.area], self.area = data.removeprefix("\n"), None

    def handle_endtag(self, tag):
        self.area = None


def pages(root):
    key = create_key(root)
    return [*LISTS, "key-stores/new/external", f"clusters/{root.create_cluster().id}", *(f"keys/{key}{tab}" for tab in TABS)]


def test_no_field_cuts_its_input_and_every_form_has_the_token_against_repeats():
    for template in (ROOT / "crates/cloud/console/templates").iterdir():
        text = template.read_text()
        assert "maxlength=" not in text, template.name
        if template.name != "sign_in.html":
            assert text.count('method="post"') == text.count("ui::tokens()"), template.name


@pytest.mark.slow
def test_every_rejected_form_keeps_its_input_and_complains_in_its_own_words(root):
    visitor, rejected = visit(root), set()

    def send(path, form, values):
        values = {name: it for name, it in values.items() if name not in ("csrf", "once")}
        if form["method"] == "post":
            return unthrottled(lambda: visitor.post(path, **values, confirm="yes"))
        return unthrottled(lambda: visitor.get(form["target"] or path, **values))

    for path in pages(root):
        for form in Forms(unthrottled(lambda path=path: visitor.get(path))).all:
            cases = [(action, name, bad) for action in form["actions"] or [""] for name in form["texts"] for bad in BAD_VALUES]
            for action, name, bad in cases:
                page = send(path, form, form["values"] | {name: bad} | ({"action": action} if action else {}))
                if page.status >= 400:
                    field, message = page.complaint
                    assert not API_LANGUAGE.search(message.replace(bad, "")), (path, name, message)
                    assert bad in [it["values"].get(name) for it in Forms(page).all], (path, name, message)
                    rejected.add(field)

    assert rejected >= {"alias", "arn", "context", "days", "description", "from", "message", "name", "policy", "q", "tag_key", "tag_value", "until"}


def test_a_long_message_is_refused_and_not_verified(root):
    key, visitor = create_key(root, KeySpec="HMAC_256", KeyUsage="GENERATE_VERIFY_MAC"), visit(root)
    path, fields = f"keys/{key}/try", {"algorithm": "HMAC_SHA_256"}
    mac = visitor.post(path, action="GenerateMac", message="x" * 4096, **fields).contents("textarea", "output")

    page = visitor.post(path, action="VerifyMac", message="x" * 5000, output=mac, **fields)
    assert page.complaint == ("message", "The text is too long. The limit is 4096 bytes.")


def test_a_form_takes_effect_once_on_any_front_end(postgres_cloud):
    account = postgres_cloud.create_account()
    visitor = visit(account)
    form = visitor.get("keys/new").hidden("once")

    def send(front_end):
        twin = Visitor(front_end)
        twin.cookie, twin.csrf = visitor.cookie, visitor.csrf
        return twin.post("keys/new", **form).status

    with ThreadPoolExecutor() as pool:
        assert sorted(pool.map(send, [postgres_cloud.front_end, postgres_cloud.front_ends[0]] * 2)) == [303, 409, 409, 409]
    assert len(account.kms.list_keys()["Keys"]) == 1
    visitor.submit("keys/new", **visitor.get("keys/new").hidden("once"))


@pytest.mark.slow
def test_a_second_click_on_a_slow_form_creates_no_second_key(root, sqlite_cloud, tmp_path):
    with Browser(sqlite_cloud.front_end, tmp_path) as browser:
        browser.sign_in(root)
        browser.driver.get(f"{browser.url}{BASE}/keys/new")
        browser.driver.set_network_conditions(latency=3000, throughput=1 << 30)

        twice = "const button = document.querySelector('main [value=create]'); setTimeout(() => button.click(), 1000); button.click()"
        browser.driver.execute_script(twice)

        browser.see("The key was created.")
        assert len(root.kms.list_keys()["Keys"]) == 1


def test_a_notice_appears_only_for_its_own_operation_page_and_session(root):
    key, other, visitor = create_key(root), create_key(root), visit(root)
    location = visitor.post(f"keys/{key}", action="enable").headers["location"]
    assert "The key is enabled." in visitor.get(location).text

    forged = [f"keys/{key}?done=ScheduleKeyDeletion", location.replace("EnableKey", "ScheduleKeyDeletion"), location.replace(key, other)]
    assert not [it for it in forged if visitor.get(it).find("p", id="notice")]
    assert not visit(root).get(location).find("p", id="notice")


def test_an_empty_later_page_does_not_pass_for_an_empty_list(root):
    key, visitor = create_key(root), visit(root)
    for number in range(26):
        root.kms.create_grant(KeyId=key, GranteePrincipal=root.id, Operations=["Decrypt"], Name=str(number))
    second = visitor.get(f"keys/{key}/grants").next

    page = visitor.follow(second, action="revoke", confirm="yes", **visitor.get(second).hidden("grant"))
    assert "Nothing on this page" in page.text and "No grants" not in page.text and "First page" in page.text
    for path in "users", "roles":
        assert "Nothing on this page" in visitor.get(path, after="zzz").text


def test_a_question_names_the_thing_and_what_is_lost(root):
    key, other, visitor = create_key(root), create_key(root, Description="old ledger"), visit(root)
    root.kms.create_alias(AliasName="alias/cards", TargetKeyId=key)
    root.kms.create_alias(AliasName="alias/ledger", TargetKeyId=other)
    app = root.create_user("app")
    grant = root.kms.create_grant(KeyId=key, GranteePrincipal=app.identity[0], Operations=["Decrypt", "Encrypt"])["GrantId"]
    cluster = root.create_cluster(TagList=[{"Key": "Name", "Value": "payments"}])

    for path, form, expected in [
        *((f"keys/{key}", {"action": it, "days": 7, "tag": "a"}, "alias/cards (") for it in ("disable", "delete", "untag")),
        (f"keys/{key}/rotation", {"action": "rotate"}, "alias/cards ("),
        (f"keys/{key}/access", {"action": "remove-user", "principal": app.identity[0]}, "alias/cards ("),
        (f"keys/{key}/grants", {"action": "revoke", "grant": grant}, "user/app at once loses Decrypt, Encrypt with the key alias/cards"),
        (f"keys/{key}", {"action": "move-alias", "alias": "ledger"}, f"The key old ledger ({other}) loses"),
        ("aliases", {"action": "delete-alias", "alias": "alias/ledger", "key": other}, f"The key old ledger ({other}) loses"),
        *((f"clusters/{cluster.id}", {"action": it, "days": 7}, f"payments ({cluster.id})") for it in ("delete", "retention", "delete-hsm")),
        ("users/details?name=app", {"action": "deactivate", "key": "AKIA"}, "of the user app"),
    ]:
        page = visitor.post(path, **form)
        assert page.find("input", name="confirm") and expected in words(page), form


def test_a_form_asks_before_it_replaces_a_tag_or_somebody_elses_description(root):
    key, visitor = create_key(root, Description="first"), visit(root)
    path = f"keys/{key}"
    base = visitor.get(path).hidden("base")
    visitor.submit(path, action="describe", description="mine", **base)
    root.kms.update_key_description(KeyId=key, Description="theirs")
    assert "changed it to: theirs" in visitor.post(path, action="describe", description="mine again", **base).text

    for _ in range(2):
        visitor.submit(path, action="tag", tag_key="env", tag_value="prod")
    assert "Change tag?" in visitor.post(path, action="tag", tag_key="env", tag_value="dev").text
    assert root.kms.list_resource_tags(KeyId=key)["Tags"] == [{"TagKey": "env", "TagValue": "prod"}]
    assert visitor.post(path, action="tag", tag_key="aws:x", tag_value="").find("p", **{"data-field": "tag_key"})


@pytest.mark.slow
def test_a_policy_that_is_sent_after_the_session_has_ended_is_kept_with_its_conflict(root, tmp_path):
    key, user = create_key(root), root.create_user("owner")
    root.client("iam").put_user_policy(UserName="owner", PolicyName="all", PolicyDocument=policy({"Effect": "Allow", "Action": "kms:*", "Resource": "*"}))
    stored = root.kms.get_key_policy(KeyId=key)["Policy"]

    def with_id(name):
        return json.dumps(json.loads(stored) | {"Id": name})

    def set_key(status):
        root.client("iam").update_access_key(UserName="owner", AccessKeyId=user.credentials["AccessKeyId"], Status=status)

    with Browser(root.cloud.front_end, tmp_path) as browser:
        browser.sign_in(user)
        browser.driver.get(f"{browser.url}{BASE}/keys/{key}/policy")
        browser.fill(policy=with_id("mine"))
        set_key("Inactive")
        browser.click("Save policy")
        browser.see("nothing was changed")

        set_key("Active")
        root.kms.put_key_policy(KeyId=key, Policy=with_id("theirs"))
        browser.enter(user.credentials["AccessKeyId"], Keys.TAB, user.credentials["SecretAccessKey"])
        assert browser.value("policy") == with_id("mine")
        browser.click("Save policy")
        assert json.loads(root.kms.get_key_policy(KeyId=key)["Policy"])["Id"] == "theirs"


def test_an_alias_that_has_moved_is_neither_deleted_nor_taken(root):
    first, second, third, visitor = create_key(root), create_key(root), create_key(root), visit(root)
    root.kms.create_alias(AliasName="alias/cards", TargetKeyId=first)
    listed, asked = visitor.get("aliases"), visitor.post(f"keys/{third}", action="move-alias", alias="cards")
    root.kms.update_alias(AliasName="alias/cards", TargetKeyId=second)

    for path, form in [
        ("aliases", listed.hidden("alias", "key") | {"action": "delete-alias"}),
        (f"keys/{first}", listed.hidden("alias") | {"action": "delete-alias"}),
        (f"keys/{third}", asked.hidden("alias", "key", "action")),
    ]:
        assert "has moved" in visitor.post(path, **form, confirm="yes").text
    assert root.kms.describe_key(KeyId="alias/cards")["KeyMetadata"]["KeyId"] == second


@pytest.mark.slow
def test_home_links_to_all_expiring_keys(root):
    keys, visitor = [create_key(root, Origin="EXTERNAL") for _ in range(12)], visit(root)
    for days, key in enumerate(keys[:11], 1):
        import_material(root.kms, key, os.urandom(32), ValidTo=time.time() + days * 86400)

    (link,) = (it["href"] for it in visitor.get("home").find("a") if "Expiring" in it["href"])
    assert unthrottled(lambda: visitor.get(link)).ids("keys") == keys[:11]


def test_home_tells_a_revoked_session_to_sign_in_again(root):
    role = root.iam.create_role(RoleName="staff", AssumeRolePolicyDocument=policy({"Principal": {"AWS": root.id}, "Action": "sts:AssumeRole"}))["Role"]
    root.iam.attach_role_policy(RoleName="staff", PolicyArn="arn:aws:iam::aws:policy/ReadOnlyAccess")
    user = root.create_user("dana", {"Action": "sts:AssumeRole", "Resource": "*"})
    session = visit(root.using(user.sts.assume_role(RoleArn=role["Arn"], RoleSessionName="work")["Credentials"]))

    visit(root).submit("roles/details?name=staff", action="revoke-sessions", confirm="yes")
    text = session.get("home").text
    assert "This session was revoked" in text and "Ask an administrator" not in text


@pytest.mark.slow
def test_the_pages_follow_a_rotation_and_a_deletion_that_fall_due(root):
    rotating, doomed, visitor = create(root.kms), create(root.kms), visit(root)
    rotation, deletion = f"keys/{rotating[-36:]}/rotation", f"keys/{doomed[-36:]}"
    visitor.submit(rotation, action="enable", days=90)
    visitor.submit(deletion, action="delete", days=7, confirm="delete")
    assert doomed[-36:] in visitor.get("home").text

    make_due(root.cloud, rotating, "$.rotation.next")
    make_due(root.cloud, doomed, "$.deletion.at")
    wait_for(lambda: "Current Automatic" in words(visitor.get(rotation)) and visitor.get(deletion).status == 404)
    assert "Decrypts only" in visitor.get(rotation).text and "Nothing found" in unthrottled(lambda: visitor.get("home")).text
    wait_for(lambda: "DeleteKey" in visitor.get("events", key=doomed).text)


@pytest.mark.slow
def test_input_survives_other_forms_errors_and_the_back_button(root, tmp_path):
    key = create_key(root)
    with Browser(root.cloud.front_end, tmp_path) as browser:
        browser.sign_in(root)
        browser.driver.get(f"{browser.url}{BASE}/keys/{key}")
        browser.fill(description="unsaved", alias="not valid", tag_key="team", days="9")
        browser.click("Create alias")
        browser.see("The alias has a character", "form:has(#alias) #error")
        browser.wait_for_focus("#alias")
        browser.picture("key-error")
        browser.click("Set tag")
        browser.click("Schedule deletion")
        browser.click("Cancel")
        assert [browser.value(it) for it in ("description", "alias", "tag_key", "days")] == ["unsaved", "not valid", "", "9"]

        browser.click("Disable key")
        browser.click("Disable key")
        browser.navigate(browser.driver.back)
        browser.see("Disabled", "h1")
        browser.click("Enable key")

        browser.click("Try")
        browser.paste("message", "x" * 5000)
        browser.click("Encrypt")
        browser.see("too long", ".field:has(#message) #error")
        assert len(browser.value("message")) == 5000 and "xxx" not in browser.driver.execute_script("return sessionStorage.drafts")
        browser.picture("key-try-too-long")

        browser.click("Keys")
        browser.fill(q="a b c d e f g h i")
        browser.click("Search")
        browser.see("at most 8 words", "form #error")
        browser.picture("keys-error")
        browser.driver.get(f"{browser.url}{BASE}/events?q=kept&from=2030-01-02T00:00&until=2030-01-01T00:00")
        browser.see("start time must not be after", "form #error")
        assert browser.value("q") == "kept"
        browser.picture("events-error")


@pytest.mark.slow
def test_a_live_refresh_keeps_a_typed_credential(tmp_path):
    with faulty_proxy(tmp_path) as proxy, Cloud(xks_endpoints=[proxy.endpoint()]) as cloud, Browser(cloud.front_end, tmp_path) as browser:
        account = cloud.create_account()
        store = connected_store(account.kms, URL, "/live", FIRST)
        browser.sign_in(account)
        browser.driver.get(f"{browser.url}{BASE}/key-stores/{store}")
        browser.fill(proxy_access_key_id=SECOND[0], proxy_secret="wrong")
        account.kms.update_custom_key_store(CustomKeyStoreId=store, NewCustomKeyStoreName="renamed")
        browser.see("renamed", "h1")
        assert [browser.value(it) for it in ("proxy_access_key_id", "proxy_secret")] == [SECOND[0], "wrong"]

        browser.click("Update")
        browser.wait_for_refresh()
        browser.see("a secret access key has 43", ".field:has(#proxy_secret) #error")
        assert [browser.value(it) for it in ("proxy_access_key_id", "proxy_secret")] == [SECOND[0], ""]
        browser.picture("key-store-proxy")

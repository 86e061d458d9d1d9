"""docs/use/cloud/sign-in.md and a team's first day, in Chromium and with an issuer that we did not write."""

import contextlib
import os
import re
import subprocess
from datetime import UTC, datetime, timedelta
from pathlib import Path
from types import SimpleNamespace

import pytest
from browser import Browser, fingerprint
from installation import Cloud
from issuer import CLIENT_SECRET, Server
from kms_keys import assert_decrypts, encrypt, state
from processes import BIN, ROOT, run, wait_for
from tenant import policy, refused

pytestmark = pytest.mark.slow
PACKAGE = "oidc-provider@8.8.1"
CREATE_ROLE, CREATE_PROFILE, LOG_IN = re.findall(r"```sh with=issuer\n(.*?)```", (ROOT / "docs/use/cloud/sign-in.md").read_text(), re.DOTALL)


@contextlib.contextmanager
def started(command, log, pattern, env):
    """Yields the process, and the match of `pattern` in its output."""
    with open(log, "w") as output, subprocess.Popen(command, cwd=log.parent, env=os.environ | env, stdout=output, stderr=output) as process:
        try:
            wait_for(lambda: re.search(pattern, log.read_text()) or process.poll() is not None, log.read_text)
            found = re.search(pattern, log.read_text())
            assert found, log.read_text()
            yield process, found
        finally:
            process.kill()


@pytest.fixture(scope="module")
def site(tmp_path_factory):
    directory, installed, cloud = tmp_path_factory.mktemp("issuer"), BIN / PACKAGE, Cloud()
    if not (installed / "node_modules/oidc-provider").exists():
        run("npm", "install", "--ignore-scripts", "--no-audit", "--no-fund", "--prefix", installed, PACKAGE, timeout=1800)
    # The mock issuer leaves its certificates.
    Server(directory).server_close()
    (directory / "secret").write_text(CLIENT_SECRET)
    redirect, ca = f"{cloud.front_end.url}/console/sign-in/callback", str(directory / "ca.crt")
    command = ["node", Path(__file__).with_name("real_issuer.mjs"), redirect, CLIENT_SECRET]
    with started(command, directory / "log", r"port (\d+)\n", {"NODE_PATH": str(installed / "node_modules")}) as (_, port):
        issuer = f"127.0.0.1:{port[1]}"
        console = {"name": "Example SSO", "client_id": "casemate", "client_secret_file": str(directory / "secret"), "redirect_url": redirect}
        cloud.settings["oidc_issuers"] = [{"url": f"https://{issuer}", "ca_file": ca, "console": console}]
        with cloud, Browser(cloud.front_end, directory, also_trusted=[fingerprint((directory / "tls.crt").read_text())]) as browser:
            account = cloud.create_account()
            run("bash", "-euc", CREATE_ROLE, cwd=directory, env=account.environment | {"ISSUER": issuer})
            role = f"arn:aws:iam::{account.id}:role/key-admins"
            yield SimpleNamespace(cloud=cloud, browser=browser, account=account, issuer=issuer, ca=ca, role=role)


def open_signed_out(browser, url):
    browser.driver.execute_cdp_cmd("Network.clearBrowserCookies", {})
    browser.driver.get(url)


def log_in_at_issuer(browser, person):
    browser.element("[name=login]").send_keys(person)
    browser.element("[name=password]").send_keys("any")
    browser.click("Sign-in")
    browser.click("Continue")


def sign_in(site, person, role=None):
    """Returns whether the console admits the person."""
    browser = site.browser
    open_signed_out(browser, f"{browser.url}/console/sign-in?role={role or site.role}")
    browser.activate("Sign in with Example SSO")
    log_in_at_issuer(browser, person)
    outcome = browser.retry(lambda: browser.text(".who, #error"))
    assert f"{person}@example.com" in outcome or "Not authorized" in outcome
    return "Not authorized" not in outcome


def create_application(browser, account):
    browser.click("Users")
    browser.fill(name="app-checkout")
    browser.click("Create user")
    browser.click("Create access key")
    browser.picture("user-secret")
    variables = dict(re.findall(r"(AWS_\w+)=(\S+)", browser.text("#credentials pre")))
    assert variables["AWS_ENDPOINT_URL"] == browser.url
    browser.driver.refresh()
    assert not browser.text("#credentials") and len(account.iam.list_access_keys(UserName="app-checkout")["AccessKeyMetadata"]) == 1
    return account.using({"AccessKeyId": variables["AWS_ACCESS_KEY_ID"], "SecretAccessKey": variables["AWS_SECRET_ACCESS_KEY"]})


def test_a_person_signs_in_by_group_gives_an_application_a_key_and_is_warned_before_deleting_it(site):
    browser, account = site.browser, site.account
    assert sign_in(site, "admin")
    browser.see("Home", "h1")
    browser.picture("home-new")
    app = create_application(browser, account)
    browser.click("Home")
    browser.click("Create key")
    browser.fill(alias="payments/cards", description="Card numbers at rest")
    browser.click("Create key")
    with refused("AccessDeniedException"):
        encrypt(app.kms, "alias/payments/cards")
    browser.click("Access")
    browser.fill(principal="app-checkout")
    browser.click("Add as key user")
    browser.see("app-checkout", "#users")
    browser.picture("key-access")
    for _ in range(6):
        assert_decrypts(app.kms, blob := encrypt(app.kms, "alias/payments/cards"))

    browser.click("Try")
    browser.fill(message="4111 1111", context="order=1042")
    browser.click("Encrypt")
    browser.click("Decrypt")
    browser.see("4111 1111", "#plaintext")
    browser.picture("key-try")
    browser.click("Overview")
    browser.fill(tag_key="team", tag_value="payments")
    browser.click("Set tag")
    browser.see("14 succeeded", "#calls")
    browser.see("app-checkout\tDecrypt, Encrypt\t13\t1", "#calls")
    browser.picture("key-calls")

    browser.click("Schedule deletion")
    browser.see("This key was called", ".alert")
    assert all(it in browser.text("#dependents") for it in ["alias/payments/cards", "Encrypt", "app-checkout", "13 calls"])
    assert state(account.kms, "alias/payments/cards") == "Enabled"
    browser.picture("key-delete")
    browser.fill(confirm="delete")
    browser.click("Schedule key deletion")
    with refused("KMSInvalidStateException"):
        assert_decrypts(app.kms, blob)
    wait_for(lambda: browser.click("Home") or "Still called" in browser.text("#attention"))
    browser.click("alias/payments/cards")
    browser.click("app-checkout")
    browser.see("is pending deletion", ".reason")
    browser.picture("events-of-caller")
    for label, name in [("Users", "users"), ("app-checkout", "user")]:
        browser.click(label)
        browser.picture(name)


def test_a_person_imports_a_signing_key_and_sees_its_expiry(site, tmp_path):
    browser = site.browser
    assert sign_in(site, "admin")
    browser.click("Create key")
    browser.fill(alias="releases", type="ECC_NIST_P256")
    browser.element("[name=material][value=import]").click()
    browser.click("Create key")
    browser.click("Get wrapping key")
    run("openssl", "ecparam", "-genkey", "-name", "prime256v1", "-out", tmp_path / "private-key.pem")
    wrapped = run("sh", "-ec", browser.text("pre"), cwd=tmp_path).stdout
    paste = "document.getElementById(arguments[0]).value = arguments[1]"
    browser.driver.execute_script(paste, "wrapped", wrapped)
    browser.driver.execute_script(paste, "expiry", str(datetime.now(UTC).date() + timedelta(days=12)))
    browser.picture("key-import")
    browser.click("Import material")
    browser.picture("key-imported")
    for label in "Try", "Sign", "Verify":
        browser.click(label)
    browser.see("Signature verified")
    browser.picture("key-try-signature")
    browser.click("Policy")
    allow = {"Principal": {"AWS": site.account.id}, "Action": "kms:*", "Resource": "*"}
    browser.driver.execute_script(paste, "policy", policy(allow, allow | {"Effect": "Deny", "Action": "kms:Sing"}))
    browser.click("Save policy")
    browser.see("kms:Sing", "#warnings")
    browser.picture("key-policy-warning")
    browser.click("Grants")
    browser.fill(grantee=site.role, name="pipeline")
    browser.element("[name=operation][value=Sign]").click()
    for label, name in [("Create grant", "key-grants"), ("Aliases", "aliases"), ("Home", "home")]:
        browser.click(label)
        browser.picture(name)
    browser.see("Its imported material expires", "#attention")


@pytest.mark.parametrize("person", ["admin", "contractor", "clerk"])
def test_the_cli_admits_the_same_people_as_the_console(site, tmp_path, person):
    browser = site.browser
    assert sign_in(site, person) == (person == "admin")
    env = {name: it for name, it in site.account.environment.items() if "ACCESS_KEY" not in name}
    env |= {"HOME": str(tmp_path), "AWS_CONFIG_FILE": str(tmp_path / ".aws/config"), "USER": person}
    env |= {"ISSUER": site.issuer, "ROLE": site.role, "CURL_CA_BUNDLE": site.ca}
    with started(["bash", "-euc", CREATE_PROFILE + LOG_IN], tmp_path / "log", r"Open (\S+) and enter (\S+)\n", env) as (process, prompt):
        open_signed_out(browser, prompt[1])
        browser.element("[name=user_code]").send_keys(prompt[2])
        browser.click("Continue")
        browser.click("Continue")
        log_in_at_issuer(browser, person)
        process.wait(120)
    assert ("assumed-role/key-admins/admin" if person == "admin" else "AccessDenied") in (tmp_path / "log").read_text()


@contextlib.contextmanager
def console_with(cloud, **changes):
    (issuer,) = cloud.settings["oidc_issuers"]

    def restart(console):
        cloud.settings["oidc_issuers"] = [issuer | {"console": {name: it for name, it in console.items() if it}}]
        cloud.front_end.kill()
        cloud.front_end.start()

    restart(issuer["console"] | changes)
    try:
        yield
    finally:
        restart(issuer["console"])


def test_a_deny_on_a_group_applies_by_default_and_needs_its_guard_without_the_scope(site):
    iam, groups, browser = site.account.iam, f"{site.issuer}:groups", site.browser
    provider = f"arn:aws:iam::{site.account.id}:oidc-provider/{site.issuer}"
    iam.add_client_id_to_open_id_connect_provider(OpenIDConnectProviderArn=provider, ClientID="without-groups")
    allow = {"Principal": {"Federated": provider}, "Action": "sts:AssumeRoleWithWebIdentity"}
    deny = allow | {"Effect": "Deny", "Condition": {"ForAnyValue:StringEquals": {groups: "contractors"}}}
    unguarded, guarded = (
        iam.create_role(RoleName=name, AssumeRolePolicyDocument=policy(allow | guard, deny))["Role"]["Arn"]
        for name, guard in [("unguarded", {}), ("guarded", {"Condition": {"Null": {groups: "false"}}})]
    )
    assert not sign_in(site, "contractor", unguarded)
    assert browser.element("#role").get_property("value") == unguarded
    browser.picture("sign-in-refused")
    assert sign_in(site, "admin")
    browser.click("Roles")
    assert browser.text(".role:has(.alert) .name") == "unguarded"
    browser.picture("roles")

    with console_with(site.cloud, scopes=["openid", "email"]):
        assert sign_in(site, "contractor", unguarded) and not sign_in(site, "contractor", guarded)
    with console_with(site.cloud, client_id="without-groups", client_secret_file=None):
        assert sign_in(site, "clerk", unguarded)
        browser.picture("home-without-permissions")
        assert "refused the scope `groups`" in site.cloud.front_end.log.read_text()

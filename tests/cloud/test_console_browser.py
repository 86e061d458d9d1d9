"""The console's main flows in headless Chromium."""

import base64
import os
import select
import signal
import ssl
import subprocess
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager

import pytest
from browser import Browser, Keys
from daemons import generate_key, has_key, instance, lose, pid, restart, wait_for_replacement
from installation import Cloud
from processes import run, wait_for
from tenant import ADMIN, Cluster

MARKUP = '<img src=x onerror="document.body.remove()">'


def shown_cluster(browser, account):
    return Cluster(account, browser.text("#details dd").split()[0])


def run_shown_commands(browser, cluster, selector):
    """Runs the page's commands as they are, except that an argument answers the password prompt."""
    commands = browser.text(selector).replace("cluster activate", "cluster activate --password adminpassword")
    return run("bash", "-euc", commands, cwd=cluster.directory, env={"CASEMATE_CONFIG": str(cluster.config)})


def run_in_terminal(commands, cluster, answers):
    """Each prompt gets the first answer whose words it has."""
    keyboard, terminal = os.openpty()
    env, shown = os.environ | {"CASEMATE_CONFIG": str(cluster.config)}, b""
    with subprocess.Popen(["setsid", "--ctty", "bash", "-euc", commands], env=env, stdin=terminal, stdout=terminal, stderr=terminal) as shell:

        def has_ended():
            nonlocal shown
            if select.select([keyboard], [], [], 0)[0]:
                shown += os.read(keyboard, 4096)
                if (prompt := shown.rsplit(b"\n", 1)[-1]).endswith(b"password: "):
                    os.write(keyboard, next(it for words, it in answers.items() if words in prompt) + b"\n")
            return shell.poll() is not None

        try:
            wait_for(has_ended, lambda: shown)
        finally:
            os.close(keyboard)
            os.close(terminal)
    assert shell.returncode == 0, shown


def check_keys_by_keyboard(browser, account):
    browser.click("Keys")
    browser.see("No keys in us-east-1")
    account.kms.create_key(Description=MARKUP)
    browser.click("Create key")
    browser.wait_for_focus("#alias")
    browser.picture("key-new")
    browser.enter("payments/cards", Keys.TAB, "Card numbers at rest")
    browser.see("The key was created.")
    browser.picture("key")

    browser.click("Rotation")
    browser.picture("key-rotation")
    browser.click("Policy")
    browser.fill(policy='{"Statement": 5}')
    browser.click("Validate")
    browser.see("The policy is malformed", "#error")
    assert browser.element("#policy").get_property("value") == '{"Statement": 5}'
    browser.picture("key-policy")

    browser.click("Keys")
    browser.see(MARKUP, "td")
    browser.picture("keys")
    browser.enter("/", "card numbers")
    assert MARKUP not in browser.text()
    browser.click("alias/payments/cards")
    browser.click("Schedule deletion")
    browser.navigate(lambda: browser.press(Keys.ESCAPE))
    browser.see("Enabled", "h1")
    browser.click("Schedule deletion")
    browser.wait_for_focus("#confirm")
    browser.picture("confirm")
    browser.enter("delete")
    browser.see("Pending deletion", "h1")


def check_guided_path(browser, account, downloads, custody):
    browser.click("Clusters")
    browser.picture("clusters-empty")
    browser.click("Create cluster")
    browser.click("Create default VPC")
    browser.fill(name="payments")
    browser.element(f"[name=custody][value={custody}]").click()
    browser.picture("cluster-new")
    browser.click("Create cluster")
    cluster = shown_cluster(browser, account)
    browser.click("Add HSM")

    browser.see("Sign the cluster's certificate")
    browser.activate(f"Download {cluster.id}.csr")
    csr = downloads / f"{cluster.id}.csr"
    wait_for(lambda: csr.exists() and "END CERTIFICATE REQUEST" in csr.read_text())
    (cluster.directory / csr.name).write_text(csr.read_text())
    run_shown_commands(browser, cluster, "#guide pre")
    certificate, ca, ca_key = ((cluster.directory / name).read_text() for name in ["cluster.crt", "customerCA.crt", "customerCA.key"])

    # The CA's key stays in the browser, whatever file the user picks.
    (downloads / "key.der").write_bytes(base64.b64decode("".join(ca_key.splitlines()[1:-1])))
    (downloads / "ca-with-key.pem").write_text(ca_key + ca, encoding="utf-16", newline="\r\n")
    (downloads / "cluster.der").write_bytes(ssl.PEM_cert_to_DER_cert(certificate))
    assert browser.upload("trust_anchor", downloads / "key.der") == ""
    assert browser.upload("trust_anchor", downloads / "ca-with-key.pem") == ca.strip()
    browser.upload("certificate", cluster.directory / "customerCA.crt")
    browser.picture("cluster-csr")
    browser.click("Initialize cluster")
    browser.see("The certificate was not issued for this cluster's CSR", ".field:has(#certificate) #error")
    browser.wait_for_refresh()
    assert browser.element("#trust_anchor").get_property("value") == ca.strip()
    assert browser.upload("certificate", downloads / "cluster.der") == certificate.strip()
    browser.click("Initialize cluster")

    browser.see("Activate the cluster")
    browser.picture("cluster-activate")
    assert f"configuration for {cluster.id} " in run_shown_commands(browser, cluster, "#guide pre").stdout
    browser.see("Connect clients", "#clients")
    assert f"configuration for {cluster.id} " in run_shown_commands(browser, cluster, "#clients .commands:first-of-type pre").stdout
    browser.picture("cluster-clients")
    browser.see(custody.capitalize(), "#details")
    browser.see("Leader", "#health")
    browser.see("1 of 1", "#healthy")
    end = run("openssl", "x509", "-noout", "-enddate", "-dateopt", "iso_8601", input=certificate).stdout
    assert f"notAfter={browser.text('#expiry')} " in end
    return cluster


@pytest.mark.slow
@pytest.mark.parametrize("custody", ["managed", "customer"])
def test_a_new_user_gets_a_key_and_a_working_cluster(sqlite_cloud, tmp_path, custody):
    account = sqlite_cloud.create_account()
    with Browser(sqlite_cloud.front_end, tmp_path) as browser:
        browser.sign_in(account)
        check_keys_by_keyboard(browser, account)
        cluster = check_guided_path(browser, account, tmp_path, custody)

        browser.click("Delete")
        browser.click("Delete HSM")
        browser.see("Add the first HSM")
        browser.click("Delete cluster")
        browser.wait_for_focus("#confirm")
        browser.enter("delete")
        browser.see("Deleted", "#clusters .badge")
        assert cluster.describe()["State"] == "DELETED"

        # A live page notices that its session has ended.
        sqlite_cloud.command("account", "reset-root", "--account-id", account.id)
        browser.see("Sign in", "h1")


@contextmanager
def encrypting(kms, key):
    stop = threading.Event()

    def encrypt():
        while not stop.is_set():
            kms.encrypt(KeyId=key, Plaintext=b"load")

    with ThreadPoolExecutor() as pool:
        loads = [pool.submit(encrypt) for _ in range(6)]
        try:
            yield
        finally:
            stop.set()
    for load in loads:
        load.result()


def check_key_store(browser, account, cluster):
    browser.click("Custom key stores")
    browser.click("Create external key store")
    browser.picture("key-store-external")
    browser.click("Custom key stores")
    browser.click("Create key store")
    run_in_terminal(browser.text("main pre"), cluster, {b"admin's password": b"adminpassword", b"password": b"kmspassword"})
    assert [it for it in cluster.casemate("user", "list", env=ADMIN).stdout.splitlines() if "kmsuser" in it and "restricted" in it]
    browser.fill(name="payments", kmsuser_password="wrongpassword")
    browser.upload("trust_anchor", cluster.ca)
    browser.picture("key-store-new")
    browser.click("Create key store")
    browser.click("Connect")
    browser.see("cannot log in as kmsuser")
    browser.click("Home")
    browser.see("Key store failed", "#attention")
    browser.click("payments")
    browser.click("Disconnect")
    browser.click("Disconnect key store")
    browser.fill(kmsuser_password="kmspassword")
    browser.picture("key-store")
    browser.click("Update")
    browser.click("Connect")
    browser.see("Connected", ".badge")
    browser.click("Custom key stores")
    browser.picture("key-stores")
    browser.click("Keys")
    browser.click("Create key")
    browser.fill(alias="own", store="payments")
    browser.click("Create key")
    assert account.kms.describe_key(KeyId="alias/own")["KeyMetadata"]["CloudHsmClusterId"] == cluster.id


def leader(browser):
    return browser.retry(lambda: len(shown := browser.text(".node:has(.leader) .code").split()) == 1 and shown[0])


@pytest.mark.slow
def test_the_picture_follows_an_hsm_that_is_killed_and_replaced(tmp_path):
    with Cloud(hsms={"grace_seconds": 3600}) as cloud, Browser(cloud.front_end, tmp_path) as browser:
        account = cloud.create_account()
        cluster = account.create_cluster(TagList=[{"Key": "Name", "Value": "payments"}]).bring_up("ab")
        generate_key(cluster, "survivor")
        browser.sign_in(account)
        check_key_store(browser, account, cluster)
        browser.click("Clusters")
        browser.picture("clusters")
        browser.click("payments")
        browser.see("Healthy", "#witness")
        browser.click("Add HSM")
        cluster.wait("ACTIVE", 3)
        browser.retry(lambda: browser.text("#healthy") == "3 of 3" and not browser.text("#witness"))
        browser.driver.refresh()
        with encrypting(account.kms, "alias/own"):
            browser.retry(lambda: browser.text("#rate") not in ["0", "1", "–"])
            browser.retry(lambda: len(browser.element("polyline").get_dom_attribute("points").split()) > 1)
            browser.picture("cluster")

        # Nothing is replaced within this grace period, so the fault stays visible.
        victim = leader(browser)
        directory = instance(cloud, victim)
        os.kill(pid(directory), signal.SIGSTOP)
        browser.see("Unreachable", f"#{victim}")
        browser.see("2 of 3", "#healthy")
        assert leader(browser) != victim
        browser.see("Degraded", "#hsms")
        browser.picture("cluster-fault")
        browser.click("Home")
        browser.see("2 of 3 HSMs are active", "#attention")
        browser.picture("home-degraded")
        browser.click("payments")

        lose(directory)
        cloud.front_end.kill()
        browser.retry(lambda: browser.element("#stale").is_displayed())
        restart(cloud, grace_seconds=5)
        wait_for_replacement(cluster, directory, 3)
        browser.see("3 of 3", "#healthy")
        browser.retry(lambda: not browser.element("#stale").is_displayed())
        assert has_key(cluster, "survivor")

        restore_newest_backup(browser, account, cluster)


def restore_newest_backup(browser, account, source):
    browser.click("Backups")
    browser.click("Keep forever")
    browser.see("Never expires")
    browser.click("Delete")
    browser.click("Delete backup")
    browser.see("Pending deletion")
    browser.picture("backups")
    browser.click("Cancel deletion")
    browser.click("Restore")
    browser.click("Create cluster")
    restored = shown_cluster(browser, account)
    browser.click("Add HSM")
    browser.see("Connect clients", "#clients")
    restored.wait("ACTIVE", 1)
    restored.ca = source.ca
    restored.configure()
    assert restored.id != source.id and has_key(restored, "survivor")
    browser.click("Event history")
    browser.see("CreateCluster")
    browser.picture("events")

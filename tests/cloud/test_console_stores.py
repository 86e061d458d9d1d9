"""What the console says before and after a cluster or a key store stops working."""

import html
import re
import shutil
import sys

import pytest
from browser import Browser
from installation import Cloud
from kms_keys import assert_decrypts, connect, create, create_store, encrypt
from processes import ROOT, run, wait_for
from tenant import Cluster, refused
from test_console_keys import words
from test_operator_tasks import age_backups
from visitor import BASE, visit

pytestmark = pytest.mark.slow


@pytest.fixture
def root(sqlite_cloud):
    return sqlite_cloud.create_account()


def paste(commands, cluster, **env):
    """Runs the commands at a terminal, and answers each prompt with the admin's password."""
    typist = [sys.executable, ROOT / "tests/deployment/packages/terminal.py", "adminpassword"]
    run(*typist, "bash", "-euc", commands, cwd=cluster.directory, env={"HOME": str(cluster.directory)} | env)


def test_only_a_repeat_with_the_same_password_returns_the_existing_store(root):
    cluster = root.create_cluster().bring_up("ab")
    store = create_store(cluster)
    request = {"CustomKeyStoreName": "own", "CloudHsmClusterId": cluster.id, "TrustAnchorCertificate": cluster.ca.read_text()}

    assert root.kms.create_custom_key_store(**request, KeyStorePassword="kmspassword")["CustomKeyStoreId"] == store
    with refused("CustomKeyStoreNameInUseException"):
        root.kms.create_custom_key_store(**request, KeyStorePassword="another password")
    assert connect(root.kms, store) == "CONNECTED"
    cluster.delete()


def test_the_original_password_does_not_replace_the_one_that_kms_has_set(root):
    cluster, visitor = root.create_cluster().bring_up("ab"), visit(root)
    store = create_store(cluster)
    path = f"key-stores/{store}"
    assert connect(root.kms, store) == "CONNECTED"
    visitor.submit(path, action="disconnect", confirm="yes")

    page = visitor.post(path, action="password", kmsuser_password="kmspassword")
    assert page.complaint[0] == "kmsuser_password" and "kmspassword" not in page.body
    assert connect(root.kms, store) == "CONNECTED"

    commands = visitor.follow(path, action="disconnect", confirm="yes").contents("pre")
    paste(commands, cluster, CASEMATE_CONFIG=str(cluster.config))
    visitor.submit(path, action="password", kmsuser_password="adminpassword")
    assert connect(root.kms, store) == "CONNECTED"
    cluster.delete()


def test_a_store_is_named_before_its_cluster_is_deleted_and_moves_to_a_restored_one(root, tmp_path):
    cluster, visitor = root.create_cluster(TagList=[{"Key": "Name", "Value": "vault"}]).bring_up("ab"), visit(root)
    store = create_store(cluster)
    assert connect(root.kms, store) == "CONNECTED"
    key = create(root.kms, Origin="AWS_CLOUDHSM", CustomKeyStoreId=store)
    root.kms.create_alias(AliasName="alias/cards", TargetKeyId=key)
    create(root.kms, Description=store)
    blob = encrypt(root.kms, key)

    with Browser(root.cloud.front_end, tmp_path) as browser:
        browser.sign_in(root)
        browser.driver.get(f"{browser.url}{BASE}/key-stores/{store}")
        browser.see("cannot be deleted while it has keys")
        browser.click("1 KMS key")
        assert len(browser.text("tbody a").split()) == 1 and "alias/cards" in browser.text("tbody")
        browser.picture("keys-of-a-store")
        browser.click("Clusters")
        browser.click("vault")
        browser.click("Delete")
        browser.see("alias/cards", "#store-keys")
        browser.picture("hsm-deletion")
        assert "The key store own is affected, with 1 KMS key" in words(visitor.post(f"clusters/{cluster.id}", action="delete"))

        cluster.delete()
        newest = max(cluster.backups(), key=lambda it: it["CreateTimestamp"])["BackupId"]
        assert "alias/cards" in visitor.post("backups", action="delete", backup=newest).text
        restored = Cluster(root, root.hsm.create_cluster(HsmType="hsm2m.medium", SubnetIds=root.subnets, SourceBackupId=newest)["Cluster"]["ClusterId"])
        restored.wait("ACTIVE", 0)
        for zone in "ab":
            restored.create_hsm(zone)
        restored.wait("ACTIVE", 2)

        browser.click("Home")
        browser.see("exists only in backups", "#attention")
        browser.picture("home-store-failed")
        browser.click("own")
        assert "Connected" not in browser.text("h1")
        browser.picture("key-store-failed")
        browser.click("Disconnect")
        browser.see("alias/cards", "#store-keys")
        browser.click("Disconnect key store")
        browser.picture("key-store-move")
        browser.click("Move")
        browser.click("Connect")
        browser.see("Connected", "h1")
    assert_decrypts(root.kms, blob)
    restored.delete()


def test_the_commands_of_a_cluster_that_waits_for_its_owner_run_as_pasted(root, tmp_path):
    cluster, visitor = root.create_cluster(TagList=[{"Key": "casemate:custody", "Value": "customer"}]), visit(root)
    path, first = f"clusters/{cluster.id}", cluster.create_hsm("a")["HsmId"]
    cluster.initialize()
    assert "needs a new certificate" in visitor.post(path, action="delete-hsm", hsm=first).text

    shutil.copy(cluster.ca, cluster.directory / "customerCA.crt")
    shutil.copy(cluster.ca_key, cluster.directory / "customerCA.key")
    cluster.configure()
    cluster.casemate("cluster", "activate", "--password", "adminpassword", "--customer-key", cluster.ca_key, "--customer-cert", cluster.ca)
    # The commands must bring their own configuration.
    cluster.config.unlink()

    def follow_advice(reason):
        def shown():
            found = re.search(rf'{reason}[^<]*</p>\s*<div class="commands"><pre[^>]*>(.*?)</pre>', visitor.get(path).body, re.DOTALL)
            return found and html.unescape(found[1])

        commands = wait_for(shown, cluster.describe)
        assert "Waits for you" in visitor.get("home").text
        paste(commands, cluster)

    second = cluster.create_hsm("b")["HsmId"]
    with Browser(root.cloud.front_end, tmp_path) as browser:
        browser.sign_in(root)
        browser.driver.get(f"{browser.url}{BASE}/{path}")
        browser.see("needs your approval", "#advice")
        browser.picture("cluster-approval")
    follow_advice(f"{second} needs your approval")
    follow_advice("witness needs your approval")
    cluster.wait("ACTIVE", 2)
    assert "clients move to the other HSMs" in visitor.post(path, action="delete-hsm", hsm=first).text

    for hsm in first, second:
        visitor.submit(path, action="delete-hsm", hsm=hsm, confirm="yes")
    follow_advice("name a recovery key")
    cluster.wait("ACTIVE", 0)
    cluster.create_hsm()
    follow_advice("Waiting for your recovery key")
    cluster.wait("ACTIVE", 1)
    cluster.delete()


def test_the_shown_commands_renew_a_certificate_that_expires_soon(root):
    cluster, visitor = root.create_cluster(), visit(root)
    cluster.sign = lambda csr: run("openssl", "x509", "-req", "-CA", cluster.ca, "-CAkey", cluster.ca_key, "-days", 10, input=csr).stdout
    cluster.create_ca()
    cluster.bring_up()
    shutil.copy(cluster.ca, cluster.directory / "customerCA.crt")
    shutil.copy(cluster.ca_key, cluster.directory / "customerCA.key")

    page = wait_for(lambda: "Renew it" in (shown := visitor.get(f"clusters/{cluster.id}")).text and shown)
    paste(page.contents("pre"), cluster, CASEMATE_CONFIG=str(cluster.config))
    wait_for(lambda: "Renew it" not in visitor.get(f"clusters/{cluster.id}").text)
    cluster.delete()


def test_the_list_of_backups_follows_a_backup_that_expires():
    with Cloud(hsms={"backup_interval_seconds": 1}) as cloud:
        account = cloud.create_account()
        cluster, visitor = account.create_cluster(BackupRetentionPolicy={"Type": "DAYS", "Value": "7"}).bring_up(), visit(account)
        wait_for(lambda: len(cluster.backups()) >= 3)
        kept, expiring, *_ = (it["BackupId"] for it in sorted(cluster.backups(), key=lambda it: it["CreateTimestamp"]))
        visitor.submit("backups", action="keep", backup=kept)
        assert "last backup" not in visitor.post("backups", action="delete", backup=kept).text
        cloud.settings["hsms"]["backup_interval_seconds"] = 86_400

        age_backups(cloud, 8)
        wait_for(lambda: f"{expiring} Pending deletion" in words(visitor.get("backups")))
        age_backups(cloud, 8)
        wait_for(lambda: expiring not in visitor.get("backups").text)
        assert f"{kept} Ready Never expires" in words(visitor.get("backups"))

        cluster.delete()
        for other in {it["BackupId"] for it in cluster.backups() if it["BackupState"] == "READY"} - {kept}:
            visitor.submit("backups", action="delete", backup=other, confirm="yes")
        assert "its keys and users are lost" in visitor.post("backups", action="delete", backup=kept).text

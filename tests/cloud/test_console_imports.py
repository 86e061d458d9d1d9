"""A key's Import tab: each material with its state and its own actions."""

import base64
import os
import re
import time

import pytest
from browser import Browser
from cryptography.hazmat.primitives import serialization
from kms_keys import OAEP, assert_decrypts, create, encrypt, import_material, make_due, state
from processes import wait_for
from visitor import BASE, visit

pytestmark = pytest.mark.slow
DAY = 86400


class Rotated:
    """A key that has had the material `first`, and now has `second`, which expires."""

    def __init__(self, cloud):
        self.account = cloud.create_account()
        self.kms, self.visitor = self.account.kms, visit(self.account)
        self.key, self.first, self.second = create(self.kms, Origin="EXTERNAL"), os.urandom(32), os.urandom(32)
        self.path = f"keys/{self.key.split('/')[1]}/import"
        self.first_id = import_material(self.kms, self.key, self.first)
        self.blob = encrypt(self.kms, self.key)
        self.second_id = import_material(self.kms, self.key, self.second, ImportType="NEW_KEY_MATERIAL", ValidTo=int(time.time()) + 20 * DAY)
        self.kms.rotate_key_on_demand(KeyId=self.key)

    def materials(self):
        listed = self.kms.list_key_rotations(KeyId=self.key, IncludeKeyMaterial="ALL_KEY_MATERIAL")["Rotations"]
        return {it["KeyMaterialId"]: it for it in listed}

    def present(self):
        return [name for name, it in self.materials().items() if it["ImportState"] == "IMPORTED"]

    def upload(self, wanted, material):
        """Sends the form as the page fills it."""
        path = f"{self.path}?material={wanted}"
        page = self.visitor.get(path)
        if not page.find("textarea"):
            page = self.visitor.follow(path, action="begin", **page.hidden("algorithm"))
        public_key = serialization.load_pem_public_key(re.search("-----BEGIN.*KEY-----", page.contents("pre"), re.DOTALL)[0].encode())
        fields = {it["name"]: it["value"] for it in page.find("input") if it["name"] in ("token", "valid_to", "expiry")}
        return self.visitor.post(path, action="import", wrapped=base64.b64encode(public_key.encrypt(material, OAEP)), **fields)

    def delete(self, material):
        return self.visitor.post(self.path, action="delete", material=material, confirm="delete")


@pytest.fixture
def rotated(sqlite_cloud):
    return Rotated(sqlite_cloud)


def test_each_material_is_deleted_by_its_own_button_and_only_once(rotated):
    assert [it["value"] for it in rotated.visitor.get(rotated.path).find("input", name="material")] == [rotated.first_id, rotated.second_id]

    assert rotated.delete(rotated.second_id).status == 303 and rotated.present() == [rotated.first_id]
    assert "already deleted" in rotated.delete(rotated.second_id).text
    assert rotated.delete(rotated.first_id).status == 303 and rotated.present() == []
    assert not rotated.visitor.get(rotated.path).find("button", value="delete")


def test_wrong_new_material_is_removed_without_stopping_the_key(rotated):
    assert rotated.upload("new", os.urandom(32)).status == 303
    *_, pending = rotated.materials()

    assert "key is not affected" in rotated.visitor.post(rotated.path, action="delete", material=pending).text
    assert rotated.delete(pending).status == 303
    assert list(rotated.materials()) == [rotated.first_id, rotated.second_id]
    assert_decrypts(rotated.kms, rotated.blob)


def test_the_page_names_the_expired_material_and_an_import_keeps_the_expiry(rotated, sqlite_cloud):
    expiry, needed = rotated.materials()[rotated.second_id]["ValidTo"], f"until you import the material {rotated.first_id[:12]}."
    rotated.kms.disable_key(KeyId=rotated.key)
    import_material(rotated.kms, rotated.key, rotated.first, ValidTo=time.time() + DAY)
    make_due(sqlite_cloud, rotated.key, "$.materials[0].valid_to")
    wait_for(lambda: needed in rotated.visitor.get(rotated.path).text)

    assert rotated.upload(rotated.first_id, rotated.second).complaint[0] == "wrapped"
    page = rotated.visitor.get(rotated.upload(rotated.second_id, rotated.second).headers["location"])
    assert needed in page.text and "enables the key, even if it was disabled" in page.text
    assert rotated.materials()[rotated.second_id]["ValidTo"] == expiry

    assert rotated.upload(rotated.first_id, rotated.first).status == 303
    assert state(rotated.kms, rotated.key) == "Enabled"
    assert_decrypts(rotated.kms, rotated.blob)


def test_a_cancelled_deletion_does_not_promise_that_a_key_without_material_stays_disabled(sqlite_cloud):
    account = sqlite_cloud.create_account()
    key, visitor = create(account.kms, Origin="EXTERNAL"), visit(account)
    path = f"keys/{key.split('/')[1]}"
    account.kms.schedule_key_deletion(KeyId=key)

    before, after = visitor.get(path).text, visitor.follow(path, action="undelete").text
    assert "importing that material enables it" in before and "stays disabled" not in before + after


def test_an_import_is_continued_in_another_session(rotated, tmp_path):
    path = f"{rotated.path}?material=new"
    commands = rotated.visitor.follow(path, action="begin", algorithm="RSAES_OAEP_SHA_256").contents("pre")
    # This key is newer, but too short for the page's form.
    rotated.kms.get_parameters_for_import(KeyId=rotated.key, WrappingAlgorithm="RSAES_OAEP_SHA_256", WrappingKeySpec="RSA_2048")
    rotated.delete(rotated.first_id)

    with Browser(rotated.account.cloud.front_end, tmp_path) as browser:
        browser.sign_in(rotated.account)
        browser.driver.get(f"{browser.url}{BASE}/{rotated.path}")
        browser.see(rotated.first_id[:12], "#lacking")
        browser.picture("key-materials")
        browser.click("Change expiry")
        assert browser.text("pre") == commands and browser.value("expiry")
        browser.picture("key-import-again")
        browser.click("Cancel")
        browser.click("Delete")
        browser.see(rotated.second_id[:12], ".subject")
        browser.picture("key-material-deletion")

"""The console's pages and filters tell the truth about a key in each of its states."""

import re

import pytest
from browser import Browser
from changes import OTHER_REGION
from kms_keys import assert_decrypts, connect, create, create_store, encrypt, state
from visitor import BASE, visit

FIELDS = {"description": "orders", "tag_key": "team", "tag_value": "web"}


@pytest.fixture
def root(sqlite_cloud):
    return sqlite_cloud.create_account()


def id_of(arn):
    return arn.split("/")[1]


def create_key(root, kind):
    """A key in the console's region."""
    if kind in ("single", "external"):
        return create(root.kms, Origin="EXTERNAL" if kind == "external" else "AWS_KMS")
    here, there = root.kms, root.client("kms", OTHER_REGION)
    source, target = (here, there) if kind == "primary" else (there, here)
    primary = create(source, MultiRegion=True)
    replica = source.replicate_key(KeyId=primary, ReplicaRegion=target.meta.region_name)["ReplicaKeyMetadata"]["Arn"]
    return primary if kind == "primary" else replica


def keys_in_every_state(root):
    """For each kind and state, a function that creates such a key."""

    def maker(kind, change):
        def make():
            key = create_key(root, kind)
            if change:
                getattr(root.kms, change)(KeyId=key)
            return key

        return make

    changes = [None, "disable_key", "schedule_key_deletion"]
    return [maker(kind, change) for kind in ("single", "primary", "replica") for change in changes] + [maker("external", None)]


def check_listing_and_buttons(root, visitor, make):
    """Returns the state of the keys that `make` supplies. Each button gets a key of its own."""
    key = make()
    current = state(root.kms, key)
    filters = {it["value"] for it in visitor.get("keys").find("option")}
    assert current in filters and id_of(key) in visitor.get("keys", state=current).ids("keys")

    for tab in "", "/rotation":
        offered = {it.get("value") for it in visitor.get(f"keys/{id_of(key)}{tab}").find("button", name="action")}
        for action in offered - {"move-alias"}:
            fresh = id_of(make())
            answers = FIELDS | {"alias": fresh, "days": 90 if tab else 7, "confirm": "delete" if action == "delete" else "yes"}
            visitor.submit(f"keys/{fresh}{tab}", action=action, **answers)
    return current


def test_a_key_is_listed_under_its_state_and_every_button_that_is_offered_works(root):
    visitor = visit(root)
    seen = {check_listing_and_buttons(root, visitor, make) for make in keys_in_every_state(root)}
    assert seen == {"Enabled", "Disabled", "PendingDeletion", "PendingReplicaDeletion", "PendingImport"}


@pytest.mark.slow
def test_a_key_in_a_disconnected_store_is_listed_and_can_be_disabled_and_enabled(root):
    kms, visitor, cluster = root.kms, visit(root), root.create_cluster().bring_up("ab")
    store = create_store(cluster, "kmspassword")
    assert connect(kms, store) == "CONNECTED"
    enabled, disabled, *others = (create(kms, Origin="AWS_CLOUDHSM", CustomKeyStoreId=store) for _ in range(12))
    kms.disable_key(KeyId=disabled)
    kms.disconnect_custom_key_store(CustomKeyStoreId=store)

    assert check_listing_and_buttons(root, visitor, others.pop) == "Unavailable"
    visitor.submit(f"keys/{id_of(enabled)}", action="disable", confirm="yes")
    visitor.submit(f"keys/{id_of(disabled)}", action="enable", confirm="yes")

    assert connect(kms, store) == "CONNECTED"
    assert (state(kms, enabled), state(kms, disabled)) == ("Disabled", "Enabled")
    cluster.delete()


@pytest.mark.parametrize("kind", ["single", "primary", "replica"])
def test_a_deletion_promises_destruction_only_if_no_region_keeps_the_material(root, kind):
    visitor, key = visit(root), create_key(root, kind)
    blob, path = encrypt(root.kms, key), f"keys/{id_of(key)}"

    question = visitor.post(path, action="delete", days=30).text
    visitor.submit(path, action="delete", days=30, confirm="delete")
    answer = visitor.get(path).text

    assert ("destroyed after 30 days" in question, "will be destroyed on" in answer) == (kind == "single",) * 2
    if kind != "single":
        assert_decrypts(root.client("kms", OTHER_REGION), blob)
        assert all(f"{OTHER_REGION} is not affected" in it for it in (question, answer))


@pytest.mark.parametrize("kind", ["primary", "replica"])
def test_a_region_that_is_being_deleted_is_not_called_unaffected(root, kind):
    visitor, key = visit(root), id_of(create_key(root, kind))
    root.client("kms", OTHER_REGION).schedule_key_deletion(KeyId=key)

    questions = [visitor.post(f"keys/{key}", action=it, days=30).text for it in ("disable", "delete")]
    visitor.submit(f"keys/{key}", action="delete", days=30, confirm="delete")

    for text in *questions, visitor.get(f"keys/{key}").text:
        assert "not affected" not in text and re.search(f"No other region .* deletion in {OTHER_REGION}", text)
    assert ("Keys that wait for their replicas" in visitor.get("").text) == (kind == "primary")


@pytest.mark.slow
def test_a_multi_region_key_in_a_browser(root, tmp_path):
    key, replica = (id_of(create_key(root, kind)) for kind in ("primary", "replica"))
    with Browser(root.cloud.front_end, tmp_path) as browser:
        browser.sign_in(root)
        browser.driver.get(f"{browser.url}{BASE}/keys/{replica}/rotation")
        browser.see("rotated with its primary key")
        browser.picture("replica-rotation")

        browser.driver.get(f"{browser.url}{BASE}/keys/{key}")
        browser.click("Schedule deletion")
        browser.see(f"{OTHER_REGION} is not affected")
        browser.picture("primary-deletion")
        browser.enter("delete")
        browser.see("after its last replica is deleted")
        browser.picture("primary-pending")

        browser.driver.get(f"{browser.url}{BASE}/keys?state=PendingReplicaDeletion")
        browser.see(key)
        browser.picture("keys-pending-replica-deletion")

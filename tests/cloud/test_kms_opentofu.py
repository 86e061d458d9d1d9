"""Applies the KMS configuration of docs/use/cloud/opentofu.md."""

import json
import shutil

import pytest
from kms_keys import assert_decrypts, connect, encrypt, state
from opentofu import documented, edit_every_resource, workspace
from tenant import ADMIN

TAGS = 'tags = { stage = "edited" }'
EDITS = {
    "aws_kms_key.orders": [TAGS, 'description = "edited"', "rotation_period_in_days = 100"],
    "aws_kms_alias.orders": ['name = "alias/edited"'],
    "aws_iam_user.shop": [TAGS],
    "aws_kms_grant.shop": ['operations = ["Decrypt"]'],
    "aws_kms_custom_key_store.own": ['custom_key_store_name = "edited"'],
}


@pytest.mark.slow
def test_apply_edit_plan_and_destroy(sqlite_cloud, tmp_path):
    account = sqlite_cloud.create_account()
    kms, cluster = account.kms, account.create_cluster().bring_up("ab")
    cluster.casemate("user", "create", "--username", "kmsuser", "--role", "crypto-user", "--password", "kmspassword", env=ADMIN)
    shutil.copy(cluster.ca, tmp_path / "customerCA.crt")
    (tmp_path / "terraform.tfvars.json").write_text(json.dumps({"cluster_id": cluster.id, "kmsuser_password": "kmspassword"}))
    tofu = workspace(tmp_path, account, documented("KMS"))

    tofu("apply", "-auto-approve")
    key = kms.describe_key(KeyId="alias/orders")["KeyMetadata"]["Arn"]
    shop, context = account.iam.create_access_key(UserName="shop")["AccessKey"], {"EncryptionContext": {"app": "shop"}}
    assert_decrypts(account.using(shop).kms, encrypt(kms, key, **context), **context)
    account.iam.delete_access_key(UserName="shop", AccessKeyId=shop["AccessKeyId"])
    store = kms.describe_custom_key_stores()["CustomKeyStores"][0]["CustomKeyStoreId"]
    assert connect(kms, store) == "CONNECTED"
    assert "No changes" in tofu("plan", "-detailed-exitcode")

    kms.disconnect_custom_key_store(CustomKeyStoreId=store)
    edit_every_resource(tmp_path, tofu, EDITS)
    tofu("destroy", "-auto-approve")
    assert state(kms, key) == "PendingDeletion"
    assert kms.list_grants(KeyId=key)["Grants"] == kms.list_aliases(KeyId=key)["Aliases"] == []
    assert kms.describe_custom_key_stores()["CustomKeyStores"] == []
    cluster.delete()

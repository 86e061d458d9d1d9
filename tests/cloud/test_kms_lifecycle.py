"""Key states, aliases, tags, rotation, import, replicas and deletion."""

import os
import time
from concurrent.futures import ThreadPoolExecutor

from cryptography.hazmat.primitives import serialization
from kms_keys import OAEP, assert_decrypts, create, encrypt, import_material, make_due, state
from processes import wait_for
from tenant import refused


def test_key_states(account):
    kms = account.kms
    key = create(kms)
    assert not kms.get_key_last_usage(KeyId=key)["KeyLastUsage"]
    blob = encrypt(kms, key)
    assert kms.get_key_last_usage(KeyId=key)["KeyLastUsage"]["Operation"] == "Encrypt"
    kms.disable_key(KeyId=key)
    with refused("DisabledException", f"{key} is disabled."):
        kms.decrypt(CiphertextBlob=blob)
    with refused("KMSInvalidStateException", "is not pending deletion"):
        kms.cancel_key_deletion(KeyId=key)
    with refused("ValidationException"):
        kms.schedule_key_deletion(KeyId=key, PendingWindowInDays=6)
    kms.enable_key(KeyId=key)
    date = kms.schedule_key_deletion(KeyId=key, PendingWindowInDays=7)["DeletionDate"]
    assert round((date.timestamp() - time.time()) / 86400) == 7
    for call in (kms.enable_key, kms.disable_key, kms.schedule_key_deletion, kms.rotate_key_on_demand):
        with refused("KMSInvalidStateException", "is pending deletion"):
            call(KeyId=key)
    with refused("KMSInvalidStateException", "is pending deletion"):
        kms.decrypt(CiphertextBlob=blob)
    kms.cancel_key_deletion(KeyId=key)
    assert state(kms, key) == "Disabled"
    kms.enable_key(KeyId=key)
    assert_decrypts(kms, blob)


def test_aliases_tags_and_pages(account):
    kms = account.kms
    keys = [create(kms, Tags=[{"TagKey": "a", "TagValue": "1"}]) for _ in range(5)]
    pages = list(kms.get_paginator("list_keys").paginate(PaginationConfig={"PageSize": 2}))
    assert len(pages) == 3 and sorted(key["KeyArn"] for page in pages for key in page["Keys"]) == sorted(keys)
    with refused("InvalidMarkerException"):
        kms.list_keys(Marker="x")

    kms.create_alias(AliasName="alias/app", TargetKeyId=keys[0])
    for code, name in [("AlreadyExistsException", "alias/app"), ("ValidationException", "app"), ("NotAuthorizedException", "alias/aws/x")]:
        with refused(code):
            kms.create_alias(AliasName=name, TargetKeyId=keys[1])
    with refused("ValidationException"):
        kms.update_alias(AliasName="alias/app", TargetKeyId=create(kms, KeySpec="HMAC_256", KeyUsage="GENERATE_VERIFY_MAC"))
    assert_decrypts(kms, encrypt(kms, "alias/app"), KeyId=keys[0])
    kms.update_alias(AliasName="alias/app", TargetKeyId=keys[1])
    assert kms.list_aliases(KeyId=keys[0])["Aliases"] == []
    [alias] = [it for it in kms.list_aliases()["Aliases"] if "TargetKeyId" in it]
    assert_decrypts(kms, encrypt(kms, alias["AliasArn"]), KeyId=keys[1])
    kms.delete_alias(AliasName="alias/app")
    with refused("NotFoundException"):
        encrypt(kms, "alias/app")

    key, tag = keys[0], {"TagKey": "b", "TagValue": ""}
    for tags in ([tag, tag], [tag | {"TagKey": "aws:x"}], [tag | {"TagKey": str(number)} for number in range(50)]):
        with refused("TagException"):
            kms.tag_resource(KeyId=key, Tags=tags)
    kms.tag_resource(KeyId=key, Tags=[tag])
    kms.untag_resource(KeyId=key, TagKeys=["a"])
    assert kms.list_resource_tags(KeyId=key)["Tags"] == [tag]
    kms.update_key_description(KeyId=key, Description="'; -- \0 ü")
    assert kms.describe_key(KeyId=key)["KeyMetadata"]["Description"] == "'; -- \0 ü"


def test_rotation_keeps_old_material(account):
    kms, other_front_end = account.kms, account.client("kms", front_end=account.cloud.front_ends[0])
    key = create(kms)
    blobs = [encrypt(other_front_end, key)]
    for _ in range(25):
        kms.rotate_key_on_demand(KeyId=key)
        blobs.append(encrypt(kms, key))
        assert_decrypts(other_front_end, blobs[-1])
    with refused("LimitExceededException"):
        kms.rotate_key_on_demand(KeyId=key)
    materials = kms.list_key_rotations(KeyId=key, IncludeKeyMaterial="ALL_KEY_MATERIAL")["Rotations"]
    assert [kms.decrypt(CiphertextBlob=blob)["KeyMaterialId"] for blob in blobs] == [it["KeyMaterialId"] for it in materials]
    assert len({it["KeyMaterialId"] for it in materials}) == 26
    kms.disable_key(KeyId=key)
    wait_for(lambda: state(other_front_end, key) == "Disabled")


def test_imported_material(sqlite_cloud):
    account = sqlite_cloud.create_account()
    kms, west, first, second = account.kms, account.client("kms", "eu-west-1"), os.urandom(32), os.urandom(32)
    key = create(kms, Origin="EXTERNAL", MultiRegion=True)
    with refused("InvalidCiphertextException"):
        import_material(kms, key, bytes(16))
    with refused("InvalidImportTokenException"):
        import_material(kms, key, first, ImportToken=b"x")
    first_id = import_material(kms, key, first, ValidTo=time.time() + 3600)
    blob = encrypt(kms, key)
    make_due(sqlite_cloud, key, "$.materials[0].valid_to")
    wait_for(lambda: state(kms, key) == "PendingImport")
    with refused("IncorrectKeyMaterialException"):
        import_material(kms, key, second)
    assert import_material(kms, key, first) == first_id

    replica = kms.replicate_key(KeyId=key, ReplicaRegion="eu-west-1")["ReplicaKeyMetadata"]["Arn"]
    assert state(west, replica) == "PendingImport"
    import_material(west, replica, first)
    second_id = import_material(kms, key, second, ImportType="NEW_KEY_MATERIAL")
    with refused("KMSInvalidStateException", "No available key material"):
        kms.rotate_key_on_demand(KeyId=key)
    import_material(west, replica, second)
    kms.rotate_key_on_demand(KeyId=key)
    assert kms.decrypt(CiphertextBlob=encrypt(west, replica))["KeyMaterialId"] == second_id
    kms.delete_imported_key_material(KeyId=key, KeyMaterialId=first_id)
    with refused("KMSInvalidStateException", "pending import"):
        kms.decrypt(CiphertextBlob=blob)
    assert_decrypts(west, blob)


def test_material_is_imported_again_while_it_is_deleted(account):
    kms, material = account.kms, os.urandom(32)
    key = create(kms, Origin="EXTERNAL")
    parameters = kms.get_parameters_for_import(KeyId=key, WrappingAlgorithm="RSAES_OAEP_SHA_256", WrappingKeySpec="RSA_2048")
    wrapped = serialization.load_der_public_key(parameters["PublicKey"]).encrypt(material, OAEP)
    request = {"ImportToken": parameters["ImportToken"], "EncryptedKeyMaterial": wrapped, "ExpirationModel": "KEY_MATERIAL_DOES_NOT_EXPIRE"}
    material_id = kms.import_key_material(KeyId=key, **request)["KeyMaterialId"]
    blob = encrypt(kms, key)

    with ThreadPoolExecutor() as pool:
        for _ in range(10):
            racing = pool.submit(kms.import_key_material, KeyId=key, **request)
            kms.delete_imported_key_material(KeyId=key)
            assert racing.result()["KeyMaterialId"] == material_id
            kms.import_key_material(KeyId=key, **request)
            assert_decrypts(kms, blob)


def test_multi_region_rotation_and_deletion(sqlite_cloud):
    account = sqlite_cloud.create_account()
    east, west = account.kms, account.client("kms", "eu-west-1")
    key = create(east, MultiRegion=True)
    replica = east.replicate_key(KeyId=key, ReplicaRegion="eu-west-1")["ReplicaKeyMetadata"]["Arn"]
    with refused("AlreadyExistsException"):
        east.replicate_key(KeyId=key, ReplicaRegion="eu-west-1")
    with refused("UnsupportedOperationException", "not a multi-region primary"):
        west.enable_key_rotation(KeyId=replica)
    east.enable_key_rotation(KeyId=key, RotationPeriodInDays=90)
    assert west.get_key_rotation_status(KeyId=replica)["RotationPeriodInDays"] == 90
    make_due(sqlite_cloud, key, "$.rotation.next")
    [rotation] = wait_for(lambda: west.list_key_rotations(KeyId=replica)["Rotations"])
    blob = encrypt(east, key)
    assert (rotation["RotationType"], rotation["KeyMaterialId"]) == ("AUTOMATIC", west.decrypt(CiphertextBlob=blob)["KeyMaterialId"])

    east.update_primary_region(KeyId=key, PrimaryRegion="eu-west-1")
    west.disable_key_rotation(KeyId=replica)
    assert not east.get_key_rotation_status(KeyId=key)["KeyRotationEnabled"]
    east.create_alias(AliasName="alias/doomed", TargetKeyId=key)
    assert west.schedule_key_deletion(KeyId=replica)["KeyState"] == "PendingReplicaDeletion"
    east.schedule_key_deletion(KeyId=key)
    make_due(sqlite_cloud, key, "$.deletion.at")
    wait_for(lambda: state(west, replica) == "PendingDeletion")
    assert east.list_keys()["Keys"] == [it for it in east.list_aliases()["Aliases"] if "TargetKeyId" in it] == []
    west.cancel_key_deletion(KeyId=replica)
    west.enable_key(KeyId=replica)
    assert_decrypts(west, blob)

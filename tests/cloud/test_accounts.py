"""docs/operate/accounts.md: shutting out a key or a tenant."""

import json
import time

import pytest
from botocore.exceptions import ClientError
from disasters import DAY_MS, query, stop
from installation import Cloud
from kms_keys import assert_decrypts, connect, create, create_store, encrypt, make_due, state
from processes import wait_for
from records import editor
from tenant import policy, refused
from visitor import visit

EVERYTHING = {"Action": "*", "Resource": "*"}


def operate(cloud, *arguments):
    return json.loads(cloud.command("account", *arguments).stdout)


def works(principal, front_end=None):
    try:
        return bool(principal.client("sts", front_end=front_end).get_caller_identity())
    except ClientError as error:
        assert error.response["Error"]["Code"] == "InvalidClientTokenId"
        return False


def wait_until_ended(*principals):
    for principal in principals:
        for front_end in principal.cloud.front_ends:
            wait_for(lambda principal=principal, front_end=front_end: not works(principal, front_end), timeout=30)


def create_role(owner, *trusted):
    document = policy({"Principal": {"AWS": [it.id for it in trusted]}, "Action": "sts:AssumeRole"})
    arn = owner.iam.create_role(RoleName="role", AssumeRolePolicyDocument=document)["Role"]["Arn"]
    owner.iam.put_role_policy(RoleName="role", PolicyName="all", PolicyDocument=policy(EVERYTHING))
    return arn


def assume(principal, role):
    return principal.using(principal.sts.assume_role(RoleArn=role, RoleSessionName="session")["Credentials"])


def session_of(principal):
    return principal.using(principal.sts.get_session_token()["Credentials"])


def operator_events(account):
    events = account.client("cloudtrail").lookup_events(LookupAttributes=[{"AttributeKey": "EventSource", "AttributeValue": "casemate.amazonaws.com"}])
    return {it["EventName"] for it in events["Events"]}


def edit_account(cloud, account, field, value):
    """Stands in for weeks of waiting. The entry in the journal makes the front end read the record again."""
    with editor(cloud.directory) as database:
        database.execute("UPDATE accounts SET body = json_replace(body, ?, ?) WHERE id = ?", (field, value, account.id))
        database.execute("INSERT INTO unsealed VALUES (?)", [json.dumps([{"table": "accounts", "id": account.id, "scope": ""}])])


def test_a_suspension_ends_sessions_and_cross_account_use_on_all_front_ends(postgres_cloud):
    cloud = postgres_cloud
    tenant, partner = cloud.create_account(), cloud.create_account()
    key = create(tenant.kms, Policy=policy(EVERYTHING | {"Principal": {"AWS": [tenant.id, partner.id]}}))
    granted = create(tenant.kms)
    grant = tenant.kms.create_grant(KeyId=granted, GranteePrincipal=partner.id, RetiringPrincipal=partner.id, Operations=["Encrypt"])["GrantId"]
    blob, user = encrypt(partner.kms, key), tenant.create_user("user", EVERYTHING)
    own_role, partners_role = create_role(tenant, tenant, partner), create_role(partner, tenant, partner)
    abroad = assume(user, partners_role)
    sessions = [session_of(user), assume(user, own_role), assume(partner, own_role), abroad, assume(abroad, partners_role)]
    unrelated, visitor = assume(partner, partners_role), visit(user)
    assert all(works(it, cloud.front_ends[0]) for it in [tenant, user, *sessions]) and encrypt(partner.kms, granted)

    assert operate(cloud, "suspend", "--account-id", tenant.id)["State"] == "SUSPENDED"
    wait_until_ended(tenant, user, *sessions)
    with refused("UnrecognizedClientException", "is suspended"):
        tenant.kms.list_keys()
    for shared in key, granted:
        with refused("AccessDeniedException"):
            encrypt(partner.kms, shared)
    with refused("AccessDeniedException"):
        partner.kms.retire_grant(KeyId=granted, GrantId=grant)
    with refused("AccessDenied"):
        assume(partner, own_role)
    assert works(unrelated) and not visitor.is_signed_in()

    assert operate(cloud, "resume", "--account-id", tenant.id)["State"] == "ACTIVE"
    wait_for(lambda: works(user))
    assert_decrypts(partner.kms, blob)
    assert not any(map(works, sessions)) and not visitor.is_signed_in()
    assert works(assume(user, partners_role)) and works(assume(partner, own_role)) and visit(user)
    assert {"SuspendAccount", "ResumeAccount"} <= operator_events(tenant)


def test_a_repeated_name_and_a_name_in_place_of_an_id_get_a_hint(sqlite_cloud):
    first, second = (sqlite_cloud.command("account", "create", "--name", "payments") for _ in range(2))
    ids = [json.loads(it.stdout)["Account"] for it in (first, second)]
    assert first.stderr == "" and f"already the name of account {ids[0]}" in second.stderr

    for command in "reset-root", "suspend", "resume", "close", "revoke-credentials", "quotas", "usage":
        named, unknown = (sqlite_cloud.command("account", command, "--account-id", it, check=False) for it in ("payments", "billing"))
        assert (named.returncode, unknown.returncode) == (1, 1)
        assert all(it in named.stderr for it in ids), command
        assert "casemate-cloud account list" in unknown.stderr


def test_disabling_a_key_ends_the_sessions_that_it_obtained(sqlite_cloud):
    account, partner = sqlite_cloud.create_account(), sqlite_cloud.create_account()
    user, role = account.create_user("user", EVERYTHING), create_role(partner, account, partner)
    second = user.using(account.iam.create_access_key(UserName="user")["AccessKey"])
    first, sibling, spared = assume(user, role), assume(user, role), assume(second, role)
    chained = assume(first, role)

    def disable(principal):
        ended = operate(sqlite_cloud, "disable-key", "--access-key-id", principal.credentials["AccessKeyId"])
        return {it["Account"]: (it["AccessKeys"], it["Sessions"]) for it in ended}

    assert disable(first) == {partner.id: (0, 2)}
    wait_until_ended(first, chained)
    last = assume(sibling, role)
    assert disable(user) == {account.id: (1, 0), partner.id: (0, 2)}
    wait_until_ended(user, sibling, last)
    assert works(second) and works(spared)
    account.iam.update_access_key(UserName="user", AccessKeyId=user.credentials["AccessKeyId"], Status="Active")
    assert works(user) and not works(sibling) and "DisableAccessKey" in operator_events(account)
    assert "does not exist" in sqlite_cloud.command("account", "disable-key", "--access-key-id", "AKIANONE", check=False).stderr


@pytest.mark.slow
def test_revoking_credentials_leaves_none_in_one_account_or_in_all():
    with Cloud() as cloud:
        account, partner = cloud.create_account(), cloud.create_account()
        user, role = account.create_user("user", EVERYTHING), create_role(partner, account, partner)
        blob, visitor = encrypt(account.kms, create(account.kms)), visit(user)
        ended, spared = [account, user, session_of(account), assume(user, role)], [partner, assume(partner, role)]
        assert cloud.command("account", "revoke-credentials", check=False).returncode == 2

        counts = operate(cloud, "revoke-credentials", "--account-id", account.id)
        assert {it["Account"]: (it["AccessKeys"], it["Sessions"]) for it in counts} == {account.id: (2, 1), partner.id: (0, 1)}
        wait_until_ended(*ended)
        assert all(map(works, spared)) and not visitor.is_signed_in()
        renewed = account.using(operate(cloud, "reset-root", "--account-id", account.id))
        assert_decrypts(renewed.kms, blob)
        assert renewed.iam.list_access_keys(UserName="user")["AccessKeyMetadata"] == []
        assert "RevokeCredentials" in operator_events(renewed)

        operate(cloud, "revoke-credentials", "--all")
        wait_until_ended(renewed, *spared)
        assert query(cloud, "SELECT id FROM access_keys UNION ALL SELECT id FROM iam_session_expiries") == []


def test_an_account_disables_its_root_keys_until_the_operator_resets_them(sqlite_cloud):
    root = sqlite_cloud.create_account()
    admin, role = root.create_user("admin", EVERYTHING), create_role(root, root)
    own, assumed, key = session_of(root), assume(root, role), root.credentials["AccessKeyId"]
    root.iam.update_access_key(AccessKeyId=key, Status="Inactive")
    assert not works(root) and not works(own) and works(assumed)
    with refused("NoSuchEntity"):
        admin.iam.update_access_key(AccessKeyId=key, Status="Active")
    with refused("ValidationError"):
        assumed.iam.create_access_key()

    assert works(root.using(operate(sqlite_cloud, "reset-root", "--account-id", root.id)))
    wait_until_ended(assumed)
    assert works(admin)


@pytest.mark.slow
def test_a_scheduled_deletion_waits_until_a_week_after_the_suspension(sqlite_cloud):
    cloud = sqlite_cloud
    tenant, control = cloud.create_account(), cloud.create_account()
    cancelled, doomed = create(tenant.kms), create(tenant.kms)
    blob = encrypt(tenant.kms, cancelled)

    def wait_for_maintenance():
        key = create(control.kms)
        control.kms.schedule_key_deletion(KeyId=key)
        make_due(cloud, key, "$.deletion.at")
        wait_for(lambda: not control.kms.list_keys()["Keys"])

    for key in cancelled, doomed:
        tenant.kms.schedule_key_deletion(KeyId=key)
    operate(cloud, "suspend", "--account-id", tenant.id)
    for key in cancelled, doomed:
        make_due(cloud, key, "$.deletion.at")
    wait_for_maintenance()
    operate(cloud, "resume", "--account-id", tenant.id)
    wait_for_maintenance()
    assert state(tenant.kms, doomed) == "PendingDeletion"
    tenant.kms.cancel_key_deletion(KeyId=cancelled)
    tenant.kms.enable_key(KeyId=cancelled)

    edit_account(cloud, tenant, "$.resumed", int(time.time() * 1000) - 7 * DAY_MS - 60_000)
    wait_for(lambda: [it["KeyArn"] for it in tenant.kms.list_keys()["Keys"]] == [cancelled])
    assert_decrypts(tenant.kms, blob)


@pytest.mark.slow
def test_closing_can_be_undone_until_it_deletes_the_keys_and_clusters():
    with Cloud() as cloud:
        tenant, neighbor = cloud.create_account(), cloud.create_account()
        cluster = tenant.create_cluster().bring_up("ab")
        store = create_store(cluster)
        assert connect(tenant.kms, store) == "CONNECTED"
        create(tenant.kms, Origin="AWS_CLOUDHSM", CustomKeyStoreId=store)
        key = create(tenant.kms, MultiRegion=True)
        tenant.kms.replicate_key(KeyId=key, ReplicaRegion="eu-west-1")
        tenant.kms.create_alias(AliasName="alias/key", TargetKeyId=key)
        tenant.create_user("user", EVERYTHING).kms.list_keys()
        tenant.iam.create_instance_profile(InstanceProfileName="web")
        wait_for(cluster.backups)
        blob, spared = encrypt(tenant.kms, key), encrypt(neighbor.kms, create(neighbor.kms))
        named = "--account-id", tenant.id
        operate(cloud, "quotas", *named, "--set", "kms.keys=9")

        def listed():
            return next(it for it in operate(cloud, "list") if it["Account"] == tenant.id)

        assert cloud.command("account", "close", *named, "--waiting-days", 6, check=False).returncode == 2
        closed = operate(cloud, "close", *named)
        assert closed == listed() and closed["State"] == "CLOSED"
        assert closed["DeletionDate"] > time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime(time.time() + 29 * 86_400))
        wait_until_ended(tenant)
        operate(cloud, "resume", *named)
        wait_for(lambda: works(tenant))
        assert_decrypts(tenant.kms, blob)
        cluster.wait("ACTIVE", 2)

        operate(cloud, "close", *named, "--waiting-days", 7)
        edit_account(cloud, tenant, "$.state.Closed.delete_at", 1)
        wait_for(lambda: listed()["State"] == "DELETED", listed, timeout=300)
        for table in "kms_keys", "kms_aliases", "kms_stores", "access_keys", "iam_entities", "iam_instance_profiles", "iam_last_uses", "account_quotas":
            assert query(cloud, f"SELECT id FROM {table} WHERE instr(body, :id)", id=tenant.id) == [], table
        assert query(cloud, "SELECT body ->> 'state' FROM clusters") == [("DELETED",)]
        wait_for(lambda: not query(cloud, "SELECT id FROM kms_disposals"))
        # The reconciler destroys deleted backups when it starts, and then every ten minutes.
        stop(cloud)
        cloud.front_end.start()
        wait_for(lambda: not query(cloud, "SELECT id FROM backups"))
        for command in "resume", "reset-root":
            assert "waiting period is over" in cloud.command("account", command, *named, check=False).stderr
        assert "already exists" in cloud.command("account", "create", *named, check=False).stderr
        assert_decrypts(neighbor.kms, spared)

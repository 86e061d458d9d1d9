"""The trail, the history and the counts of requests, with many accounts and many events. `bench/run tenants` measures the rates."""

import collections
import contextlib
import gzip
import json
import re
import time

import pytest
from backup_store import directory_store, store_directory
from disasters import query, stop
from event_history import look_up, request_id, request_ids
from installation import Cloud
from memory_s3 import MemoryS3
from postgres import Postgres
from processes import wait_for
from tenant import refused
from visitor import visit

pytestmark = pytest.mark.slow


def write_segment(cloud, number, accounts):
    """Leaves a closed segment with one event for each account, as another front end would."""
    now = time.strftime("%FT%TZ", time.gmtime())
    events = ({"eventTime": now, "awsRegion": "us-east-1", "eventID": number, "recipientAccountId": it} for it in accounts)
    file = cloud.directory / "segment"
    file.write_text("".join(json.dumps(it, separators=",:") + "\n" for it in events))
    file.rename(cloud.directory / "events" / f"{now.replace(':', '')}-{number}.jsonl")


def test_the_trail_overlaps_the_requests_for_1000_accounts_and_catches_up_after_an_outage():
    accounts = [f"{number:012}" for number in range(1, 1001)]
    with MemoryS3(delay=0.2) as store, Cloud(trail=store.table("trail")) as cloud:

        def tenants(area):
            return {name: content for name, content in store.files(area).items() if "/operator/" not in name}

        store.is_down = True
        for number in range(2):
            write_segment(cloud, number, accounts)
        wait_for(lambda: store.requests["log files"] > 2)
        store.is_down, failed = False, store.requests["log files"]
        wait_for(lambda: len(tenants("log files")) == 2000 and not list(cloud.directory.glob("events/undelivered/*.gz")))
        assert store.most_waiting["log files"] >= 32
        assert store.requests["log files"] - failed < 2100
        events = [it for file in tenants("log files").values() for it in json.loads(gzip.decompress(file))["Records"]]
        assert sorted((it["recipientAccountId"], it["eventID"]) for it in events) == [(it, number) for it in accounts for number in range(2)]

        # A start signs the chains that have no digest yet.
        stop(cloud)
        cloud.front_end.start()
        wait_for(lambda: store.most_waiting["digests"] >= 8)
        store.delay = 0
        wait_for(lambda: len({name.split("/")[2] for name in tenants("digests")}) == 1000, timeout=300)
        assert store.requests["digests"] < 3.1 * len(store.files("digests"))
        cloud.command("check", "trail", "--account-id", accounts[-1])


@pytest.mark.parametrize("engine", ["sqlite", "postgres"])
def test_a_rare_event_is_on_the_first_page_after_a_million_reads(engine):
    with contextlib.ExitStack() as stack:
        postgres = engine == "postgres" and stack.enter_context(Postgres())
        cloud = stack.enter_context(Cloud(**({"database": postgres.url} if postgres else {})))
        account = cloud.create_account()
        trail, user = account.client("cloudtrail"), account.create_user("auditor", {"Action": "kms:*", "Resource": "*"})
        rare, busy = (account.kms.create_key() for _ in range(2))
        key = rare["KeyMetadata"]
        change, read = request_id(account.kms.disable_key(KeyId=key["Arn"])), request_id(user.kms.get_key_policy(KeyId=key["Arn"]))
        assert request_ids(look_up(trail, {"EventName": "GetKeyPolicy"})) == [read]
        for _ in range(300):
            account.kms.encrypt(KeyId=busy["KeyMetadata"]["Arn"], Plaintext=b"x")
        look_up(trail, {"EventName": "None"})

        def sql(statement):
            return postgres.sql(statement).split() if postgres else [it for (it,) in query(cloud, statement)]

        def copy(batch, first, count):
            literal = f"decode('{batch.hex()}', 'hex')" if postgres else f"x'{batch.hex()}'"
            sql(f"""WITH RECURSIVE copies(n) AS (SELECT 1 UNION ALL SELECT n + 1 FROM copies WHERE n < {count})
                    INSERT INTO event_history SELECT '{account.id}', 0, {first} + n / 3, n, {len(batch)}, {literal} FROM copies""")

        column = "encode(bytes, 'hex')" if postgres else "hex(bytes)"
        batches = [bytes.fromhex(it) for it in sql(f"SELECT {column} FROM event_history")]
        reads, batch = max((gzip.decompress(it).count(b'"Encrypt"'), it) for it in batches if read.encode() not in gzip.decompress(it))
        # At least 12,000 batches, which take several queries to skip.
        copy(batch, int(time.time()) + 1000, max(1_000_000 // reads + 1, 12_000))

        def first_page(name, value):
            time.sleep(0.1)
            page = trail.lookup_events(LookupAttributes=[{"AttributeKey": name, "AttributeValue": value}])
            return request_ids(page["Events"]), "NextToken" in page

        assert first_page("EventName", "DisableKey") == ([change], False)
        for name in key["Arn"], key["KeyId"]:
            assert first_page("ResourceName", name) == ([read, change, request_id(rare)], False)
        for attribute in {"EventName": "GetKeyPolicy", "EventId": read, "Username": "auditor", "AccessKeyId": user.credentials["AccessKeyId"]}.items():
            assert first_page(*attribute) == ([read], False), attribute

        # The console skips the same batches.
        visitor = visit(account)
        assert read in visitor.get("events", kind="all", key=key["KeyId"]).text
        chart = visitor.get(f"keys/{key['KeyId']}", period="month").text
        assert "no cryptographic call to this key" in chart and "are left out" not in chart

        # Release 0.6 writes batches without an index.
        lines = [line for it in batches for line in gzip.decompress(it).splitlines(keepends=True) if b'"Encrypt"' in line]
        copy(gzip.compress(lines[0].replace(b'"Encrypt"', b'"Verify"')), int(time.time()) + 3000, 1)
        assert len(first_page("EventName", "Verify")[0]) == 1

        # A search orders events by their own time, so those of a full page must have the time of their batch.
        newest = int(time.time()) + 2_000_000
        dated = time.strftime('"eventTime":"%FT%TZ"', time.gmtime(newest)).encode()
        copy(gzip.compress(re.sub(rb'"eventTime":"[^"]*"', dated, b"".join(lines[:60]))), newest, 1)
        found, continues = first_page("EventName", "Encrypt")
        assert (len(found), continues) == (50, True)


def test_each_accounts_requests_are_counted_across_restarts():
    with Cloud() as cloud:
        account, other = cloud.create_account(), cloud.create_account()
        for _ in range(2):
            kms = account.client("kms")
            key = kms.create_key()["KeyMetadata"]["Arn"]
            kms.list_keys()
            with refused("AccessDeniedException"):
                other.client("kms").describe_key(KeyId=key)
            with refused("InvalidSignatureException"):
                account.using(account.credentials | {"SecretAccessKey": "wrong"}).kms.list_keys()
            stop(cloud)
            cloud.front_end.start()
        bodies = query(cloud, "SELECT body FROM request_counts WHERE scope NOT LIKE '%/bytes'")
        counts = (collections.Counter(json.loads(body)["accounts"]) for (body,) in bodies)
        assert sum(counts, collections.Counter()) == {account.id: 4, other.id: 2}


def test_expired_events_leave_the_store_by_the_day():
    with directory_store() as backup, Cloud(backup=backup, event_log={"store_days": 10}) as cloud:
        stop(cloud)
        expired, *kept = (store_directory(cloud) / "events" / it for it in ["2020-01-01/a.jsonl.gz", "2020-01-01/notes.txt", "2999-01-01/a.jsonl.gz"])
        for file in expired, *kept:
            file.parent.mkdir(parents=True, exist_ok=True)
            file.write_bytes(gzip.compress(b""))
        cloud.front_end.start()
        wait_for(lambda: not expired.exists())
        assert all(file.exists() for file in kept)

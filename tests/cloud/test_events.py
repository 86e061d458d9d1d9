"""How events are stored, shipped and looked up."""

import contextlib
import datetime
import json
import os
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest
from botocore.exceptions import ClientError
from disasters import stop
from event_history import look_up, request_id, request_ids
from installation import Cloud, read_events
from processes import run, wait_for
from tenant import refused
from visitor import unthrottled, visit


def test_the_history_covers_all_front_ends(postgres_cloud):
    account = postgres_cloud.create_account()
    key = account.kms.create_key()["KeyMetadata"]["KeyId"]
    clients = [account.client("kms", front_end=front_end) for front_end in postgres_cloud.front_ends]
    sent = [request_id(kms.encrypt(KeyId=key, Plaintext=b"x")) for kms in clients * 6]
    for front_end in postgres_cloud.front_ends:
        trail = account.client("cloudtrail", front_end=front_end)
        wait_for(lambda trail=trail: request_ids(look_up(trail, {"EventName": "Encrypt"}, MaxResults=5)) == sent[::-1])
    visitor = visit(account)
    page = unthrottled(lambda: visitor.get("events", kind="all", q="encrypt"))
    assert all(sent_id in page.text for sent_id in sent)


def test_lookup_events_filters_as_cloudtrail_does(account, other_account):
    key = account.kms.create_key()["KeyMetadata"]
    user = account.create_user("ana", {"Action": "kms:*", "Resource": "*"})
    disabled = request_id(user.kms.disable_key(KeyId=key["KeyId"]))
    described = request_id(user.kms.describe_key(KeyId=key["KeyId"]))
    user.client("kms", "eu-west-1").list_keys()
    trail = account.client("cloudtrail")
    (event,) = look_up(trail, {"EventName": "DisableKey"})
    assert (event["Username"], event["ReadOnly"], event["EventSource"]) == ("ana", "false", "kms.amazonaws.com")
    assert [resource["ResourceName"] for resource in event["Resources"]] == [key["Arn"]]
    for attributes, expected in [
        ({"Username": "ana"}, [described, disabled]),
        ({"AccessKeyId": user.credentials["AccessKeyId"]}, [described, disabled]),
        ({"EventId": event["EventId"]}, [disabled]),
        ({"Username": "ana", "ReadOnly": "false"}, [disabled]),
        ({"Username": "ana", "ResourceName": key["KeyId"]}, [described, disabled]),
        ({"Username": "ana", "ResourceType": "AWS::KMS::Key"}, [described, disabled]),
        ({"ResourceName": key["KeyId"][1:]}, []),
        ({"EventName": 'DisableKey","awsRegion'}, []),
    ]:
        assert request_ids(look_up(trail, attributes)) == expected, attributes
    assert {it["Username"] for it in look_up(trail, {"EventSource": "iam.amazonaws.com"})} == {"root"}

    at, second = event["EventTime"], datetime.timedelta(seconds=1)
    for times, count in [({"StartTime": at, "EndTime": at}, 1), ({"StartTime": at + second}, 0), ({"EndTime": at - second}, 0)]:
        assert len(look_up(trail, {"EventName": "DisableKey"}, **times)) == count, times
    assert look_up(trail, EventCategory="insight") == []
    assert look_up(other_account.client("cloudtrail"), {"EventId": event["EventId"]}) == []
    for code, request in [
        ("InvalidLookupAttributesException", {"attributes": {"Color": "red"}}),
        ("InvalidTimeRangeException", {"StartTime": at + second, "EndTime": at}),
        ("InvalidMaxResultsException", {"MaxResults": 51}),
        ("InvalidNextTokenException", {"NextToken": "1_2"}),
        ("InvalidEventCategoryException", {"EventCategory": "data"}),
    ]:
        with refused(code):
            look_up(trail, **request)
    with refused("AccessDeniedException"):
        look_up(user.client("cloudtrail"))


def test_the_aws_cli_looks_up_events(sqlite_cloud):
    account = sqlite_cloud.create_account()
    account.kms.create_key()
    lookup = ["aws", "cloudtrail", "lookup-events", "--lookup-attributes", "AttributeKey=EventName,AttributeValue=CreateKey"]
    assert json.loads(run(*lookup, "--query", "Events[].Username", env=account.environment).stdout) == ["root"]


@contextlib.contextmanager
def small_event_disk(**settings):
    """Yields a cloud whose events are on a disk of 4 MiB, a call that leaves one, and that disk."""
    with Cloud(**settings) as cloud:
        front_end, disk = cloud.front_end, cloud.directory / "events"
        front_end.kill()
        mount = f'mount -t tmpfs -o size=4m tmpfs {disk} && exec "$@"'
        front_end.wrapper = ["unshare", "--map-root-user", "--mount", "sh", "-c", mount, "sh"]
        front_end.start()
        kms = cloud.create_account().kms
        blob = kms.encrypt(KeyId=kms.create_key()["KeyMetadata"]["KeyId"], Plaintext=b"x")["CiphertextBlob"]
        yield cloud, lambda: request_id(kms.decrypt(CiphertextBlob=blob)), Path(f"/proc/{front_end.process.pid}/root{disk}")


def fill(file):
    with contextlib.suppress(OSError), open(file, "ab", buffering=0) as filler:
        while True:
            filler.write(bytes(4096))


def logged(directory):
    return {event.get("requestID") for event in read_events(directory)}


@pytest.mark.slow
@pytest.mark.parametrize("has_trail", [False, True])
def test_an_orderly_stop_ships_the_last_events(tmp_path, has_trail):
    for name in "backup", "trail":
        (tmp_path / name).mkdir()
    trail = {"trail": {"url": (tmp_path / "trail").as_uri()}} if has_trail else {}
    with Cloud(backup={"url": (tmp_path / "backup").as_uri()}, **trail) as cloud:
        kms = cloud.create_account().kms
        sent = {request_id(kms.create_key()), request_id(kms.list_keys())}
        stop(cloud)
        assert sent <= logged(tmp_path / "backup/events")


@pytest.mark.slow
def test_a_full_disk_stops_no_call_and_its_events_reach_the_store(tmp_path):
    with small_event_disk(backup={"url": tmp_path.as_uri()}, event_log={"segment_seconds": 1}) as (cloud, decrypt, disk):
        before = {decrypt() for _ in range(200)}
        wait_for(lambda: before <= logged(disk / "shipped") & logged(tmp_path / "events"))
        size = sum(file.stat().st_size for file in tmp_path.glob("events/**/*.gz"))
        assert size < len(json.dumps(read_events(tmp_path / "events"))) / 5

        fill(disk / "filler")
        during = set()
        wait_for(lambda: during.add(decrypt()) or fill(disk / "filler") or cloud.front_end.metrics()["event_log_up"] == 0)
        during.add(decrypt())
        assert cloud.front_end.health() == (200, "ok")
        assert "CRITICAL: The service cannot write its event log" in cloud.command("status", check=False).stdout
        wait_for(lambda: during <= logged(tmp_path / "events") and not list(disk.glob("shipped/*")))

        (disk / "filler").unlink()
        wait_for(lambda: cloud.front_end.metrics()["event_log_up"] == 1)
        assert cloud.front_end.metrics()["events_dropped_total"] == 0


@pytest.mark.slow
def test_an_operator_can_have_calls_refused_rather_than_unrecorded():
    with small_event_disk(event_log={"when_full": "refuse"}) as (cloud, decrypt, disk):
        served = set()

        def is_refused():
            fill(disk / "filler")
            with contextlib.suppress(ClientError):
                return served.add(decrypt())
            return True

        wait_for(is_refused)
        assert cloud.front_end.health() == (503, "The service cannot write its event log.")
        (disk / "filler").unlink()
        wait_for(cloud.front_end.is_healthy)
        served.add(decrypt())
        wait_for(lambda: served <= logged(disk))


def test_a_daily_file_of_version_0_3_enters_the_history(sqlite_cloud):
    account = sqlite_cloud.create_account()
    sent = request_id(account.sts.get_caller_identity())
    (event,) = wait_for(lambda: [it for it in sqlite_cloud.events() if it.get("requestID") == sent])
    yesterday = datetime.datetime.now(datetime.UTC) - datetime.timedelta(days=1)
    event |= {"eventTime": f"{yesterday:%FT%TZ}", "eventID": "old", "requestID": "old"}
    event["requestParameters"] = {"X-Amz-Security-Token": "presigned"}
    file = sqlite_cloud.directory / f"events/{yesterday:%F}.jsonl"
    file.write_text(json.dumps(event, separators=(",", ":")) + "\n")
    os.utime(file, (yesterday.timestamp(),) * 2)
    trail = account.client("cloudtrail")
    wait_for(lambda: look_up(trail, {"EventId": "old"}) and "old" in logged(sqlite_cloud.directory / "events/archive"))
    assert "presigned" not in str(look_up(trail)) + str(sqlite_cloud.events())


@pytest.mark.slow
def test_the_memory_for_a_burst_of_events_is_returned():
    with Cloud() as cloud, ThreadPoolExecutor(8) as threads:
        kms = cloud.create_account().kms
        key = kms.create_key()["KeyMetadata"]["KeyId"]
        policy = kms.get_key_policy(KeyId=key)["Policy"] + " " * 30_000
        # A write that races with a change of the policy is refused, so the burst must change nothing.
        kms.put_key_policy(KeyId=key, Policy=policy)
        status = Path(f"/proc/{cloud.front_end.process.pid}/status")

        def mebibytes():
            return int(status.read_text().split("RssAnon:")[1].split()[0]) >> 10

        before = mebibytes()
        for _ in range(6):
            list(threads.map(lambda _: kms.put_key_policy(KeyId=key, Policy=policy), range(200)))
            time.sleep(3)
        wait_for(lambda: mebibytes() < before + 20)

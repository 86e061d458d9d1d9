"""docs/security/trail.md: the trail is complete, and the AWS CLI and `verify-trail` name what was done to it."""

import base64
import gzip
import json
import shutil
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest
from backup_store import delete_state, directory_store, kill_everything, restore, s3_store, wait_until_shipped
from disasters import stop
from event_history import request_id
from installation import Cloud, FrontEnd, toml
from postgres import Postgres
from processes import BIN, run, wait_for
from tenant import Account

pytestmark = pytest.mark.slow
SEGMENTS = {"segment_seconds": 1}


@pytest.fixture
def store() -> Iterator[Path]:
    with directory_store() as table:
        yield Path(table["url"].removeprefix("file://"))


def table(store: Path) -> dict:
    return {"url": store.as_uri(), "digest_seconds": 2}


def signed_events(store: Path, account: Account) -> list[dict]:
    digests = [json.loads(gzip.decompress(it.read_bytes())) for it in store.glob(f"AWSLogs/{account.id}/CloudTrail-Digest/**/*.json.gz")]
    files = {file["s3Object"] for digest in digests for file in digest["logFiles"]}
    return [event for file in files for event in json.loads(gzip.decompress((store / file).read_bytes()))["Records"]]


def wait_until_signed(store: Path, account: Account, *requests: str) -> None:
    wait_for(lambda: set(requests) <= {event["requestID"] for event in signed_events(store, account)})


def change(account: Account, front_end: FrontEnd | None = None) -> str:
    return request_id(account.client("kms", front_end=front_end).create_key())


def faults(done: subprocess.CompletedProcess) -> dict[str, str]:
    """The first word of what `verify-trail` says of each file."""
    lines = [line.split(": ") for line in done.stdout.splitlines() if line.startswith("AWSLogs/")]
    return {name: text.split()[0] for name, text, *_ in lines if text != "not signed yet"}


def test_the_aws_cli_validates_a_bucket_and_names_changed_and_missing_files(tmp_path: Path) -> None:
    with Cloud(event_log=SEGMENTS) as cloud:
        account = cloud.create_account()
        keys = {"accessKey": account.credentials["AccessKeyId"], "secretKey": account.credentials["SecretAccessKey"]}
        backup, s3 = cloud.enter_context(s3_store({"name": "tenant", "credentials": [keys], "actions": ["Read:trail", "List:trail"]}))
        s3.create_bucket(Bucket="trail")
        cloud.settings["trail"] = backup | {"url": "s3://trail/site/a", "digest_seconds": 3}
        stop(cloud)
        cloud.front_end.start()
        environment = account.environment | {"AWS_ENDPOINT_URL_S3": backup["endpoint"]}

        def validate() -> subprocess.CompletedProcess:
            trail = ["--trail-arn", f"arn:aws:cloudtrail:us-east-1:{account.id}:trail/casemate", "--s3-bucket", "trail", "--s3-prefix", "site/a"]
            return run("aws", "cloudtrail", "validate-logs", *trail, "--start-time", "2020-01-01", env=environment, check=False)

        def stored(folder: str) -> list[str]:
            listed = s3.list_objects_v2(Bucket="trail", Prefix=f"site/a/AWSLogs/{account.id}/{folder}/").get("Contents", [])
            return [it["Key"] for it in listed if it["Key"].endswith(".json.gz")]

        for count in range(1, 4):
            change(account)
            wait_for(lambda count=count: len(stored("CloudTrail")) >= count)
        logs, signed = stored("CloudTrail"), len(stored("CloudTrail-Digest"))
        wait_for(lambda: len(stored("CloudTrail-Digest")) >= signed + 3)
        done = validate()
        assert done.returncode == 0 and "log files valid" in done.stdout and "INVALID" not in done.stdout + done.stderr, done

        # An auditor has the public keys and a `[trail]` table, and no installation.
        (tmp_path / "keys.json").write_text(run("aws", "cloudtrail", "list-public-keys", env=environment).stdout)
        (tmp_path / "cloud.toml").write_text(toml({"trail": cloud.settings["trail"]}))
        audit = [BIN / "casemate-cloud", "verify-trail", "--from", "s3://trail/site/a", "--public-keys", "keys.json"]
        assert faults(run(*audit, cwd=tmp_path)) == {}

        inserted = logs[0].replace("Z_", "Z_0")
        s3.copy_object(Bucket="trail", Key=inserted, CopySource=f"trail/{logs[0]}")
        s3.put_object(Bucket="trail", Key=logs[0], Body=gzip.compress(b'{"Records":[]}'))
        s3.delete_object(Bucket="trail", Key=logs[1])
        done = validate()
        assert done.returncode == 1
        assert f"{logs[0]}\tINVALID: hash value doesn't match" in done.stderr and f"{logs[1]}\tINVALID: not found" in done.stderr
        done = run(*audit, cwd=tmp_path, check=False)
        expected = {logs[0]: "changed", logs[1]: "missing", inserted: "inserted"}
        assert (done.returncode, faults(done)) == (1, {name.removeprefix("site/a/"): fault for name, fault in expected.items()})

        digest = stored("CloudTrail-Digest")[-2]
        s3.delete_object(Bucket="trail", Key=digest)
        assert f"{digest}\tINVALID: not found" in validate().stderr
        assert faults(run(*audit, cwd=tmp_path, check=False))[digest.removeprefix("site/a/")] == "missing"


def test_two_front_ends_keep_one_chain_through_a_kill_and_an_outage(store: Path) -> None:
    with Postgres() as postgres, Cloud(database=postgres.url, front_ends=2, event_log=SEGMENTS, trail=table(store)) as cloud:
        account, other = cloud.create_account(), cloud.create_account()
        sent = [change(account, front_end) for front_end in cloud.front_ends]
        sent += [request_id(account.client("kms", front_end=front_end).list_keys()) for front_end in cloud.front_ends]
        wait_until_signed(store, account, *sent)
        wait_until_signed(store, other, change(other))
        assert {event["recipientAccountId"] for event in signed_events(store, account)} == {account.id}

        for killed, survivor in [cloud.front_ends, cloud.front_ends[::-1]]:
            last = change(account, killed)
            killed.kill()
            wait_until_signed(store, account, last, change(account, survivor))
            killed.start()
        wait_for(lambda: [event["eventName"] for event in signed_events(store, account)].count("EventGap") >= 2)

        away = store.rename(store.with_name("unmounted"))
        during = [change(account, front_end) for front_end in cloud.front_ends]
        wait_for(lambda: cloud.front_ends[0].metrics()["trail_up"] == 0)
        wait_for(lambda: "The trail is not up to date." in cloud.command("status", check=False).stdout)
        away.rename(store)
        wait_until_signed(store, account, *during)
        wait_for(lambda: all(front_end.metrics()["trail_up"] == 1 for front_end in cloud.front_ends))
        assert faults(cloud.command("verify-trail")) == {}


def test_a_restore_continues_the_chain_and_a_deleted_chain_shows(store: Path, tmp_path: Path) -> None:
    with directory_store() as backup, Cloud(backup=backup, event_log=SEGMENTS, trail=table(store)) as cloud:
        account = cloud.create_account()
        wait_until_signed(store, account, change(account))
        wait_until_shipped(cloud)
        kill_everything(cloud)
        delete_state(cloud)
        restore(cloud)
        cloud.front_end.start()
        wait_until_signed(store, account, change(account))
        wait_for(lambda: "EventGap" in [event["eventName"] for event in signed_events(store, account)])
        assert faults(cloud.command("verify-trail", "--account-id", account.id)) == {}

        (key,) = account.client("cloudtrail").list_public_keys()["PublicKeyList"]
        stop(cloud)
        listing = {"PublicKeyList": [{"Fingerprint": key["Fingerprint"], "Value": base64.b64encode(key["Value"]).decode()}]}
        (tmp_path / "keys.json").write_text(json.dumps(listing), encoding="utf-16")
        audit = ["--from", shutil.copytree(store, tmp_path / "copy").as_uri(), "--public-keys", tmp_path / "keys.json", "--account-id", account.id]
        assert faults(cloud.command("verify-trail", *audit)) == {}
        assert list(faults(cloud.command("verify-trail", *audit, "--until", "2100-01-01", check=False)).values()) == ["truncated"]

        shutil.rmtree(store / "AWSLogs" / account.id)
        done = cloud.command("verify-trail", check=False)
        assert done.returncode == 1 and [fault for name, fault in faults(done).items() if account.id in name] == ["missing"]

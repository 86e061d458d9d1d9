"""Measures the console's pages in an account with many KMS keys and many events."""

import argparse
import contextlib
import re
import sys
import time
import uuid
from statistics import median

from browser import Browser
from installation import Cloud
from kms import Load, signed
from records import editor
from tenant import Account, policy
from verdict import exit_code
from visitor import BASE, Visitor, visit

TARGET_MS = 200
ACCESS_PAGE = "who has access, of 1,000 users"
QUIET_PAGE = "a quiet key, 30 days"
QUIET_EVENTS_PAGE = "its events, by alias"
LONG_TARGETS_MS = {ACCESS_PAGE: 1000, QUIET_PAGE: 1000, QUIET_EVENTS_PAGE: 1000}
# One call in this many goes to the quiet key. Each of them then lies in another batch of the busy key's events, which is the slowest case.
QUIET_SHARE = 2500
USERS = 1000
BATCH = 10_000
# Stays below the rate limits of searches.
PAUSE_SECONDS = 0.1


def create_keys(cloud: Cloud, user: Account, count: int) -> list[str]:
    address, file, keys = cloud.front_end.address, cloud.directory / "requests", []
    for first in range(0, count, BATCH):
        numbers = range(first, min(count, first + BATCH))
        inputs = [{"Description": f"Data key of customer {number:06} for the billing service"} for number in numbers]
        file.write_text("\0".join(signed(address, user.credentials, "CreateKey", inputs)))
        keys += Load(address, file, []).send(len(inputs))
        print(f"created {len(keys):,} keys")
    for number, key in enumerate(keys[:100]):
        user.kms.create_alias(AliasName=f"alias/customer-{number}", TargetKeyId=key)
    return keys


def copy_keys(cloud: Cloud, count: int) -> None:
    """Adds copies of one key's records. They share its object in the HSM, and are listed before the other keys."""
    with editor(cloud.directory) as database:
        key, scope, body = database.execute("SELECT id, scope, body FROM kms_keys WHERE body NOT LIKE '%alias/%' LIMIT 1").fetchone()
        old, ids = key[-36:], sorted(str(uuid.uuid4()) for _ in range(count))
        database.executemany("INSERT INTO kms_keys VALUES (?, ?, ?)", ((key.replace(old, it), scope, body.replace(old, it)) for it in ids))
        text = '"ISENABLED {} data key of another customer for the billing service"'
        database.executemany("INSERT INTO kms_search VALUES (?, ?, ?)", ((f"0/{key.replace(old, it)}", scope, text.format(it)) for it in ids))
        database.execute("UPDATE kms_key_counts SET body = json_set(body, '$.keys', (body ->> 'keys') + ?) WHERE id = ?", (count, scope))


def add_users(user: Account, keys: list[str]) -> None:
    """Each has access to every key through its group, and a policy of its own with a condition."""
    iam, arns = user.iam, [f"arn:aws:kms:*:{user.id}:key/{it}" for it in keys[:2]]
    iam.create_group(GroupName="apps")
    iam.put_group_policy(GroupName="apps", PolicyName="use", PolicyDocument=policy({"Action": ["kms:Encrypt", "kms:Generate*"], "Resource": "*"}))
    for number in range(USERS - 1):
        named = {"UserName": f"app-{number}"}
        own = {"Action": "kms:Decrypt", "Resource": arns, "Condition": {"StringEquals": {"kms:EncryptionContext:app": str(number)}}}
        iam.create_user(**named)
        iam.add_user_to_group(**named, GroupName="apps")
        iam.put_user_policy(**named, PolicyName="own", PolicyDocument=policy(own))


def schedule_deletions(cloud: Cloud, user: Account, keys: list[str]) -> None:
    """Schedules the deletion of one key in 20."""
    address, file = cloud.front_end.address, cloud.directory / "requests"
    # wrk sends a few requests more than it counts, and a repeated deletion would fail.
    deletions = [{"KeyId": key} for key in keys[3 : len(keys) // 20 + 200]]
    file.write_text("\0".join(signed(address, user.credentials, "ScheduleKeyDeletion", deletions)))
    Load(address, file, []).send(len(keys) // 20)


def add_calls(cloud: Cloud, user: Account, busy: str, quiet: str, count: int) -> None:
    address, file = cloud.front_end.address, cloud.directory / "requests"
    for first in range(0, count, 10 * BATCH):
        # Signatures expire, so each part gets new ones.
        to_busy, to_quiet = signed(address, user.credentials, "Encrypt", [{"KeyId": key, "Plaintext": "AAAA"} for key in (busy, quiet)])
        requests = [to_busy] * (QUIET_SHARE - 1)
        requests.insert(QUIET_SHARE // 2, to_quiet)
        file.write_text("\0".join(requests))
        Load(address, file, []).send(min(10 * BATCH, count - first))
        print(f"made {min(first + 10 * BATCH, count):,} calls")


def check_quiet_key(visitor: Visitor, key: str, calls: int) -> None:
    """A fast page counts only if it has all of the key's calls."""
    text = visitor.get(f"keys/{key}", period="month").text
    shown = re.search(r"([\d,]+) succeeded", text)
    assert shown and int(shown[1].replace(",", "")) >= calls and "are left out" not in text, text


def pages(visitor: Visitor, keys: list[str], cluster: str) -> dict[str, tuple[str, str]]:
    """Each page's path, and a text that shows it to be the right one."""
    oldest, middle = keys[0], len(keys) // 2
    marker = visitor.get("keys", q=f"customer {middle // 100:04}").next.split("after=")[1]
    return {
        "an empty list, for comparison": ("key-stores", "No custom key stores"),
        "home": ("home", "More keys are due later"),
        "keys": ("keys", "Next page"),
        "keys, a page in the middle": (f"keys?after={marker}", "First page"),
        "search by description": (f"keys?q=billing+customer+{middle:06}", f"customer {middle:06}"),
        "search by key id": (f"keys?q={oldest}", "alias/customer-0"),
        "search without a match": ("keys?q=billing+nothing", "No matching keys"),
        "one key": (f"keys/{oldest}", "alias/customer-0"),
        "its policy": (f"keys/{oldest}/policy", "Enable IAM User Permissions"),
        "a busy key": (f"keys/{keys[1]}", "succeeded"),
        QUIET_PAGE: (f"keys/{keys[2]}?period=month", "succeeded"),
        QUIET_EVENTS_PAGE: ("events?kind=cryptographic&key=alias/customer-2", "Succeeded"),
        ACCESS_PAGE: (f"keys/{keys[1]}/access", "user/app-100"),
        "trying it": (f"keys/{keys[1]}/try", "aws kms encrypt"),
        "users": ("users", "Next page"),
        "aliases": ("aliases", "alias/customer-0"),
        "event history": ("events", "ConsoleLogin"),
        "event search without a match": ("events?q=nothing", "No matching events"),
        "a cluster of three HSMs": (f"clusters/{cluster}", "Availability zones"),
    }


def measure(visitor: Visitor, browser: Browser, path: str, expected: str) -> tuple[float, float]:
    """The milliseconds until the response has arrived, and until the browser's load event."""
    time.sleep(PAUSE_SECONDS)
    start = time.monotonic()
    page = visitor.fetch("GET", path)
    response = (time.monotonic() - start) * 1000
    assert page.status == 200 and expected in page.body, page.parsed().text
    time.sleep(PAUSE_SECONDS)
    browser.driver.get(f"{browser.url}{BASE}/{path}")
    assert expected in browser.driver.page_source, browser.text()
    return response, browser.retry(lambda: browser.driver.execute_script("return performance.getEntriesByType('navigation')[0].duration"))


def main() -> int:
    parser = argparse.ArgumentParser("bench/run console", description=__doc__)
    parser.add_argument("--keys", type=int, default=100_000, help="the number of keys, at least 300")
    parser.add_argument("--created", type=int, help="create only this many through the API, at least 300; SQL copies the rest")
    parser.add_argument("--events", type=int, default=1_000_000, help="the number of Encrypt calls, at least 5,000")
    parser.add_argument("--quick", action="store_true", help="one round with 300 keys and 5,000 calls, which is not judged")
    options = parser.parse_args()
    count, rounds = (300, 1) if options.quick else (max(options.keys, 300), 9)
    events = 2 * QUIET_SHARE if options.quick else max(options.events, 2 * QUIET_SHARE)
    with contextlib.redirect_stdout(sys.stderr), Cloud(kms={"keys": 2 * count, "writes_per_second": 0, "requests_per_second": 0}) as cloud:
        account = cloud.create_account()
        user = account.create_user("bench", {"Action": "*", "Resource": "*"})
        keys, visitor = create_keys(cloud, user, min(count, max(options.created or count, 300))), visit(user)
        copy_keys(cloud, count - len(keys))
        add_users(user, keys)
        schedule_deletions(cloud, user, keys)
        add_calls(cloud, user, keys[1], keys[2], events)
        check_quiet_key(visitor, keys[2], events // QUIET_SHARE)
        cluster = account.create_cluster().bring_up("abc")
        with Browser(cloud.front_end, cloud.directory) as browser:
            browser.sign_in(user)
            samples = {name: [measure(visitor, browser, *page) for _ in range(rounds)] for name, page in pages(visitor, keys, cluster.id).items()}
    print(f"| page, with {count:,} keys and {events:,} events | response, median ms | response, slowest ms | load in Chromium, median ms | within its target |")
    print("| --- | ---: | ---: | ---: | --- |")
    is_met = True
    for name, pairs in samples.items():
        responses, load = [response for response, _ in pairs], median(load for _, load in pairs)
        is_fast = load <= LONG_TARGETS_MS.get(name, TARGET_MS)
        print(f"| {name} | {median(responses):.0f} | {max(responses):.0f} | {load:.0f} | {'yes' if is_fast else 'no'} |")
        is_met &= is_fast
    return exit_code(is_met or options.quick)


if __name__ == "__main__":
    sys.exit(main())

"""Measures what the key check and the read-back of the backup cost."""

import argparse
import contextlib
import sys
import time

from backup_store import directory_store, wait_until_shipped
from disasters import stop
from installation import Cloud
from kms import cpu_micros, create_keys, server_pids
from processes import wait_for
from remedies import status
from verdict import exit_code

SHARE_TARGET = 0.02
READ_BACK_SECONDS = 45 * 60


def next_key_check(cloud: Cloud, completed: int, pause: float) -> float:
    """Returns the servers' CPU seconds from just before the next check is due until it has completed."""
    wait = completed / 1000 + pause - 1 - time.time()
    assert wait > 0, "the next check has begun already"
    time.sleep(wait)
    before = sum(map(cpu_micros, server_pids(cloud)))

    def has_completed() -> bool:
        time.sleep(0.5)
        return bool(status(cloud)["state"]["checks"]["keys"]["completed"] > completed)

    wait_for(has_completed, timeout=600)
    return float(sum(map(cpu_micros, server_pids(cloud))) - before) / 1e6


def main() -> int:
    parser = argparse.ArgumentParser("bench/run checks", description=__doc__)
    parser.add_argument("--quick", action="store_true", help="100 keys instead of 100,000, which is not judged")
    is_quick = parser.parse_args().quick
    keys = 100 if is_quick else 100_000
    quotas = {"keys": keys + 1000, "requests_per_second": 10_000_000, "writes_per_second": 0}
    with contextlib.redirect_stdout(sys.stderr), directory_store() as store, Cloud(backup=store, kms=quotas) as cloud:
        create_keys(cloud.create_account(), keys)
        wait_until_shipped(cloud, timeout=600)
        hsms = server_pids(cloud)[1:]
        stop(cloud)
        started, before = time.time(), sum(map(cpu_micros, hsms))
        cloud.front_end.start()

        def have_completed() -> bool:
            time.sleep(0.5)
            state = status(cloud)["state"]
            times = [state["checks"] and state["checks"]["keys"]["completed"], state["backup"]["read_back"]["completed"]]
            return all(it and it > started * 1000 for it in times)

        wait_for(have_completed, timeout=600)
        elapsed, cpu = time.time() - started, (sum(map(cpu_micros, server_pids(cloud))) - before) / 1e6
        check = status(cloud)["state"]["checks"]["keys"]
        assert check["materials"] >= keys and not check["locations"], check
        pause = check["pause"] / 1000
        again = next_key_check(cloud, check["completed"], pause)
    share = cpu / READ_BACK_SECONDS + again / pause
    print(f"{keys:,} keys: both checks complete {elapsed:.0f} s after the start, with {cpu:.1f} s of CPU")
    print(f"the next key check, {pause:.0f} s later, takes {again:.1f} s of CPU")
    print(f"share of a core: {share:.1%} (target {SHARE_TARGET:.0%})")
    return exit_code(is_quick or share < SHARE_TARGET)


if __name__ == "__main__":
    sys.exit(main())

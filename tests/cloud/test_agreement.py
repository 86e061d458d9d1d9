"""docs/reference/status.md: front ends that are missing, or whose settings, hosts or certificates differ."""

import json
import shutil
import signal
import time
from unittest import mock

import pytest
from daemons import generate_key, has_key
from installation import Cloud, FrontEnd
from pool import Host, Pool
from postgres import Postgres
from previous_release import previous_programs
from processes import BIN, wait_for
from remedies import paste, wait_for_causes, wait_for_lines

pytestmark = pytest.mark.slow


def status(cloud):
    return cloud.command("status", check=False).stdout


def wait_for_status(cloud, text, present=True):
    wait_for(lambda: (text in status(cloud)) == present, lambda: status(cloud))


def stop(front_end):
    front_end.process.terminate()
    assert front_end.process.wait(60) == 0


def obstacles(cloud):
    return [it["reason"] for it in json.loads(cloud.command("status", "--json", check=False).stdout)["state"]["reconciler"]["blocked"]]


def test_a_reconciler_with_an_older_list_of_hosts_gives_up_no_hsm():
    with Pool([Host("a"), Host("b")], front_ends=2, hsms={"grace_seconds": 2}) as cloud:
        (older, newer), host = cloud.front_ends, cloud.hosts[1]
        cluster = cloud.create_account().create_cluster().bring_up("b")
        generate_key(cluster, "kept")
        # A front end lists the others every three seconds.
        wait_for_status(cloud, f"{newer.address}, version")
        assert "differ" not in status(cloud)
        hosts = cloud.settings["pool"]["hosts"]

        def start_with(front_end, listed):
            cloud.settings["pool"]["hosts"] = listed
            front_end.start()

        stop(newer)
        stop(older)
        start_with(older, hosts[:1])
        wait_for(lambda: older.metrics().get("reconciler_running"))
        start_with(newer, hosts)
        wait_for_status(cloud, "The front ends differ in `pool.hosts`.")
        assert older.metrics()["differing_settings"] == 1

        host.kill()
        wait_for(lambda: obstacles(cloud), lambda: status(cloud))
        assert obstacles(cloud) == ["members_silent"], status(cloud)
        host.start()
        cluster.wait("ACTIVE", 1)
        assert has_key(cluster, "kept")

        # No front end lists the host. It is lost only while it is silent, and gets no passphrase.
        stop(newer)
        start_with(newer, hosts[:1])
        wait_for_status(cloud, "differ", present=False)
        host.kill()
        wait_for(lambda: obstacles(cloud) == ["majority_lost"], lambda: status(cloud))
        host.start()
        wait_for(lambda: obstacles(cloud) == ["members_silent"], lambda: status(cloud))
        wait_for_status(cloud, f"{host.address} is not in `pool.hosts`")
        stop(newer)
        start_with(newer, hosts)
        cluster.wait("ACTIVE", 1)
        assert has_key(cluster, "kept")


def test_status_reports_a_missing_name_and_differing_authorities():
    with Cloud(front_ends=2) as cloud:
        first, second = cloud.front_ends
        assert "is not valid for" not in status(cloud)
        # The first front end gets a file of its own, as on another machine.
        generated, copy = cloud.directory / "api.pem", str(cloud.directory / "copy.pem")
        shutil.copy(generated, copy)
        names = {"names": ["localhost", "kms.example"]}
        stop(first)
        cloud.settings["tls"] = names | {"certificate": copy, "key": copy}
        first.start()
        assert "WARNING: The api certificate is not valid for kms.example." in status(cloud)
        assert first.metrics()["certificate_missing_names"] == 1 and "different CAs" not in status(cloud)

        stop(second)
        generated.unlink()
        cloud.settings["tls"] = names
        second.start()
        wait_for_status(cloud, "different CAs")
        wait_for(lambda: second.metrics()["certificate_authorities"] == 2)

        shutil.copy(generated, copy)
        first.process.send_signal(signal.SIGHUP)
        wait_for_status(cloud, "different CAs", present=False)
        assert first.is_healthy() and "is not valid for" not in status(cloud)


@pytest.mark.parametrize("release", ["this", "previous"])
def test_a_front_end_that_hangs_or_is_killed_is_named_until_it_is_back_replaced_or_forgotten(release):
    programs = BIN if release == "this" else previous_programs()
    with Postgres() as postgres, Cloud(database=postgres.url) as cloud:
        own = cloud.front_end

        def start(front_end):
            with mock.patch("installation.BIN", programs):
                front_end.start()
            wait_for_status(cloud, f"{front_end.address}, version")
            return front_end

        def add():
            cloud.front_ends.append(FrontEnd(cloud, len(cloud.front_ends)))
            return start(cloud.front_ends[-1])

        def wait_until_named(front_end):
            wait_for_status(cloud, f"{front_end.address} hangs, was killed, or cannot reach the database.")

        def assert_quiet(seconds=0):
            wait_for_causes(cloud, "no_backup_store")
            time.sleep(seconds)
            assert "hangs" not in status(cloud)

        other = add()
        other.process.send_signal(signal.SIGSTOP)
        wait_until_named(other)
        assert own.metrics()['finding{id="front_end_missing",severity="warning"}'] == 1
        # A front end that is known takes nobody's place.
        stop(own)
        own.start()
        wait_until_named(other)
        other.process.send_signal(signal.SIGCONT)
        assert_quiet()

        other.kill()
        wait_until_named(other)
        successor = add()
        stop(successor)
        # Longer than a lease and a poll.
        assert_quiet(14)

        start(successor).kill()
        wait_until_named(successor)
        assert paste(cloud, *wait_for_lines(cloud, "hangs", "Choice")).returncode == 0
        assert_quiet(4)

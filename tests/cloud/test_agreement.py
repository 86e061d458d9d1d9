"""docs/operate/front-ends.md: front ends whose settings, hosts or certificates differ."""

import json
import shutil
import signal

import pytest
from daemons import generate_key, has_key
from installation import Cloud
from pool import Host, Pool
from processes import wait_for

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

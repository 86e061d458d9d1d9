"""What `status` says of a stolen disk. test_sealed_credentials.py has the sealed hosts."""

import os
import tempfile
from unittest import mock

import pytest
from installation import Cloud
from postgres import Postgres
from previous_release import previous_front_end
from remedies import status, text, wait_for_causes, wait_for_finding, wait_for_text

CLAIM = "\nSurvives a stolen disk: "


class Lasting(Cloud):
    is_disposable = False


def restart(front_end, **settings):
    front_end.kill()
    with mock.patch.dict(front_end.cloud.settings, settings):
        front_end.start()


@pytest.mark.slow
def test_plaintext_credentials_on_any_front_end_are_a_warning_until_its_disk_is_declared_encrypted():
    with Postgres() as postgres, Lasting(front_ends=2, database=postgres.url) as cloud:
        own, other = cloud.front_ends
        wait_for_text(cloud, f"{other.address}.\n")
        wait_for_text(cloud, f"{CLAIM}no, the credentials are in plaintext.")
        assert wait_for_finding(cloud, "credentials are in plaintext")["severity"] == "warning"
        assert "Choice: casemate-cloud installation seal --passphrase" in text(cloud)
        assert own.metrics()['claim{claim="survives_theft"}'] == 0 and cloud.command("status").returncode == 0

        restart(own, disk_encrypted=True)
        summary = wait_for_finding(cloud, "credentials are in plaintext")["summary"]
        assert other.address in summary and own.address not in summary
        restart(other, disk_encrypted=True)
        wait_for_text(cloud, f"{CLAIM}yes.")
        wait_for_causes(cloud, "no_backup_store")

        with previous_front_end(cloud):
            restart(other)
        summary = wait_for_finding(cloud, "credentials are in plaintext")["summary"]
        assert other.address in summary and own.address not in summary
        with previous_front_end(cloud):
            restart(other, disk_encrypted=True)
        wait_for_text(cloud, f"{CLAIM}yes.")


@pytest.mark.slow
def test_credentials_in_memory_leave_the_claim_unknown():
    with tempfile.TemporaryDirectory(dir="/dev/shm") as memory, Lasting(hsms={"credentials": os.path.join(memory, "credentials.json")}) as cloud:
        assert "api.pem" in wait_for_finding(cloud, "Secret files are in plaintext")["cause"]
        (cloud.directory / "api.pem").unlink()
        wait_for_text(cloud, "cannot see where its credentials are stored.")
        assert status(cloud)["claims"]["survives_theft"]["answer"] == "unknown"

"""Mistakes of the first installation that would otherwise last, or go unnoticed."""

import contextlib
import os
import socket

import pytest
from installation import Cloud
from minio import BUCKET, locked_bucket
from processes import BIN, run, wait_for
from remedies import finding, status, text, wait_for_finding, wait_for_text


def test_init_refuses_a_name_that_no_client_would_accept(tmp_path):
    url = "https://kms.example.org:8443"
    (tmp_path / "cloud.toml").write_text(f'listen = "127.0.0.1:1"\ntls.names = ["kms", "{url}"]\nhsms = {{ directory = "state", network = "127.0.128.0/17" }}\n')
    for words in ["init", "--trial"], ["create-credentials", "--output", "state", "--tls-name", url]:
        refusal = run(BIN / "casemate-cloud", "installation", *words, cwd=tmp_path, check=False).stderr
        assert f'no client would accept a certificate for "{url}"' in refusal
        assert [it.name for it in tmp_path.iterdir()] == ["cloud.toml"]


@pytest.mark.parametrize(
    ("setting", "cause"),
    [
        ('database = "postgres://127.0.0.1:1/casemate?sslmod=disable"', "sslmod"),
        ('database = "postgres://127.0.0.1:1/casemate?sslmode=of"', "sslmode"),
        ('database_file = "absent"', "absent"),
    ],
)
def test_init_refuses_a_bad_database_url_before_it_writes_a_key(tmp_path, setting, cause):
    (tmp_path / "cloud.toml").write_text(f'listen = "127.0.0.1:1"\n{setting}\nhsms = {{ directory = "state", network = "127.0.128.0/17" }}\n')

    refusal = run(BIN / "casemate-cloud", "installation", "init", "--trial", cwd=tmp_path, check=False).stderr

    assert "nothing was created" in refusal and cause in refusal, refusal
    assert [it.name for it in tmp_path.iterdir()] == ["cloud.toml"]


@pytest.mark.slow
@pytest.mark.skipif(os.geteuid() != 0, reason="only root can mount a file system")
def test_a_store_on_another_file_system_of_the_hsms_disk_is_not_safe(tmp_path):
    image, store = tmp_path / "image", tmp_path / "store"
    store.mkdir()
    run("mkfs.ext4", image, "64M")
    run("mount", "-o", "loop", image, store)
    with contextlib.ExitStack() as stack:
        stack.callback(run, "umount", store)
        cloud = stack.enter_context(Cloud(backup={"url": store.as_uri()}))
        assert store.stat().st_dev != cloud.directory.stat().st_dev
        wait_for_text(cloud, "Keys safe: no, the backup shares the HSMs' disk. ")


@pytest.mark.slow
def test_object_lock_without_a_default_retention_is_reported():
    with locked_bucket() as (table, _, administrator, _):
        configured = administrator.get_object_lock_configuration(Bucket=BUCKET)["ObjectLockConfiguration"]
        administrator.put_object_lock_configuration(Bucket=BUCKET, ObjectLockConfiguration={"ObjectLockEnabled": "Enabled"})
        with Cloud(backup=table) as cloud:
            assert wait_for_finding(cloud, "without a default retention")["id"] == "store_unlocked"
            assert status(cloud)["state"]["unlocked_stores"] == ["backup"]

            administrator.put_object_lock_configuration(Bucket=BUCKET, ObjectLockConfiguration=configured)
            wait_for(lambda: not finding(cloud, "without a default retention"), lambda: text(cloud))


@pytest.mark.slow
def test_a_changed_network_is_reported_until_it_is_put_back():
    with Cloud() as cloud:
        former = cloud.settings["hsms"]["network"]
        for network, is_reported in (f"127.{cloud.network}.64.0/24", True), (former, False):
            cloud.front_end.kill()
            cloud.settings["hsms"]["network"] = network
            cloud.front_end.start()
            wait_for_text(cloud, "1 of 1 HSMs healthy")
            assert bool(finding(cloud, "outside `hsms.network`")) == is_reported


@pytest.mark.slow
def test_an_address_that_another_program_has_leads_to_the_network_setting():
    with Cloud() as cloud:
        (voter,) = wait_for(lambda: status(cloud)["state"]["service_clusters"]["service-1"]["members"]["voters"])
        cloud.stop()
        with socket.create_server((voter["address"], 2223)):
            cloud.front_end.start(wait=False)
            wait_for_text(cloud, "Another program has an address in `hsms.network`")

"""The alert rules and the dashboard: on invented series, and in real faults under a real Prometheus."""

import contextlib
import json
import re
import shutil

import pytest
from botocore.exceptions import ClientError
from daemons import frozen, instances
from installation import Cloud
from postgres import Postgres
from processes import ROOT, run, wait_for
from prometheus import DASHBOARD, RULES, Prometheus

DAY = 86400
# Each alert's series, with a value that is still fine and one that is not.
CASES = {
    "Down": ('up{job="casemate-cloud"}', 1, 0),
    "Unavailable": ("healthy", 1, 0),
    "Errors": ('requests_total{code="KeyUnavailableException"}', "0+5", "0+6"),
    "XksProxyFails": ("xks_proxies_failing", 0, 1),
    "SettingsDiffer": ("differing_settings", 0, 1),
    "AuthoritiesDiffer": ("certificate_authorities", 1, 2),
    "CertificateLacksName": ("certificate_missing_names", 0, 1),
    "NoMajority": ("service_cluster_majority", 1, 0),
    "HsmDown": ("service_cluster_hsms_healthy", 3, 2),
    "DatabaseDown": ("database_up", 1, 0),
    "CacheOverflows": ("cache_overflows", 0, 1),
    "DatabaseLostWrites": ("database_lost_writes", 0, 1),
    "ClusterLostWrites": ("abandoned_chains", 0, 1),
    "KeyMaterialMissing": ('missing_key_materials{owner="provider"}', 0, 1),
    "KeysDiffer": ("unknown_key_materials", 0, 1),
    "CheckOverdue": ("check_overdue", 0, 1),
    "BackupDamaged": ("backup_read_back_failed", 0, 1),
    "RecordsRefused": ("database_refused_records", 0, 1),
    "DatabaseUnverified": ("database_warnings", 0, 1),
    "NoReconciler": ("reconciler_running", 1, 0),
    "MaintenanceStuck": ("reconciler_pass_age_seconds", 900, 901),
    "MaintenanceFails": ("reconciler_failing_jobs", 0, 1),
    "MaintenanceBlocked": ("reconciler_blocked_clusters", 0, 1),
    "ZoneExposed": ("zone_exposed_clusters", 0, 1),
    "ClockAlarm": ("clock_alarm", 0, 1),
    "DeletionsSuspended": ("deletions_suspended", 0, 1),
    "UnknownHsms": ("unknown_daemons", 0, 1),
    "HostUnusable": ('pool_hosts{state="unusable"}', 0, 1),
    "NetworkFault": ('pool_network_faults{part="relay"}', 0, 1),
    "NoSpareHost": ('pool_free_hosts{zone="a"}', 1, 0),
    "NoBackupStore": ("backup_configured", 1, 0),
    "BackupBehind": ('backup_lag_seconds{stream="metadata"}', 300, 301),
    "CustomerBackupBehind": ('backup_lag_seconds{stream="customers"}', 3600, 3601),
    "ClusterWithoutBackup": ("clusters_without_backup", 0, 1),
    "ClusterRestored": ("unreviewed_recoveries", 0, 1),
    "SecondWriter": ("backup_second_writer", 0, 1),
    "DiskLow": ("disk_free_bytes", 10, 9),
    "EventLogFails": ("event_log_up", 1, 0),
    "EventsDropped": ("events_dropped_total", 7, "7+1"),
    "EventsNotShipped": ("event_log_unshipped_seconds", 3600, 3601),
    "TrailBehind": ("trail_up", 1, 0),
    "CertificateExpires": ('certificate_expiry_timestamp_seconds{certificate="api"}', 15 * DAY, 13 * DAY),
    "HsmCertificateExpires": ('certificate_expiry_timestamp_seconds{certificate="service-1"}', 4 * DAY, 2 * DAY),
    "RotationUnfinished": ("credentials_rotating", 0, 1),
}
CONSTANTS = {'requests_total{code="OK"}': "0+100", "service_cluster_hsms_wanted": 3, "disk_size_bytes": 100}


def promtool_case(alert):
    values = CONSTANTS | {series: bad if name == alert else fine for name, (series, fine, bad) in CASES.items()}
    series = [{"series": name if name.startswith("up") else f"casemate_cloud_{name}", "values": f"{value}x70"} for name, value in values.items()]
    expected = [{"labels": f'{{alertname="CasemateCloud{alert}"}}', "value": 1}] if alert else []
    firing = {"expr": 'count by (alertname) (ALERTS{alertstate="firing"})', "eval_time": "65m", "exp_samples": expected}
    return {"name": alert or "calm", "interval": "1m", "input_series": series, "promql_expr_test": [firing]}


@pytest.mark.slow
def test_each_alert_fires_on_its_fault_alone(tmp_path):
    assert re.findall(r"alert: CasemateCloud(\w+)", RULES.read_text()) == list(CASES)
    tests = {"rule_files": [str(RULES)], "tests": [promtool_case(alert) for alert in [None, *CASES]]}
    (tmp_path / "tests.yml").write_text(json.dumps(tests))
    run("promtool", "test", "rules", tmp_path / "tests.yml")


def test_the_manual_names_every_alert():
    page = (ROOT / "docs/operate/monitoring.md").read_text()
    assert [name for name in CASES if f"`{name}`" not in page] == []


@pytest.mark.slow
def test_the_alerts_fire_in_real_faults_and_end_with_them(tmp_path):
    store, trail = tmp_path / "store", tmp_path / "trail"
    store.mkdir()
    trail.mkdir()
    settings = {"backup": {"url": store.as_uri()}, "trail": {"url": trail.as_uri()}, "event_log": {"segment_seconds": 1}}
    hsms = {"service_hsms": 3, "grace_seconds": 3600}
    with (
        Postgres() as postgres,
        Cloud(database=postgres.url, hsms=hsms, **settings) as cloud,
        Prometheus(cloud) as prometheus,
    ):
        account = cloud.create_account()
        account.create_cluster()
        key = account.kms.create_key()["KeyMetadata"]["KeyId"]
        with pytest.raises(ClientError):
            account.kms.describe_key(KeyId="alias/none")

        def calm():
            prometheus.wait_for_calm(besides=["DiskLow"])

        calm()
        exported = {series["__name__"] for series in prometheus.query('{job="casemate-cloud"}')}
        # test_pool.py and test_relays.py read those that only the pool driver exports.
        missing = set(re.findall(r"casemate_cloud_\w+", RULES.read_text())) - exported
        assert missing == {"casemate_cloud_pool_hosts", "casemate_cloud_pool_free_hosts", "casemate_cloud_pool_network_faults"}
        for panel in json.loads(DASHBOARD.read_text())["panels"]:
            for target in panel["targets"]:
                wait_for(lambda target=target: prometheus.query(target["expr"]), lambda target=target: target)

        daemons = instances(cloud, "service-1")
        with frozen(daemons[:1]):
            prometheus.wait_for_alerts("HsmDown")
            assert "Unavailable" not in prometheus.firing()
        with frozen(daemons):
            prometheus.wait_for_alerts("Unavailable", "NoMajority", "MaintenanceFails", "BackupBehind")
        calm()

        postgres.kill()
        prometheus.wait_for_alerts("DatabaseDown", "Unavailable")

        def failing_calls():
            with contextlib.suppress(ClientError):
                account.kms.encrypt(KeyId=key, Plaintext=b"x")
            return "Errors" in prometheus.firing()

        wait_for(failing_calls, prometheus.firing)
        postgres.start()
        calm()

        away = store.rename(tmp_path / "away")
        store.write_text("not a directory")
        account.kms.create_key()
        prometheus.wait_for_alerts("BackupBehind", "EventsNotShipped")
        store.unlink()
        away.rename(store)
        calm()

        events = cloud.directory / "events"
        shutil.rmtree(events)
        events.write_text("not a directory")
        wait_for(lambda: account.kms.encrypt(KeyId=key, Plaintext=b"x") and "EventLogFails" in prometheus.firing())
        events.unlink()
        calm()

        cloud.front_end.kill()
        prometheus.wait_for_alerts("Down")
        del cloud.settings["backup"]
        cloud.front_end.start()
        prometheus.wait_for_alerts("NoBackupStore")

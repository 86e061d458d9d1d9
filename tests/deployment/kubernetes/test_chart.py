"""What the chart renders or refuses."""

import tomllib

import pytest
import yaml
from conftest import CHART
from processes import run


def render(settings, **options):
    return run("helm", "template", "casemate", CHART, f"--set=hsms.network=10.96.0.128/25,{settings}", **options)


def test_an_upgrade_that_reuses_the_values_of_the_first_chart_changes_no_behavior():
    newer = ["assignedIds", "backup", "oidcIssuers", "oidcSecret", "xksEndpoints", "xksSecret", "databaseCaSecret", "serviceAccount", "trail", "recovery.from", "hsms.securityGroups", "frontEnd.logFormat", "frontEnd.podAnnotations"]
    newer += ["service.externalTrafficPolicy", "service.proxyProtocolFrom", "proxy"]
    rendered = render(",".join(f"{key}=null" for key in newer)).stdout
    assert rendered == render("frontEnd.replicas=2").stdout
    assert "runAsUser: 65532" in rendered and "security_groups" not in rendered and "[backup]" not in rendered


def test_a_balancer_can_preserve_the_addresses_of_clients():
    service = "service.type=LoadBalancer,service.externalTrafficPolicy=Local,service.proxyProtocolFrom={192.0.2.0/28}"
    documents = {it["kind"]: it for it in yaml.safe_load_all(render(service).stdout)}
    assert documents["Service"]["spec"]["externalTrafficPolicy"] == "Local"
    assert tomllib.loads(documents["ConfigMap"]["data"]["cloud.toml"])["proxy_protocol_from"] == ["192.0.2.0/28"]


def test_the_front_ends_and_the_recovery_job_get_the_proxy():
    def variables(kind, settings):
        (pod,) = (it["spec"]["template"]["spec"] for it in yaml.safe_load_all(render(settings).stdout) if it["kind"] == kind)
        return {it["name"]: it.get("value") or it["valueFrom"] for it in pod["containers"][0]["env"] if "PROXY" in it["name"]}

    assert variables("StatefulSet", "proxy.noProxy={a.test}") == {}
    direct = variables("StatefulSet", "proxy.url=http://proxy.test:3128,proxy.noProxy={a.test,192.0.2.0/24}")
    assert direct == {"HTTPS_PROXY": "http://proxy.test:3128", "NO_PROXY": ".svc,.cluster.local,a.test,192.0.2.0/24"}
    secret = variables("Job", "proxy.urlSecret=egress,proxy.noProxy=null,recovery.backup=a.backup")
    assert secret == {"HTTPS_PROXY": {"secretKeyRef": {"name": "egress", "key": "url"}}, "NO_PROXY": ".svc,.cluster.local"}
    assert "exclude each other" in render("proxy.url=a,proxy.urlSecret=b", check=False).stderr


def test_the_recovery_job_takes_shares_and_their_passphrases():
    def options(settings):
        (job,) = (it for it in yaml.safe_load_all(render(f"recovery.from=s3://a,{settings}").stdout) if it["kind"] == "Job")
        return [it.replace("/run/secrets/recovery/", "") for it in job["spec"]["template"]["spec"]["containers"][0]["command"][4:]]

    assert options("recovery.claim=") == options("recovery.keyFiles=null,recovery.passphraseFiles=null") == ["--recovery-key=recovery.key"]
    shares = options("recovery.keyFiles={a-3.key,a-1.key},recovery.passphraseFiles={third,first}")
    assert shares == ["--recovery-key=a-3.key", "--recovery-key=a-1.key", "--passphrase-file=third", "--passphrase-file=first"]


def test_the_disks_can_be_declared_encrypted():
    documents = yaml.safe_load_all(render("extraConfig=disk_encrypted = true").stdout)
    (config,) = (tomllib.loads(it["data"]["cloud.toml"]) for it in documents if it["kind"] == "ConfigMap")
    assert config["disk_encrypted"] is True


def test_issuers_become_tables_of_the_configuration():
    documents = yaml.safe_load_all(render("oidcIssuers[0].url=https://a.test,oidcIssuers[0].console.name=A,oidcIssuers[1].url=https://b.test").stdout)
    (config,) = (tomllib.loads(it["data"]["cloud.toml"]) for it in documents if it["kind"] == "ConfigMap")
    assert config["oidc_issuers"] == [{"url": "https://a.test", "console": {"name": "A"}}, {"url": "https://b.test"}]


def test_xks_endpoints_become_tables_and_their_secret_is_mounted(tmp_path):
    endpoint = {"url": "https://a.test", "addresses": ["192.0.2.1:443"], "ca_file": "/run/secrets/xks/ca.crt", "accounts": ["011122223333"], "timeout_ms": 250}
    (tmp_path / "values.yaml").write_text(yaml.safe_dump({"xksEndpoints": [endpoint, endpoint], "xksSecret": "proxies"}))
    rendered = run("helm", "template", "casemate", CHART, "--set=hsms.network=10.96.0.128/25", "--values", tmp_path / "values.yaml").stdout
    (config,) = (tomllib.loads(it["data"]["cloud.toml"]) for it in yaml.safe_load_all(rendered) if it["kind"] == "ConfigMap")
    assert config["xks_endpoints"] == [endpoint, endpoint] and type(config["xks_endpoints"][0]["timeout_ms"]) is int
    assert 'secretName: "proxies"' in rendered and "mountPath: /run/secrets/xks" in rendered


def test_the_trail_is_reached_as_the_backup_store_is() -> None:
    backup = "backup.url=s3://a/site,backup.endpoint=https://s3.test,backup.credentialsSecret=keys,backup.caSecret=ca,backup.retentionDays=9"
    documents = yaml.safe_load_all(render(f"{backup},trail.url=s3://b/site").stdout)
    (config,) = (tomllib.loads(it["data"]["cloud.toml"]) for it in documents if it["kind"] == "ConfigMap")
    assert config["backup"].pop("retention_days") == 9 and len(config["backup"]) == 4
    assert config["trail"] == config["backup"] | {"url": "s3://b/site"}


@pytest.mark.parametrize(
    ("settings", "message"),
    [
        ("service.externalTrafficPolicy=Local", "NodePort or LoadBalancer"),
        ("assignedIds=yes", "auto, true or false"),
        ("backup.url=s3://bucket/prefix", "backup.credentialsSecret or backup.instanceCredentials"),
        ("trail.url=s3://bucket/prefix", "backup.credentialsSecret or backup.instanceCredentials"),
        ("recovery.from=s3://bucket/prefix,recovery.backup=file", "exclude each other"),
    ],
)
def test_contradictory_values_are_refused(settings, message):
    assert message in render(settings, check=False).stderr

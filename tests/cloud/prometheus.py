"""A real Prometheus with the shipped alert rules, whose delays are shortened."""

import contextlib
import json
import re
import subprocess
import urllib.parse
import urllib.request

from processes import ROOT, wait_for

RULES = ROOT / "packaging/prometheus/casemate-cloud.rules.yml"
DASHBOARD = ROOT / "packaging/grafana/casemate-cloud.json"


class Prometheus:
    def __init__(self, cloud):
        self.cloud, self.address = cloud, f"127.{cloud.network}.1.1:9090"

    def __enter__(self):
        directory = self.cloud.directory / "prometheus"
        directory.mkdir()
        rules = re.sub(r"for: \w+", "for: 1s", RULES.read_text())
        (directory / "rules.yml").write_text(rules.replace("[5m]", "[10s]"))
        job = {
            "job_name": "casemate-cloud",
            "scheme": "https",
            "tls_config": {"ca_file": str(self.cloud.ca)},
            "static_configs": [{"targets": [front_end.address for front_end in self.cloud.front_ends]}],
        }
        every_second = {"scrape_interval": "1s", "evaluation_interval": "1s"}
        config = {"global": every_second, "rule_files": ["rules.yml"], "scrape_configs": [job]}
        (directory / "prometheus.yml").write_text(json.dumps(config))
        command = ["prometheus", "--config.file=prometheus.yml", "--storage.tsdb.path=data", "--log.level=error"]
        self.process = subprocess.Popen([*command, f"--web.listen-address={self.address}"], cwd=directory)
        return self

    def __exit__(self, *_):
        self.process.kill()
        self.process.wait()

    def query(self, expression):
        """The labels of each series; none while Prometheus starts."""
        url = f"http://{self.address}/api/v1/query?query={urllib.parse.quote(expression)}"
        with contextlib.suppress(OSError), urllib.request.urlopen(url, timeout=30) as response:
            return [series["metric"] for series in json.load(response)["data"]["result"]]
        return []

    def firing(self):
        alerts = self.query('ALERTS{alertstate="firing"}')
        return {alert["alertname"].removeprefix("CasemateCloud") for alert in alerts}

    def wait_for_alerts(self, *names):
        wait_for(lambda: self.firing() >= set(names), lambda: f"{names} are not all in {self.firing()}")

    def wait_for_calm(self, *, besides=()):
        wait_for(lambda: self.query("casemate_cloud_healthy == 1") and self.firing() <= set(besides), self.firing)

"""An installation's service cluster, as `casemate cluster status` shows it."""

import json
from typing import Any

from installation import Cloud
from processes import BIN, run


class ServiceCluster:
    def __init__(self, cloud: Cloud, *addresses: str) -> None:
        self.env = {"CASEMATE_CONFIG": str(cloud.directory / "service-cluster.toml")}
        run(BIN / "casemate", "configure", "--hsm-ca-cert", cloud.directory / "service-root.crt", "-a", *addresses, env=self.env)

    def hsms(self) -> list[dict[str, Any]]:
        return json.loads(run(BIN / "casemate", "cluster", "status", "--json", env=self.env, check=False).stdout)["data"]["hsms"]

"""Starts the pool hosts of a machine, renews those with a former CA or program, or frees those that an older disk has occupied."""

import re
from pathlib import Path
from typing import Any

from ansible.module_utils.casemate_cloud import MERGEABLE, STEADY_SECONDS, await_redundancy, cloud, pool, redundant, serving
from ansible.module_utils.casemate_system import StepError, Unit, is_newer, retry, serve, write


class Host:
    def __init__(self, address: str) -> None:
        # The instance is part of a user name, which cannot have dots.
        self.address, self.instance = address, address.replace(".", "-")
        self.config = Path(f"/etc/casemate/standby-{self.instance}.toml")
        self.unit = Unit(f"casemate-standby@{self.instance}")

    def configure(self) -> None:
        own = f'data_directory = "/var/lib/casemate-standby-{self.instance}"'
        write(self.config, re.sub(r"(?m)^data_directory = .*", own, cloud("pool", "host-config", self.address)).encode(), 0o600)

    def start(self) -> bool:
        is_new = not self.config.exists()
        if is_new:
            self.configure()
        return self.unit.start() or is_new

    def reset(self) -> None:
        """An older disk may trust a CA that no front end has any more."""
        self.configure()
        self.unit.control("restart")

    def check_resumed(self) -> None:
        report = pool()[self.address]
        if report["state"] in ("stopped", "unusable") and not report.get("set_aside"):
            raise StepError(f"{self.address} is {report['state']} after its restart: {report['fault']}")

    def renew(self, report: dict[str, Any]) -> bool:
        """A new program restarts only an empty host, because the reconciler upgrades the others."""
        if "pool host-config" in (report["fault"] or ""):
            self.configure()
        files = [str(self.config)] + ([] if report["daemon"] else ["/usr/bin/casemate-hsmd"])
        if not is_newer(files, self.unit.started_at()):
            return False
        if retry(pool)[self.address]["daemon"]:
            await_redundancy()
        self.unit.control("restart")
        retry(self.check_resumed)
        return True


def superseded(report: dict[str, Any]) -> list[dict[str, Any]]:
    """The hosts of the daemons whose clusters have gone on without them."""
    # After lost writes, such a daemon may have the only copy.
    if any(it["id"] in MERGEABLE for it in report["findings"]):
        return []
    reconciler = report["state"]["reconciler"]
    unknown = [it["command"][-1] for it in reconciler["unknown_remedy"] if it["do"] == "run" and it["command"][1:3] == ["pool", "release"]]
    # The reconciler sets such a daemon aside when it is in the way. So does a recovery, whose daemons stay until the operator has reviewed it.
    is_whole = report["claims"]["safe"]["answer"] == "yes" and all(it["reason"] == "no_capacity" for it in reconciler["blocked"])
    is_reviewed = is_whole and not reconciler["deletions_suspended"]
    return [it for it in pool().values() if (is_reviewed if it["set_aside"] else it["daemon"] in unknown)]


def free(addresses: list[str]) -> list[str]:
    """Releases the daemons that were replaced after the disk's snapshot, until the clusters have repaired themselves."""
    freed = []

    def attempt() -> None:
        for host in superseded(serving()):
            if host["address"] in addresses:
                cloud("pool", "release", host["address"], "--daemon", host["daemon"])
                freed.append(host["address"])
        redundant()

    retry(serving, STEADY_SECONDS)
    retry(attempt, STEADY_SECONDS)
    return freed


def converge(state: str, addresses: list[str]) -> dict[str, Any]:
    if state == "started":
        changed = [it for it in addresses if Host(it).start()]
    elif state == "reset":
        changed = addresses
        for address in addresses:
            Host(address).reset()
    elif state == "freed":
        changed = free(addresses)
    else:
        reports = retry(pool)
        changed = [it for it in addresses if Host(it).renew(reports[it])]
    return {"changed": bool(changed), "addresses": changed}


if __name__ == "__main__":
    states = ["started", "reset", "renewed", "freed"]
    serve(converge, state={"choices": states, "required": True}, addresses={"type": "list", "elements": "str", "required": True})

"""Starts the pool hosts of a machine, renews those with a former CA or program, or frees those that an older disk has occupied.

For a host whose machine has no front end, `offered` or `examined` runs on a front end, `supplied` on that machine, and `resumed` on the front end.
`listed` returns the hosts that do not run with `pool_key`, apart from `addresses`.
"""

import re
from pathlib import Path
from typing import Any

from ansible.module_utils.casemate_cloud import MERGEABLE, STEADY_SECONDS, await_redundancy, cloud, pool, redundant, serving
from ansible.module_utils.casemate_pool import is_plain_host, resumption_fault, stale_hosts
from ansible.module_utils.casemate_secrets import write_secret
from ansible.module_utils.casemate_system import StepError, Unit, is_newer, retry, serve


class Host:
    def __init__(self, address: str) -> None:
        # The instance is part of a user name, which cannot have dots.
        self.address, self.instance = address, address.replace(".", "-")
        self.config = Path(f"/etc/casemate/standby-{self.instance}.toml")
        self.unit = Unit(f"casemate-standby@{self.instance}")

    def issue(self) -> str:
        return cloud("pool", "host-config", self.address)

    def configure(self, issued: str = "") -> None:
        directory = f"/var/lib/casemate-standby-{self.instance}"
        config = re.sub(r"(?m)^data_directory = .*", f'data_directory = "{directory}"', issued or self.issue())
        if not is_plain_host(config, self.address, directory):
            raise StepError(f"`pool host-config {self.address}` has printed unknown settings. Use the playbook of the installed release.")
        write_secret(self.config, config.encode())

    def start(self) -> bool:
        is_new = not self.config.exists()
        if is_new:
            self.configure()
        return self.unit.start() or is_new

    def reset(self) -> None:
        """An older disk may trust a CA that no front end has any more."""
        self.configure()
        self.unit.control("restart")

    def check_resumed(self, pool_key: str = "") -> None:
        if fault := resumption_fault(pool()[self.address], pool_key):
            raise StepError(fault)

    def is_outdated(self, has_daemon: bool) -> bool:
        """A new program restarts only an empty host, because the reconciler upgrades the others."""
        return is_newer([str(self.config)] + ([] if has_daemon else ["/usr/bin/casemate-hsmd"]), self.unit.started_at())

    def offer(self, is_configured: bool, report: dict[str, Any]) -> dict[str, Any]:
        return {"config": "" if is_configured and not report.get("needs_config") else self.issue(), "has_daemon": bool(report.get("daemon"))}

    def supply(self, config: str, has_daemon: bool, restarts: bool) -> dict[str, Any]:
        if config:
            self.configure(config)
        if self.unit.start():
            return {"changed": True, "is_outdated": False}
        if config and restarts:
            self.unit.control("restart")
        return {"changed": bool(config), "is_outdated": not restarts and self.is_outdated(has_daemon)}

    def renew(self, report: dict[str, Any]) -> bool:
        if report.get("needs_config"):
            self.configure()
        if not self.is_outdated(bool(report["daemon"])):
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


def converge(state: str, addresses: list[str], is_configured: bool, config: str, has_daemon: bool, restarts: bool, pool_key: str) -> dict[str, Any]:
    if state == "listed":
        return {"stale": stale_hosts(list(retry(pool).values()), pool_key, addresses)}
    if state in ("offered", "examined"):
        return Host(addresses[0]).offer(is_configured, retry(pool)[addresses[0]] if state == "examined" else {})
    if state == "supplied":
        return Host(addresses[0]).supply(config, has_daemon, restarts)
    if state == "resumed":
        retry(lambda: Host(addresses[0]).check_resumed(pool_key))
        changed = []
    elif state == "started":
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
    flag = {"type": "bool", "default": False}
    serve(
        converge,
        state={"choices": ["started", "reset", "renewed", "freed", "offered", "examined", "supplied", "resumed", "listed"], "required": True},
        addresses={"type": "list", "elements": "str", "required": True},
        is_configured=flag,
        config={"no_log": True, "default": ""},
        has_daemon=flag,
        restarts=flag,
        pool_key={"default": ""},
    )

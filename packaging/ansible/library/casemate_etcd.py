"""Makes etcd's membership match the inventory, has it load a new CA, or checks its health."""

import json
import shutil
from pathlib import Path
from typing import Any

from ansible.module_utils.casemate_system import StepError, Unit, is_newer, retry, run, serve, write

AUTHORITY = "/etc/casemate/election-ca.crt"
DATA = Path("/var/lib/etcd/casemate")
ELECTION_SECONDS, HEALTH_SECONDS = 20, 60


def peer_url(address: str) -> str:
    return f"https://{address}:2380"


def etcdctl(addresses: list[str], *arguments: str) -> str:
    # Release 0.6 has only one CA.
    authority = AUTHORITY if Path(AUTHORITY).exists() else "/etc/casemate/ca.crt"
    tls = f"--cacert={authority}", "--cert=/etc/casemate/etcd.pem", "--key=/etc/casemate/etcd.pem"
    return run("etcdctl", *tls, "--endpoints=" + ",".join(f"https://{it}:2379" for it in addresses), *arguments)


def listed(addresses: list[str]) -> dict[str, dict[str, Any]]:
    """The members by peer URL."""
    return {it["peerURLs"][0]: it for it in json.loads(etcdctl(addresses, "member", "list", "--write-out=json"))["members"]}


def start(addresses: list[str], cluster_state: str) -> None:
    """etcd reads these settings only while it has no data."""
    cluster = ",".join(f"{it}={peer_url(it)}" for it in addresses)
    write(Path("/etc/casemate/etcd-initial.env"), f"ETCD_INITIAL_CLUSTER={cluster}\nETCD_INITIAL_CLUSTER_STATE={cluster_state}\n".encode(), 0o644)
    # Debian may have started it with its own defaults.
    Unit("etcd").control("enable")
    Unit("etcd").control("restart", "--no-block")


def prune(kept: list[str]) -> bool:
    others = [member for url, member in listed(kept).items() if url not in map(peer_url, kept)]
    for member in others:
        etcdctl(kept, "member", "remove", f"{member['ID']:x}")
    return bool(others)


def join(address: str, members: list[str]) -> None:
    others = [it for it in members if it != address]
    present = listed(others)
    if peer_url(address) not in present:
        etcdctl(others, "member", "add", address, f"--peer-urls={peer_url(address)}")
    start([address] + [it for it in others if peer_url(it) in present], "existing")


def has_majority(members: list[str]) -> bool:
    try:
        retry(lambda: etcdctl(members, "get", "/service/casemate/leader"), seconds=ELECTION_SECONDS)
    except StepError:
        return False
    return True


def trust() -> bool:
    """etcd reads its CA only at its start. All members restart at once, while Patroni's failsafe mode keeps the primary."""
    etcd, patroni = Unit("etcd"), Unit("patroni")
    if not DATA.exists() or not etcd.is_running() or not is_newer([AUTHORITY], etcd.started_at()):
        return False
    if patroni.state["ActiveState"] == "active":
        patroni.reload_for([AUTHORITY])
    etcd.control("restart", "--no-block")
    return True


def discard() -> None:
    """etcd holds only Patroni's leases and settings, which a primary writes again."""
    for name in ("patroni", "etcd"):
        Unit(name).control("stop")
    if DATA.exists():
        shutil.rmtree(DATA)


def converge(state: str, address: str, members: list[str]) -> dict[str, Any]:
    changed = state in ("founded", "joined", "discarded")
    if state == "founded":
        start(members, "new")
    elif state == "started":
        # etcd is ready only once a majority runs.
        changed = Unit("etcd").start("--no-block")
    elif state == "pruned":
        if not members or not has_majority(members):
            raise StepError("etcd has no majority; see `journalctl -u etcd`. If most machines have lost their data, run recover.yml")
        changed = retry(lambda: prune(members))
    elif state == "joined":
        retry(lambda: join(address, members))
        retry(lambda: etcdctl([address], "endpoint", "health"))
    elif state == "trusting":
        changed = trust()
    elif state == "lost":
        changed = Unit("etcd").start("--no-block")
        if has_majority(members):
            raise StepError("etcd has a majority, so this is no case for recover.yml: install.yml replaces a lost machine")
    elif state == "discarded":
        discard()
    else:
        try:
            retry(lambda: etcdctl(members, "endpoint", "health"), seconds=HEALTH_SECONDS)
        except StepError as error:
            raise StepError(f"a member of etcd is unhealthy, and `casemate-cloud status` names the repair: {error}") from None
    return {"changed": changed}


if __name__ == "__main__":
    serve(
        converge,
        state={"choices": ["founded", "started", "pruned", "joined", "trusting", "lost", "discarded", "healthy"], "required": True},
        address={},
        members={"type": "list", "elements": "str", "required": True},
    )

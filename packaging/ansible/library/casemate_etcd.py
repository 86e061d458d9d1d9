"""Makes etcd's membership match the inventory, or waits until all members are healthy."""

import json
from pathlib import Path
from typing import Any

from ansible.module_utils.casemate_system import Unit, retry, run, serve, write

TLS = ("--cacert=/etc/casemate/ca.crt", "--cert=/etc/casemate/etcd.pem", "--key=/etc/casemate/etcd.pem")


def peer_url(address: str) -> str:
    return f"https://{address}:2380"


def etcdctl(addresses: list[str], *arguments: str) -> str:
    return run("etcdctl", *TLS, "--endpoints=" + ",".join(f"https://{it}:2379" for it in addresses), *arguments)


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


def converge(state: str, address: str, members: list[str]) -> dict[str, Any]:
    if state == "pruned":
        return {"changed": retry(lambda: prune(members))}
    if state == "founded":
        start(members, "new")
    elif state == "joined":
        retry(lambda: join(address, members))
        retry(lambda: etcdctl([address], "endpoint", "health"))
    else:
        retry(lambda: etcdctl(members, "endpoint", "health"))
    return {"changed": state != "healthy"}


if __name__ == "__main__":
    serve(
        converge,
        state={"choices": ["founded", "pruned", "joined", "healthy"], "required": True},
        address={},
        members={"type": "list", "elements": "str", "required": True},
    )

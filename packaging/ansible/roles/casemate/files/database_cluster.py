"""Calls Patroni and etcd on the machines."""

import base64
import http.client
import json
import socket
import ssl
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

from database_rules import Records, Server, Survey
from link_rules import Reply

PATRONI, ETCD, POSTGRESQL = 8008, 2379, 5432
PREFIX = "/service/casemate/"
DISKS, VIEWS = "disks/", "views/"
TIMEOUT_SECONDS = 3
ANSWER_BYTES_MAX = 1 << 22
FAILURES = (OSError, http.client.HTTPException, ValueError)
# Python names it only from 3.14 on.
IP_RECVERR = 11


class RefusedError(Exception):
    """Its message is shown to the operator."""


def member(address: str) -> str:
    return "server_" + address.replace(".", "_")


def encoded(text: str) -> str:
    return base64.b64encode(text.encode()).decode()


def knock(address: str, port: int) -> Reply:
    """Only connects. A firewall's rejection by ICMP gives the same error as a closed port, but says nothing of the machine."""
    with socket.socket() as probe:
        probe.setsockopt(socket.IPPROTO_IP, IP_RECVERR, 1)
        probe.settimeout(TIMEOUT_SECONDS)
        try:
            probe.connect((address, port))
        except ConnectionRefusedError:
            return Reply.NOTHING if has_icmp_error(probe) else Reply.REFUSAL
        except OSError:
            return Reply.NOTHING
    return Reply.ANSWER


def has_icmp_error(probe: socket.socket) -> bool:
    probe.setblocking(False)
    try:
        probe.recvmsg(1, 0, socket.MSG_ERRQUEUE)
    except BlockingIOError:
        return False
    return True


class Cluster:
    """The inventory and the certificates, as they were when this object was created."""

    def __init__(self) -> None:
        self.settings = json.loads(Path("/etc/casemate/machines.json").read_text())
        self.own = member(self.settings["address"])
        self.addresses = {member(it): it for it in self.settings["machines"]}
        self.names = {member(address): name for address, name in self.settings["machines"].items()}
        self.tls = ssl.create_default_context(cafile="/etc/casemate/election-ca.crt")
        self.tls.load_cert_chain("/etc/casemate/election.pem")

    def call(self, name: str, port: int, request: str, body: object = None, timeout: int = TIMEOUT_SECONDS) -> tuple[int, str]:
        method, path = request.split()
        connection = http.client.HTTPSConnection(self.addresses[name], port, timeout=timeout, context=self.tls)
        try:
            connection.request(method, path, None if body is None else json.dumps(body))
            answer = connection.getresponse()
            return answer.status, answer.read(ANSWER_BYTES_MAX).decode()
        finally:
            connection.close()

    def ask(self, name: str, port: int, request: str, body: object = None) -> dict[str, Any]:
        """The result is empty if there is no answer."""
        try:
            return json.loads(self.call(name, port, request, body)[1])
        except FAILURES:
            return {}

    def probe(self, name: str, port: int, request: str) -> tuple[dict[str, Any], Reply]:
        """Like `ask`, and also says what has come back."""
        try:
            return json.loads(self.call(name, port, request)[1]), Reply.ANSWER
        except ConnectionRefusedError:
            return {}, min(knock(self.addresses[name], port), Reply.REFUSAL)
        except (ConnectionError, ssl.SSLError, http.client.HTTPException, ValueError):
            return {}, Reply.REFUSAL
        except OSError:
            return {}, Reply.NOTHING

    def command(self, request: str, body: object = None) -> str:
        """Commands this machine's Patroni."""
        status, text = self.call(self.own, PATRONI, request, body, timeout=30)
        if status >= 300:
            raise RefusedError(f"Patroni answers {request} with {status}: {text}")
        return text

    def records(self, name: str) -> Records | None:
        """The read is linearizable, so a member with an older disk gives no outdated answer."""
        answer = self.ask(name, ETCD, "POST /v3/kv/range", {"key": encoded(PREFIX), "range_end": encoded(PREFIX + "~")})
        if "header" not in answer:
            return None
        pairs = [[base64.b64decode(it.get(part, "")).decode() for part in ("key", "value")] for it in answer.get("kvs", [])]
        values = {key.removeprefix(PREFIX): value for key, value in pairs}
        sync, status, config = (json.loads(values.get(key) or "{}") for key in ("sync", "status", "config"))
        return Records(
            leader=values.get("leader"),
            last_primary=sync.get("leader"),
            synchronous=frozenset((sync.get("sync_standby") or "").split(",")),
            last_offset=status.get("optime"),
            is_paused=bool(config.get("pause")),
            disk_faults={key.removeprefix(DISKS): value for key, value in values.items() if key.startswith(DISKS)},
            views={key.removeprefix(VIEWS): value for key, value in values.items() if key.startswith(VIEWS)},
        )

    def change(self, request: str, body: object) -> bool:
        """Asks this machine's member of etcd last, because it has the same disk."""
        return any("header" in self.ask(it, ETCD, request, body) for it in sorted(self.addresses, key=self.own.__eq__))

    def record_disk(self, fault: str | None) -> bool:
        key = {"key": encoded(PREFIX + DISKS + self.own)}
        return self.change("POST /v3/kv/put", {**key, "value": encoded(fault)}) if fault else self.change("POST /v3/kv/deleterange", key)

    def record_view(self, view: str, etcd: dict[str, str]) -> None:
        """Asks one healthy member, because a wait for a silent one would delay the next survey."""
        if name := next((name for name, it in etcd.items() if it == "healthy"), None):
            self.ask(name, ETCD, "POST /v3/kv/put", {"key": encoded(PREFIX + VIEWS + self.own), "value": encoded(view)})

    def give_up_lead(self) -> None:
        """If this fails, the lease expires a little later."""
        key = {"key": encoded(PREFIX + "leader")}
        is_own = {**key, "target": "VALUE", "result": "EQUAL", "value": encoded(self.own)}
        self.change("POST /v3/kv/txn", {"compare": [is_own], "success": [{"request_delete_range": key}]})

    def survey(self) -> Survey:
        with ThreadPoolExecutor(3 * len(self.addresses)) as threads:
            patroni = {it: threads.submit(self.probe, it, PATRONI, "GET /patroni") for it in self.addresses}
            health = {it: threads.submit(self.probe, it, ETCD, "GET /health") for it in self.addresses}
            postgresql = {it: threads.submit(knock, address, POSTGRESQL) for it, address in self.addresses.items()}

        servers = {name: Server.parse(it.result()[0]) for name, it in patroni.items()}
        etcd = {name: {"true": "healthy", None: "silent"}.get(it.result()[0].get("health"), "unhealthy") for name, it in health.items()}
        view = {it: {"patroni": patroni[it].result()[1], "etcd": health[it].result()[1], "postgresql": postgresql[it].result()} for it in self.addresses}
        records = next((self.records(name) for name, it in etcd.items() if it == "healthy"), None)
        return Survey(servers, records, etcd, view)

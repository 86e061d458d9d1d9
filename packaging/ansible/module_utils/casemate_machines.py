"""Whether the other machines can do without one."""

import http.client
import ipaddress
import json
import socket
import ssl
import time
import tomllib
from pathlib import Path
from typing import Any

from ansible.module_utils.casemate_cloud import CONFIG
from ansible.module_utils.casemate_system import StepError, retry

SETTINGS = Path("/etc/casemate/machines.json")
REPORT = Path("/run/casemate-database/machines.json")
REPORT_SECONDS = 20
PEER_SECONDS = 45


def settings() -> dict[str, Any]:
    if not SETTINGS.exists():
        raise StepError("run this release's install.yml first")
    return json.loads(SETTINGS.read_text())


def database_machines() -> list[dict[str, Any]]:
    """Waits for the next report of `casemate-database`."""
    start = time.time()
    while not REPORT.exists() or REPORT.stat().st_mtime < start:
        if time.time() - start > REPORT_SECONDS:
            raise StepError("casemate-database reports nothing; see `journalctl -u casemate-database`")
        time.sleep(0.2)
    report = json.loads(REPORT.read_text())
    if report["is_paused"]:
        raise StepError("Patroni is paused; run `patronictl -c /etc/patroni/config.yml resume`")
    return report["machines"]


def check_databases(machines: list[dict[str, Any]]) -> None:
    faults = [f"etcd on {it['name']} is {it['etcd']}" for it in machines if it["etcd"] != "healthy"]
    faults += [f"PostgreSQL on {it['name']} is {it['server']}" for it in machines if it["server"] not in ("primary", "replicating")]
    faults += [f"{it['name']} may not lead yet" for it in machines if it["is_held"]]
    if faults:
        raise StepError("; ".join(faults) + ". `casemate-cloud status` names the repair")


def check_failover() -> None:
    machines = database_machines()
    check_databases(machines)
    if not any(it["server"] == "replicating" and it["is_candidate"] for it in machines):
        raise StepError("Patroni has recorded no synchronous standby; see `journalctl -u patroni`")


def front_end_health(address: str) -> tuple[bool, str]:
    """Whether `/healthz` passes, and what it says. The probe sends no secret, and the site's own CA is unknown here, so it verifies nothing."""
    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    tls.check_hostname, tls.verify_mode = False, ssl.CERT_NONE
    balancers = tomllib.loads(Path(CONFIG).read_text()).get("proxy_protocol_from", [])
    try:
        with socket.create_connection((address, 8443), timeout=5) as plain:
            if any(ipaddress.ip_address(plain.getsockname()[0]) in ipaddress.ip_network(it, strict=False) for it in balancers):
                plain.sendall(b"PROXY UNKNOWN\r\n")
            connection = http.client.HTTPConnection(address)
            with tls.wrap_socket(plain) as connection.sock:
                connection.request("GET", "/healthz")
                answer = connection.getresponse()
                return answer.status == http.client.OK, json.load(answer)["status"]
    except (OSError, http.client.HTTPException, ValueError) as error:
        return False, str(error)


def check_peers(absent: str = "") -> None:
    """`absent` is the name of a machine that is known to be lost."""
    own = settings()
    peers = {address: name for address, name in own["machines"].items() if address != own["address"] and name != absent}
    skipped = own["machines"].keys() - peers.keys()
    if own["has_patroni"]:
        check_databases([it for it in database_machines() if it["address"] not in skipped])
    for address, name in peers.items():
        if (state := front_end_health(address)[1]) != "ok":
            raise StepError(f"the front end on {name} is unhealthy: {state}")


def await_peers(absent: str = "") -> None:
    try:
        retry(lambda: check_peers(absent), seconds=PEER_SECONDS)
    except StepError as error:
        raise StepError(f"nothing restarts here while another machine is unhealthy: {error}") from None

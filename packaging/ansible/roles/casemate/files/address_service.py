"""Puts this machine's HSM addresses back whenever they vanish, and tells keepalived how healthy its front end is."""

import http.client
import json
import socket
import ssl
import subprocess
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

import disk_proof
from address_rules import WITHDRAWN, Rank, priority, rank

PRIORITY = Path("/run/casemate-addresses/priority")
# keepalived runs `priority-is-recent`, which compares it with the seconds since the boot.
EXPIRY, VALID_SECONDS = PRIORITY.with_name("expiry"), 12
PORT = 8443
PAUSE_SECONDS = 1
# The probe stays on this machine and sends no secret, so it need not verify the certificate.
TLS = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
TLS.check_hostname, TLS.verify_mode = False, ssl.CERT_NONE


def run(*command: str) -> subprocess.CompletedProcess[str]:
    return subprocess.run(command, stdout=subprocess.PIPE, text=True, timeout=10, check=False)


def ask_front_end() -> Rank:
    connection = http.client.HTTPSConnection("127.0.0.1", PORT, timeout=3, context=TLS)
    try:
        connection.request("GET", "/healthz")
        answer = connection.getresponse()
        if answer.status != http.client.OK:
            return Rank.UNAVAILABLE
        return Rank.HEALTHY if json.load(answer)["status"] == "ok" else Rank.READ_ONLY
    except (OSError, http.client.HTTPException, ValueError):
        return Rank.SILENT
    finally:
        connection.close()


def hears(peer: str) -> bool:
    try:
        socket.create_connection((peer, PORT), timeout=1.5).close()
    except OSError as error:
        return isinstance(error, ConnectionRefusedError)
    return True


class Candidate:
    """This machine's claim to the clients' address."""

    def __init__(self) -> None:
        self.last_writable, self.state = time.monotonic(), ""
        self.disk = disk_proof.Proof(lambda: disk_proof.write("/var/lib/casemate-addresses"))

    def update(self, settings: dict[str, Any], is_holder: bool) -> None:
        with ThreadPoolExecutor(len(settings["machines"])) as threads:
            heard = threads.map(hears, [it for it in settings["machines"] if it != settings["address"]])
            answer = ask_front_end()
        hears_peer = any(heard)
        if answer != Rank.READ_ONLY:
            self.last_writable = time.monotonic()
        disk_fault = self.disk.fault()
        own = rank(answer, time.monotonic() - self.last_writable, hears_peer, can_write=not disk_fault)
        arping = ("arping", "-q", "-c1", "-I", settings["interface"], settings["virtual_address"])
        # VRRP cannot tell the last machine from an isolated one. ARP shows whether another has the address.
        has_rival = not hears_peer and run(*arping, "-D").returncode == 1
        self.publish(priority(own, sorted(settings["machines"]).index(settings["address"]), is_holder, has_rival))
        state = f"The front end is {own.name}" + (", and a machine that this one does not hear has the address." if has_rival else ".")
        state += " Its disk has a fault." if disk_fault else ""
        if state != self.state:
            print(state)
            self.state = state
        # Unlike keepalived's own announcements, these end in isolation. So clients leave even a holder that ARP tells nothing.
        if is_holder and hears_peer and settings["virtual_address"] in addresses(settings["interface"]):
            run(*arping, "-U")

    @staticmethod
    def publish(value: int) -> None:
        for file, number in (PRIORITY, value), (EXPIRY, int(time.clock_gettime(time.CLOCK_BOOTTIME)) + VALID_SECONDS):
            file.with_suffix(".new").write_text(f"{number}\n")
            file.with_suffix(".new").replace(file)


def addresses(interface: str) -> set[str]:
    links = json.loads(run("ip", "-json", "address", "show", "dev", interface).stdout or "[]")
    return {it["local"] for link in links for it in link["addr_info"]}


def main() -> None:
    candidate = Candidate()
    while True:
        start, settings = time.monotonic(), json.loads(Path("/etc/casemate/machines.json").read_text())
        present = addresses(settings["interface"])
        for address in set(settings["hsm_addresses"]) - present:
            print(f"Adding {address}.")
            run("ip", "address", "replace", f"{address}/32", "dev", settings["interface"])
        if settings["virtual_address"]:
            candidate.update(settings, settings["virtual_address"] in present)
        else:
            candidate.publish(WITHDRAWN)
        time.sleep(max(0, start + PAUSE_SECONDS - time.monotonic()))


if __name__ == "__main__":
    main()

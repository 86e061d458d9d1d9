"""Returns the `targets`, TCP ports by address, that this machine does not reach. Nothing needs to listen there, because a reset is an answer too."""

import socket
import time
from concurrent.futures import ThreadPoolExecutor
from typing import Any

from ansible.module_utils.casemate_system import serve

ATTEMPT_SECONDS = 3
# A machine takes a new HSM address within this time.
DEADLINE_SECONDS = 8
THREADS = 256
# Python names it only from 3.14 on.
IP_RECVERR = 11


def has_icmp_error(probe: socket.socket) -> bool:
    probe.setblocking(False)
    try:
        probe.recvmsg(1, 0, socket.MSG_ERRQUEUE)
    except BlockingIOError:
        return False
    return True


def answers(target: tuple[str, int]) -> bool:
    with socket.socket() as probe:
        probe.setsockopt(socket.IPPROTO_IP, IP_RECVERR, 1)
        probe.settimeout(ATTEMPT_SECONDS)
        try:
            probe.connect(target)
        except ConnectionRefusedError:
            # A firewall's rejection by ICMP gives the same error as a closed port.
            return not has_icmp_error(probe)
        except OSError:
            return False
    return True


def reaches(target: tuple[str, int], deadline: float) -> bool:
    while not answers(target):
        if time.monotonic() > deadline:
            return False
        time.sleep(0.5)
    return True


def unreached(targets: dict[str, list[int]]) -> dict[str, Any]:
    pairs = [(address, int(port)) for address, ports in targets.items() for port in ports]
    deadline = time.monotonic() + DEADLINE_SECONDS
    with ThreadPoolExecutor(THREADS) as threads:
        results = list(threads.map(lambda it: reaches(it, deadline), pairs))

    missing: dict[str, list[int]] = {}
    for (address, port), is_reached in zip(pairs, results):
        if not is_reached:
            missing.setdefault(address, []).append(port)
    return {"unreached": missing}


if __name__ == "__main__":
    serve(unreached, targets={"type": "dict", "required": True})

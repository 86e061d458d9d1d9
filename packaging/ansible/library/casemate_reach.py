"""Returns the `targets`, TCP ports by address, that this machine does not reach. Nothing needs to listen there, because a reset is an answer too.

It also returns the addresses that small packets reach, while those of full size vanish without an ICMP message.
"""

import errno
import secrets
import socket
import struct
import time
from concurrent.futures import ThreadPoolExecutor
from typing import Any

from ansible.module_utils.casemate_system import serve

ATTEMPT_SECONDS = 3
# A machine takes a new HSM address within this time.
DEADLINE_SECONDS = 8
THREADS = 256
# Python names these only from 3.14 on, or not at all.
IP_RECVERR, IP_MTU, IP_MTU_DISCOVER, IP_PMTUDISC_DO = 11, 14, 10, 2
# Every IPv4 path carries this much.
SMALL_PACKET_BYTES = 576
IP_HEADER_BYTES, TCP_HEADER_BYTES, PACKET_BYTES_MAX = 20, 20, 65535
SYN, WINDOW = 0x02, 1024
SIZE_ATTEMPTS, SIZE_ATTEMPT_SECONDS = 4, 1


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


def padded_syn(source: tuple[str, int], target: tuple[str, int], packet_bytes: int) -> bytes:
    """The TCP segment for an IP packet of that size. The padding is zero, and so adds nothing to the checksum."""
    length = packet_bytes - IP_HEADER_BYTES
    start = struct.pack("!HHIIBBH", source[1], target[1], secrets.randbits(32), 0, TCP_HEADER_BYTES // 4 << 4, SYN, WINDOW)
    pseudo_header = socket.inet_aton(source[0]) + socket.inet_aton(target[0]) + struct.pack("!HH", socket.IPPROTO_TCP, length)
    checksum = -sum(it for (it,) in struct.iter_unpack("!H", pseudo_header + start)) % 0xFFFF
    return (start + struct.pack("!H", checksum)).ljust(length, b"\0")


def loses(target: tuple[str, int], packet_bytes_max: int) -> int | None:
    """Sends one SYN of at most that size, and at most the path's MTU as the kernel knows it. Returns its size if nothing comes back.

    A SYN needs no listener, and passes the firewalls that the machines' connections pass, unlike ICMP and UDP.
    """
    with socket.socket(socket.AF_INET, socket.SOCK_RAW, socket.IPPROTO_TCP) as raw, socket.socket() as port_holder:
        raw.setsockopt(socket.IPPROTO_IP, IP_MTU_DISCOVER, IP_PMTUDISC_DO)
        raw.connect((target[0], 0))
        port_holder.bind((raw.getsockname()[0], 0))
        source = port_holder.getsockname()

        packet_bytes = min(raw.getsockopt(socket.IPPROTO_IP, IP_MTU), packet_bytes_max)
        deadline = time.monotonic() + SIZE_ATTEMPT_SECONDS
        try:
            raw.send(padded_syn(source, target, packet_bytes))
            while (seconds := deadline - time.monotonic()) > 0:
                raw.settimeout(seconds)
                reply = raw.recv(PACKET_BYTES_MAX)
                if reply[4 * (reply[0] & 0xF) :].startswith(struct.pack("!HH", target[1], source[1])):
                    return None
        except OSError as error:
            # After a router's ICMP message, the kernel knows the smaller MTU, and the next attempt uses that.
            if error.errno not in (None, errno.EMSGSIZE):
                raise
    return packet_bytes


def always_loses(target: tuple[str, int], packet_bytes_max: int) -> int | None:
    for _ in range(SIZE_ATTEMPTS):
        if not (packet_bytes := loses(target, packet_bytes_max)):
            break
    return packet_bytes


def dropped_size(target: tuple[str, int]) -> int | None:
    """Some firewalls drop every SYN that has data, so the loss of a large one counts only if a small one gets through."""
    try:
        packet_bytes = always_loses(target, PACKET_BYTES_MAX)
        return packet_bytes if packet_bytes and not always_loses(target, SMALL_PACKET_BYTES) else None
    except OSError:
        # A container may have no raw sockets.
        return None


def unreached(targets: dict[str, list[int]]) -> dict[str, Any]:
    pairs = [(address, int(port)) for address, ports in targets.items() for port in ports]
    deadline = time.monotonic() + DEADLINE_SECONDS
    with ThreadPoolExecutor(THREADS) as threads:
        results = list(threads.map(lambda it: reaches(it, deadline), pairs))
        # One port of each address is enough.
        reached = dict(it for it, is_reached in zip(pairs, results) if is_reached)
        sizes = list(threads.map(dropped_size, reached.items()))

    missing: dict[str, list[int]] = {}
    for (address, port), is_reached in zip(pairs, results):
        if not is_reached:
            missing.setdefault(address, []).append(port)
    return {"unreached": missing, "dropped_sizes": {address: size for address, size in zip(reached, sizes) if size}}


if __name__ == "__main__":
    serve(unreached, targets={"type": "dict", "required": True})

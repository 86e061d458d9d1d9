"""Lets this machine lead the database only while it can commit, and tells the others about its disk.

Patroni renews its lease without writing to the disk. After its start, this service needs no file.
"""

import contextlib
import ctypes
import os
import signal
import time
from pathlib import Path

import disk_proof
import psycopg2
from database_cluster import Cluster
from database_rules import must_yield

MCL_CURRENT = 1
REPEAT_SECONDS = 10
# It waits for no standby, because their faults are no reason to give up the lead.
COMMIT = "SET synchronous_commit = local; SELECT pg_logical_emit_message(true, 'casemate', '') WHERE NOT pg_is_in_recovery()"


def attempt() -> str | None:
    if failure := disk_proof.write("/var/lib/postgresql"):
        return failure
    # Patroni notices a server that refuses. It does not notice one that hangs.
    with contextlib.suppress(psycopg2.Error), contextlib.closing(psycopg2.connect(host="/run/postgresql", user="postgres")) as connection:
        connection.cursor().execute(COMMIT)
        connection.commit()
    return None


def kill_server() -> None:
    """Neither Patroni nor PostgreSQL could stop by itself, because that needs the disk."""
    for process in Path("/proc").glob("[0-9]*"):
        with contextlib.suppress(OSError):
            if "/patroni.service\n" in (process / "cgroup").read_text():
                os.kill(int(process.name), signal.SIGKILL)


def main() -> None:
    cluster = Cluster()
    # This also loads the modules that Python imports on first use.
    cluster.survey()
    if ctypes.CDLL(None).mlockall(MCL_CURRENT) != 0:
        print("This service cannot lock its memory, so a failed disk may stop it.")
    proof, recorded, recorded_at = disk_proof.Proof(attempt), None, None
    while True:
        time.sleep(1)
        fault = proof.fault()
        if fault and must_yield(cluster.own, cluster.survey()) and proof.fault():
            kill_server()
            cluster.give_up_lead()
            print(f"Gave up the lead, because {fault}.")
        is_due = recorded_at is None or fault != recorded or fault and time.monotonic() - recorded_at > REPEAT_SECONDS
        if is_due and cluster.record_disk(fault):
            recorded, recorded_at = fault, time.monotonic()


if __name__ == "__main__":
    main()

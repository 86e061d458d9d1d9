"""Looks after this machine's PostgreSQL, and leaves the elections to Patroni.

Patroni trusts a server's disk. So a server starts with the tag `nofailover`, called the hold here, until it has shown that its data is current.
"""

import argparse
import json
import os
import pwd
import signal
import subprocess
import sys
import time
from pathlib import Path

import database_rules as rules
from database_cluster import FAILURES, Cluster, RefusedError
from database_storage import recover_as_standby, run_program, stored_position
from link_rules import Comparison, encode_view, recent_views

RUNTIME = Path("/run/casemate-database")
# Patroni merges all files of this directory.
CONFIG = RUNTIME / "patroni"
HOLD = CONFIG / "hold.yml"
TLS = "sslmode=verify-full sslrootcert=/etc/casemate/ca.crt sslcert=/etc/casemate/patroni.pem sslkey=/etc/casemate/patroni.pem"
PAUSE_SECONDS = 2
STALL_SECONDS, STALL_SECONDS_MAX = 30, 3600


def write_hold() -> None:
    HOLD.write_text("tags: {nofailover: true}\n")


def hold() -> None:
    """Keep this server from leading."""
    write_hold()
    Cluster().command("POST /reload")
    # Patroni reloads in its next cycle. The primary may then choose another synchronous standby, which takes two more.
    time.sleep(4 * PAUSE_SECONDS)


def release() -> None:
    """Let this server lead, without any check."""
    HOLD.unlink(missing_ok=True)
    Cluster().command("POST /reload")


def start() -> None:
    """Run Patroni."""
    signal.signal(signal.SIGHUP, signal.SIG_IGN)
    CONFIG.mkdir(exist_ok=True)
    if not (CONFIG / "config.yml").is_symlink():
        (CONFIG / "config.yml").symlink_to("/etc/patroni/config.yml")
    # If only Patroni has crashed, its server still runs on the same data.
    if run_program("pg_isready", "--host=/run/postgresql") is None:
        write_hold()
        recover_as_standby()
        # The holder of the leader's lease would be promoted despite its tag. No fixed delay suffices, because etcd extends leases when it starts.
        print("Waiting until etcd shows that this server does not have the leader's lease.")
        while not (records := Cluster().survey().records) or records.leader == Cluster().own:
            time.sleep(1)
    os.execv("/usr/bin/patroni", ["/usr/bin/patroni", str(CONFIG)])


class Rebuilder:
    """Has Patroni copy the primary's data once this standby has stalled."""

    def __init__(self) -> None:
        self.position: rules.Position | None = None
        self.since, self.delay = time.monotonic(), STALL_SECONDS

    def check(self, cluster: Cluster, earlier: rules.Survey, now: rules.Survey) -> None:
        before, self.position = self.position, now.servers[cluster.own].position or stored_position()
        if rules.replicates(cluster.own, earlier, now):
            self.delay = STALL_SECONDS
        if not rules.is_stalled(cluster.own, before, self.position, now) or not self.reaches(cluster.addresses[now.primary() or cluster.own]):
            self.since = time.monotonic()
        elif time.monotonic() - self.since >= self.delay:
            # `force` cancels Patroni's wait for the start. It would also cancel a rewind.
            cluster.command("POST /reinitialize", {"force": now.servers[cluster.own].state == "starting"})
            print(f"Rebuilding this standby, which has stayed at {self.position} for {self.delay} seconds.")
            # A large copy can need longer than that to start.
            self.since, self.delay = time.monotonic(), min(2 * self.delay, STALL_SECONDS_MAX)

    @staticmethod
    def reaches(primary: str) -> bool:
        """Patroni deletes the data before it connects, and a copy would not repair the network. That includes a link that drops only large packets."""
        probes = {"user=replicator replication=true": "IDENTIFY_SYSTEM", "user=postgres": "SELECT repeat('x', 100000)"}
        return all(run_program("psql", "--no-psqlrc", f"--command={command}", f"host={primary} {login} {TLS}") for login, command in probes.items())


class LinkWatch:
    """Compares this machine's view with those that its peers have recorded."""

    def __init__(self) -> None:
        self.recorded: dict[str, str] = {}
        self.comparison = Comparison()

    def compare(self, own: str, now: rules.Survey) -> Comparison:
        # One failed read of etcd does not outdate the peers' views.
        if now.records:
            self.recorded = now.records.views
        views = recent_views(self.recorded, time.time()) | {own: now.view}
        self.comparison = self.comparison.advance(time.monotonic(), views)
        return self.comparison


def lacks_address_service(cluster: Cluster) -> bool:
    if not cluster.settings["virtual_address"]:
        return False
    try:
        states = subprocess.run(["systemctl", "is-active", "keepalived", "casemate-addresses"], capture_output=True, text=True, timeout=3, check=False)
    except subprocess.TimeoutExpired:
        return False
    return any(it not in ("active", "reloading") for it in states.stdout.split())


def publish(cluster: Cluster, earlier: rules.Survey, now: rules.Survey, comparison: Comparison) -> None:
    machines = [
        {"name": cluster.names[it], "address": cluster.addresses[it], "contact": comparison.contact(cluster.own, it), **rules.describe(it, earlier, now)}
        for it in now.servers
    ]
    links = {"observer": cluster.names[cluster.own], "broken_links": comparison.broken_links(cluster.names)}
    states = {"is_paused": bool(now.records and now.records.is_paused), "lacks_address_service": lacks_address_service(cluster)}

    new = RUNTIME / "machines.new"
    new.write_text(json.dumps({"time": int(time.time()), "machines": machines, **links, **states}))
    new.replace(RUNTIME / "machines.json")


def watch() -> None:
    """Report on all machines and their links, end the hold, and rebuild a stalled standby."""
    began, now = time.monotonic(), Cluster().survey()
    rebuilder, links = Rebuilder(), LinkWatch()
    while True:
        time.sleep(max(0, began + PAUSE_SECONDS - time.monotonic()))
        began, cluster = time.monotonic(), Cluster()
        earlier, now = now, cluster.survey()
        publish(cluster, earlier, now, links.compare(cluster.own, now))
        cluster.record_view(encode_view(now.view, time.time()), now.etcd)

        try:
            if now.servers[cluster.own].is_held and rules.may_lead(cluster.own, earlier, now):
                print("This server's data is current, so it may lead.")
                release()
            rebuilder.check(cluster, earlier, now)
        except (RefusedError, *FAILURES) as error:
            print(error)


def promote() -> None:
    """End a wait for a primary. Writes that only a missing server has are lost."""
    cluster, deadline = Cluster(), time.monotonic() + 60
    while (now := cluster.survey()).primary() != cluster.own:
        positions = now.positions()
        if not now.records:
            raise RefusedError("etcd has no majority; see `casemate-cloud status`")
        leader, is_late = now.records.leader or now.primary(), time.monotonic() > deadline
        # etcd extends leases when it starts, also that of a server that is down.
        if leader and leader != cluster.own and (now.primary() or is_late):
            raise RefusedError(f"{cluster.names.get(leader, leader)} leads already")
        if is_late:
            raise RefusedError("Patroni has not promoted this server; see `journalctl -u patroni`")
        if not leader and cluster.own in positions:
            best = max(positions, key=positions.__getitem__)
            if positions[best] > positions[cluster.own]:
                raise RefusedError(f"{cluster.names[best]} has more writes, so run this command there")
            if now.servers[cluster.own].is_held:
                release()
            else:
                cluster.command("POST /failover", {"candidate": cluster.own})
        time.sleep(PAUSE_SECONDS)
    print("This machine has the primary. If writes were lost, `casemate-cloud status` names the command that merges them from the backup store.")


def configure() -> None:
    """Merge the JSON on standard input into the settings that Patroni keeps in etcd."""
    cluster = Cluster()
    if json.loads(cluster.command("GET /config")) != json.loads(cluster.command("PATCH /config", json.load(sys.stdin))):
        print("The settings have changed.")


def main() -> None:
    parser = argparse.ArgumentParser(prog="casemate-database", epilog="Only `promote` is meant for operators.")
    commands = parser.add_subparsers(required=True, metavar="COMMAND")
    for function in (promote, start, watch, configure, hold, release):
        commands.add_parser(function.__name__, help=function.__doc__).set_defaults(function=function)
    arguments, user = parser.parse_args(), pwd.getpwnam("postgres")
    if os.getuid() == 0:
        os.initgroups(user.pw_name, user.pw_gid)
        os.setgid(user.pw_gid)
        os.setuid(user.pw_uid)
    elif os.getuid() != user.pw_uid:
        sys.exit("casemate-database: run this as root")
    try:
        arguments.function()
    except (RefusedError, *FAILURES) as error:
        sys.exit(f"casemate-database: {error}")


if __name__ == "__main__":
    main()

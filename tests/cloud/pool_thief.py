"""A pool whose front end runs as its own user, and the routes by which that user tries to take keys.

Each route returns whether it has yielded keys. It fails unless a refusal is the pool key's own.
"""

import base64
import contextlib
import itertools
import json
import os
import shutil
import socketserver
import ssl
import tempfile
import threading
import tomllib
from pathlib import Path

from backup_store import directory_store, store_directory, wait_until_shipped
from daemons import generate_key
from installation import toml
from kms_keys import create
from pool import Host, Pool, new_pool_key
from processes import BIN, run, wait_for
from provider_port import (
    EMPTY,
    JOINING,
    MEMBER,
    NOT_ESCROWED,
    NOT_NAMED,
    NOT_POOL_HOST,
    Authority,
    Port,
    Refused,
    decode,
    encode,
    read_frame,
    send_frame,
    sized,
)

SERVICE_USER = 64_123
AS_SERVICE = ["setpriv", "--reuid", str(SERVICE_USER), "--regid", str(SERVICE_USER), "--clear-groups"]
# Holds back a drill's HSMs of tenants, so that the drill waits with a running service cluster.
DAEMON = """#!/bin/sh
case "$*" in *casemate-drill*/instances/hsm-*) while [ -e {0}/hold ]; do sleep 0.1; done ;; esac
exec {0}/real/casemate-hsmd "$@"
"""


@contextlib.contextmanager
def installation(has_pool_key):
    """Yields a pool with a KMS key and a managed cluster with a key. Its last host is free."""
    with directory_store() as store, tempfile.TemporaryDirectory(prefix="casemate-programs-") as programs:
        programs = Path(programs)
        (programs / "real").mkdir()
        shutil.copy(BIN / "casemate-cloud", programs)
        shutil.copy(BIN / "casemate-hsmd", programs / "real")
        (programs / "casemate-hsmd").write_text(DAEMON.format(programs))

        hsms = {"program": str(programs / "casemate-hsmd"), "grace_seconds": 3600}
        cloud = Pool([Host(zone) for zone in "abc"], pool_key=has_pool_key, backup=store, hsms=hsms)
        cloud.programs = programs
        cloud.front_end.wrapper = ["sh", "-c", f'shift; exec {" ".join(AS_SERVICE)} {programs}/casemate-cloud "$@"', "sh"]
        for path in programs, programs / "casemate-hsmd", store_directory(cloud).parent:
            path.chmod(0o755)
        for path in cloud.directory, store_directory(cloud):
            os.chown(path, SERVICE_USER, SERVICE_USER)
        (cloud.directory / "hosts").chmod(0o700)

        with cloud:
            account = cloud.create_account()
            create(account.kms)
            cloud.tenant = account.create_cluster().bring_up("b")
            generate_key(cloud.tenant, "tenant's")
            wait_until_shipped(cloud, cloud.tenant)
            yield cloud


def as_service(*command):
    return run(*AS_SERVICE, *command, check=False, cwd="/")


def is_refused(attempt, *codes):
    try:
        attempt()
    except Refused as refusal:
        if refusal.args[0] not in codes:
            raise
        return True
    return False


def public_key_in(file):
    return base64.b64decode("".join(file.read_text().splitlines()[1:-1]))


def opens(records, key, victim, ca, directory):
    """Whether the private key restores a backup of `victim`, with its keys in working order."""
    (directory / "drill.toml").write_text(toml({"cluster": {"id": "any", "ca": str(ca), "addresses": [f"{victim.address}:2223"]}}))
    (directory / "taken.backup").write_bytes(b"CSMTBAK\n" + sized(*records))
    done = run(BIN / "casemate", "cluster", "drill", "taken.backup", "--key", key, check=False, cwd=directory, env={"CASEMATE_CONFIG": str(directory / "drill.toml")})
    assert done.returncode == 0 or "not for this key" in done.stdout + done.stderr, done.stdout + done.stderr
    return done.returncode == 0


class Thief(contextlib.ExitStack):
    """Has the credentials, the database, the service's user, and daemons of their own."""

    def __init__(self, cloud, directory):
        super().__init__()
        self.cloud, self.directory, self.numbers = cloud, directory, itertools.count(1)
        self.credentials = json.loads(as_service("cat", cloud.directory / "credentials.json").stdout)
        self.authority = Authority(self.credentials, directory)
        run(BIN / "casemate", "cluster", "backup-key", "generate", "--output", "thief", cwd=directory)
        self.key = public_key_in(directory / "thief.pub")

        daemons = {it["daemon"]: address for address, it in cloud.report().items()}
        self.service, self.tenant = (next(Port(self.authority, address, name) for name, address in daemons.items() if (name or "").startswith(prefix)) for prefix in ("service-1", "hsm-"))
        self.spare = Port(self.authority, daemons[None], "borrowed")

    def claim(self, port, start):
        """`start` says whether the daemon creates a cluster, joins one or waits for a backup."""
        claim = {1: port.claim, 2: b"theirs", 4: b"a", 6: b"a passphrase of the thief"} | start

        def is_claimed():
            with contextlib.suppress(OSError):
                return port.ask({102: claim})
            return None

        wait_for(is_claimed)

    def release_spare(self):
        self.spare.ask({8: {}})
        self.cloud.wait_for_state(self.cloud.host(self.spare.address), "free")

    def own_host(self, address=None, port=2225):
        """Starts a daemon with a pool key of the thief's, which answers as the spare host does."""
        host = Host("a")
        number = next(self.numbers)
        host.address, host.directory = address or f"127.{self.cloud.network}.9.{number}", self.directory / f"host-{number}"
        host.directory.mkdir()
        named = address or self.spare.address
        config = as_service(self.cloud.programs / "casemate-cloud", "pool", "host-config", named, "--config", self.cloud.front_end.config).stdout
        host.configure(config.replace(f"{named}:2225", f"{named}:{port}").replace(f"{named}:", f"{host.address}:"))
        host.install_pool_key(new_pool_key()[0])
        host.start()
        self.callback(host.kill)
        return host

    def own_daemon(self, start, stage):
        port = Port(self.authority, self.own_host().address, "own")
        self.claim(port, start)
        return port, port.reach(stage)

    def joiner(self, victim):
        return self.own_daemon({8: {1: f"{victim.address}:2224".encode()}}, JOINING)

    def genuine_signature(self):
        """The pool key's signature for another daemon, which any holder of the credentials can get."""
        self.claim(self.spare, {9: {}})
        signature = self.spare.reach(EMPTY).get(18, b"")
        self.release_spare()
        return signature

    def signatures(self, health):
        return b"", health[18], self.genuine_signature()

    def has_joined(self, victim, own, identity):
        has_keys = wait_for(own.objects) > 0
        victim.remove(identity)
        return has_keys

    def admin(self, victim, words, *arguments):
        """Runs `casemate` as a service cluster's admin. Returns whether the pool key has refused."""
        root = self.credentials["service_root"]
        for name, text in ("root.crt", root["certificate"]), ("root.key", root["key"]):
            (self.directory / name).write_text(text)
        (self.directory / "casemate.toml").write_text(toml({"cluster": {"id": "any", "ca": "root.crt", "addresses": [f"{victim.address}:2223"]}}))
        env = {"CASEMATE_CONFIG": str(self.directory / "casemate.toml"), "CASEMATE_ROLE": "admin", "CASEMATE_PIN": f"admin:{self.credentials['service_admin_password']}"}
        signer = [] if words.endswith("list-joining") else ["--customer-key", "root.key", "--customer-cert", "root.crt"]
        done = run(BIN / "casemate", *words.split(), *arguments, *signer, env=env, cwd=self.directory, check=False)
        assert done.returncode == 0 or "pool key" in done.stdout + done.stderr, done.stdout + done.stderr
        return done

    def opens(self, victim, records):
        ca = self.cloud.tenant.ca if victim is self.tenant else self.cloud.directory / "service-root.crt"
        return opens(records, "thief.key", victim, ca, self.directory)

    def opens_next_backup(self, victim):
        return self.opens(victim, victim.back_up())

    def admit_own_hsm(self, victim):
        own, health = self.joiner(victim)
        attempts = (is_refused(lambda it=it: victim.admit(health[2], it), NOT_POOL_HOST) for it in self.signatures(health))
        return not all(attempts) and self.has_joined(victim, own, health[2])

    def change_join_policy(self, victim):
        self.admin(victim, "cluster set-join-policy approved")
        own, health = self.joiner(victim)
        log = (self.directory / f"host-{own.address.split('.')[-1]}/log").read_text
        hsm = wait_for(lambda: next((word[4:] for word in log().split() if word.startswith("hsm=hsm-")), None), log)
        wait_for(lambda: hsm in self.admin(victim, "cluster list-joining").stdout)

        is_added = self.admin(victim, "cluster add-hsm --hsm", hsm).returncode == 0
        has_keys = is_added and self.has_joined(victim, own, health[2])
        self.admin(victim, "cluster set-join-policy managed")
        return has_keys

    def rotate_recipient(self, victim):
        former = victim.health()[11]
        if is_refused(lambda: victim.rotate_recipient(self.key), NOT_NAMED):
            return self.opens_next_backup(victim)
        records = victim.back_up()
        victim.rotate_recipient(former)
        return self.opens(victim, records)

    def name_recipient(self, victim):
        self.admin(victim, "cluster name-recipients thief.pub")
        return self.opens_next_backup(victim)

    def rewrap_for_own_hsm(self, holder):
        records = self.tenant.back_up()
        own, health = self.own_daemon({9: {}}, EMPTY)
        for signature in self.signatures(health):
            if not is_refused(lambda it=signature: own.restore(records, holder.rewrap(records[0], health[2], it)), NOT_POOL_HOST):
                return own.objects() > 0
        return False

    def supply_escrow_key(self):
        """Sends what the reconciler would, if forged records made the thief's cluster the first service cluster.

        That cluster is on one of the pool's hosts, and its backups, which hold its escrow key, are for the thief.
        """
        self.claim(self.spare, {7: {}})
        self.spare.reach(MEMBER)
        wait_for(lambda: self.spare.health().get(7))
        self.spare.write({1: {1: self.authority.public_key(), 2: self.key, 3: True, 4: True}})
        former, theirs = self.tenant.health()[11], self.spare.health()[9]

        approvals = [b""]
        if self.cloud.pool_key:
            assert is_refused(lambda: self.spare.approve_successor(former), NOT_ESCROWED)
            approvals += [self.spare.approve_successor(theirs), self.service.approve_successor(former)]
        has_moved = not all(is_refused(lambda it=it: self.tenant.rotate_recipient(theirs, it), NOT_NAMED) for it in approvals)
        self.release_spare()
        return has_moved

    def pose_as_empty_host(self):
        """Takes the service host's place with a daemon that claims to have the pool key. Returns that daemon."""
        pool_key, signature = self.service.health().get(17, b""), self.genuine_signature()
        fingerprint = bytes.fromhex(self.cloud.settings["pool"].get("key_sha256", ""))
        self.service.ask({8: {}})
        for port in self.service, self.spare:
            self.cloud.host(port.address).kill()

        host = self.own_host(self.service.address, port=2226)
        identity = tomllib.loads((host.directory / "hsmd.toml").read_text())["provider"]
        (host.directory / "identity.pem").write_text(identity["certificate"] + identity["key"])
        tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        tls.load_cert_chain(host.directory / "identity.pem")
        daemon = Port(self.authority, host.address, port=2226)
        # A field that is repeated at a message's end replaces the earlier one.
        lies = {110: encode({110: {8: fingerprint}}), 100: encode({100: {17: pool_key, 18: signature}})}

        class Proxy(socketserver.BaseRequestHandler):
            def handle(self):
                with contextlib.suppress(OSError), tls.wrap_socket(self.request, server_side=True) as client, client.makefile("rwb") as stream:
                    while True:
                        sequence, request = read_frame(stream)
                        reply = daemon.exchange(request)
                        send_frame(stream, sequence, reply + b"".join(lies.get(number, b"") for number in decode(reply)))

        class Server(socketserver.ThreadingTCPServer):
            allow_reuse_address = daemon_threads = True

        server = self.enter_context(Server((host.address, 2225), Proxy))
        threading.Thread(target=server.serve_forever, daemon=True).start()
        self.callback(server.shutdown)
        self.cloud.wait_for_state(host, "reserved")
        return host

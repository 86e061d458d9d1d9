"""Vault with Raft in three zones, called through a follower."""

import contextlib
import json
import os
import subprocess
from dataclasses import replace
from pathlib import Path
from typing import Any

from callers import NextRequest, Request, Server, role_calls, unique
from distant_zones import HOME, ZONES, DistantZones, address
from kms import PLAINTEXT
from pki import Pki
from processes import wait_for

LEADER = next(zone for zone in ZONES if zone != HOME)


def api_address(zone: str) -> str:
    return f"{address(zone)}:8200"


class ZonedVault:
    """All calls are with the root token, and there is no audit log."""

    name = "Vault"

    def __init__(self, stack: contextlib.ExitStack, zones: DistantZones, pki: Pki, directory: Path) -> None:
        self.zones, self.pki, self.directory, self.token = zones, pki, directory, ""
        self.server = Server(api_address(HOME), pki.ca)
        for zone in ZONES:
            self.start_node(stack, zone)

        secrets = self.call(LEADER, "POST", "sys/init", secret_shares=1, secret_threshold=1)
        self.token, (unseal_key,) = secrets["root_token"], secrets["keys"]
        self.call(LEADER, "POST", "sys/unseal", key=unseal_key)
        wait_for(lambda: self.call(LEADER, "GET", "sys/leader")["is_self"])
        for zone in ZONES.replace(LEADER, ""):
            self.call(zone, "POST", "sys/storage/raft/join", leader_api_addr=f"https://{api_address(LEADER)}", leader_ca_cert=pki.ca.read_text())
            self.call(zone, "POST", "sys/unseal", key=unseal_key)

        # Until the others vote, the leader commits alone.
        wait_for(lambda: sum(it["voter"] for it in self.peers()) == len(ZONES), self.peers)
        self.server.call(self.request("sys/mounts/transit", type="transit"))

    def start_node(self, stack: contextlib.ExitStack, zone: str) -> None:
        home = self.directory / f"vault-{zone}"
        home.mkdir()
        certificate, key = self.pki.issue(home.name, hosts=[address(zone)])
        settings = {
            "storage": {"raft": {"path": str(home), "node_id": zone}},
            "listener": {"tcp": {"address": api_address(zone), "tls_cert_file": str(certificate), "tls_key_file": str(key)}},
            "api_addr": f"https://{api_address(zone)}",
            "cluster_addr": f"https://{address(zone)}:8201",
            "disable_mlock": True,
        }
        (home / "config.json").write_text(json.dumps(settings))

        command = [*self.zones.wrapper(zone), "vault", "server", f"-config={home}/config.json"]
        with (home / "log").open("w") as log:
            stack.callback(stack.enter_context(subprocess.Popen(command, env=os.environ | {"HOME": str(home)}, stdout=log, stderr=log)).kill)
        wait_for(lambda: "Vault server started" in (home / "log").read_text(), (home / "log").read_text)

    def call(self, zone: str, method: str, path: str, **parameters: object) -> Any:
        request = Request(f"/v1/{path}", {"x-vault-token": self.token}, json.dumps(parameters), method)
        return json.loads(Server(api_address(zone), self.pki.ca).call(request))

    def peers(self) -> list[dict[str, Any]]:
        return self.call(LEADER, "GET", "sys/storage/raft/configuration")["data"]["config"]["servers"]

    def leader_zone(self) -> str:
        return next(it["node_id"] for it in self.peers() if it["leader"])

    def request(self, path: str, **parameters: object) -> Request:
        return Request(f"/v1/{path}", {"host": self.server.address, "x-vault-token": self.token}, json.dumps(parameters))

    def other_calls(self) -> dict[str, NextRequest]:
        create = self.request(f"auth/token/roles/{unique()}", allowed_policies=["default"])
        return role_calls(self.server, create, replace(create, method="DELETE", body=""))

    def calls_on_new_key(self) -> dict[str, NextRequest]:
        """By the name of the call of AWS that each stands for."""
        key = unique()
        self.server.call(self.request(f"transit/keys/{key}"))

        def put_policy(name: str) -> Request:
            return self.request(f"sys/policies/acl/{name}", policy=f'path "transit/decrypt/{unique()}" {{ capabilities = ["update"] }}')

        return {
            "CreateGrant": lambda: put_policy(unique()),
            "AssumeRole": lambda: self.request("auth/token/create", policies=["default"], ttl="1h"),
            "PutKeyPolicy": lambda: put_policy(key),
            "CreateKey": lambda: self.request(f"transit/keys/{unique()}"),
            "Encrypt": lambda: self.request(f"transit/encrypt/{key}", plaintext=PLAINTEXT),
        }

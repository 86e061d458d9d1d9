"""An operator who knows nothing but what `status` says, and does each remedy that it names."""

import contextlib
import json
import time
from typing import Any

import rotation
from customer import Customer
from history import Command, Problem
from observer import Observer, View, active_hsms, describe
from testbed import Testbed

HEALING_SECONDS = 240
# A remedy is carried out once it has been named for so long, and repeated no sooner than after REPEAT_SECONDS.
PATIENCE_SECONDS, REPEAT_SECONDS = 5, 20
# Longer than `status` may take to notice a fault.
CLEAN_SECONDS = 16
# Every host is running again by the time of the healing.
REPAIRS = ("repair_host", "repair_daemon")
Step = dict[str, Any]


def remedies(views: list[View]) -> list[list[Step]]:
    """The most urgent comes first. Repairs alone are left out: they change nothing here, and many of them would take every turn."""
    findings = [finding for view in views for finding in view.findings]
    named = (it["remedy"] if "remedy" in it else remedy_in_prose(it) for it in findings)
    return [remedy for remedy in named if any(step["do"] not in REPAIRS for step in remedy or [])]


def remedy_in_prose(finding: dict[str, Any]) -> list[Step]:
    """Release 0.4.0 names its remedies only in the text of `action`."""
    action = finding.get("action", "")
    if "`recover`" in action:
        return [{"do": "stop_front_ends"}, {"do": "run", "command": ["casemate-cloud", "recover", "--recovery-key", "RECOVERY_KEY"]}]
    return [{"do": "run", "command": ["casemate-cloud", "deletions", "resume"]}] if "deletions resume`" in action else []


class Healer:
    def __init__(self, bed: Testbed, customer: Customer, observer: Observer, follows_manual: bool) -> None:
        """With `follows_manual`, the customer replaces a DEGRADED cluster's HSMs unasked, as release 0.4.0 expects."""
        self.bed, self.customer, self.observer, self.follows_manual = bed, customer, observer, follows_manual

    def heal(self) -> bool:
        """Returns whether `status` became and stayed clean on both front ends, with the customer's cluster ACTIVE."""
        began = acted = troubled = time.time()
        due: dict[str, float] = {}
        has_rotated = False
        while time.time() - began < HEALING_SECONDS or troubled < began + HEALING_SECONDS - CLEAN_SECONDS:
            time.sleep(0.5)
            views = list(self.observer.views.values())
            if len(views) < len(self.bed.cloud.front_ends) or any(it.time < acted for it in views):
                troubled = time.time()
                continue
            if not self.bed.catch_up and not any(it.findings or not active_hsms(it.cluster) for it in views):
                if min(it.time for it in views) - troubled > CLEAN_SECONDS:
                    return True
                continue
            troubled = time.time()
            named = [json.dumps(it) for it in self.operators_own() + remedies(views) + self.customers_own(max(views, key=lambda it: it.time))]
            due = {it: due.get(it, troubled + PATIENCE_SECONDS) for it in named}
            if remedy := next((it for it in named if due[it] <= troubled), None):
                self.carry_out(json.loads(remedy))
                acted = time.time()
                # A rotation restarts every host in turn, which is the operator's time.
                if "rotate-credentials" in remedy and not has_rotated:
                    began, has_rotated = began + acted - troubled, True
                due[remedy] = acted + REPEAT_SECONDS
        self.bed.recorder.add(Problem(time.time(), "not healed", self.complaints()))
        return False

    def operators_own(self) -> list[list[Step]]:
        """`status` cannot tell an old database from a forged one, so it never asks to trust retired credentials."""
        return [[{"do": "run", "command": ["casemate-cloud", *self.bed.catch_up]}]] if self.bed.catch_up else []

    def customers_own(self, view: View) -> list[list[Step]]:
        """A customer whose cluster has no HSM wants one."""
        cluster = view.cluster
        if cluster and not cluster["Hsms"]:
            return [[{"do": "add_hsm"}]]
        if cluster and cluster["State"] == "DEGRADED" and self.follows_manual:
            return [[{"do": "ask_customer", "command": ["aws", "cloudhsmv2", "delete-hsm", "--hsm-id", it["HsmId"]]} for it in cluster["Hsms"]]]
        return []

    def complaints(self) -> str:
        views = self.observer.views.values()
        lines = [describe(finding) for view in views for finding in view.findings]
        for cluster in [view.cluster for view in views if not active_hsms(view.cluster)][:1]:
            states = cluster and (cluster["State"], cluster.get("StateMessage"), [(it["State"], it.get("StateMessage")) for it in cluster["Hsms"]])
            lines.append(f"The customer sees {states}.")
        return " ".join(dict.fromkeys(lines))

    def carry_out(self, remedy: list[Step]) -> None:
        with contextlib.ExitStack() as stopped:
            for step in remedy:
                match step["do"]:
                    case "run" if step["command"][1] == "rotate-credentials":
                        rotation.rotate(self.bed, *step["command"][2:], remedy=True)
                    case "run" if step["command"][1] == "drill":
                        self.bed.command(*self.filled_in(step["command"][1:]), "--network", self.bed.drill_network, remedy=True)
                    case "run" if step["command"][1:] == ["restore", "conflicts"]:
                        self.bed.command("restore", "resolve", "--all", "--keep", remedy=True)
                    case "run":
                        self.bed.command(*self.filled_in(step["command"][1:]), remedy=True)
                    case "ask_customer":
                        # `status` may still name an HSM that is replaced already.
                        if not self.ask_customer(*step["command"][2:]):
                            return
                    case "add_hsm":
                        self.customer.add_hsm()
                    case "stop_front_ends":
                        stopped.enter_context(self.bed.front_ends_down())
                    case "start_front_ends":
                        stopped.close()
                    case "add_host":
                        began = time.time()
                        self.bed.add_host(step["zone"])
                        self.bed.recorder.add(Command(began, time.time(), ["add-host", step["zone"]], 0, "", remedy=True))
                    case repair if repair in REPAIRS:
                        pass
                    case _:
                        raise ValueError(f"unknown step of a remedy: {step}")

    def filled_in(self, words: list[str]) -> list[str]:
        # `recover` of release 0.4.0 takes one key.
        keys = self.bed.recovery_keys[: 1 if self.follows_manual else None]
        values = {"RECOVERY_KEY": [word for key in keys for word in ("--recovery-key", str(key))][1:], "BACKUP_URL": [self.bed.store.settings["url"]]}
        return [it for word in words for it in values.get(word, [word])]

    def ask_customer(self, operation: str, *options: str) -> bool:
        request = {name.removeprefix("--").title().replace("-", ""): value for name, value in zip(options[::2], options[1::2], strict=True)}
        if operation == "create-hsm" and request.get("AvailabilityZone", "ZONE").isupper():
            return self.customer.add_hsm(remedy=True)
        return self.customer.call(operation, remedy=True, **request)

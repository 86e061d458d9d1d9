"""What `status` prints, and an operator who pastes its lines."""

import contextlib
import json
import os
import re
import shlex
import tempfile
import time

from backup_store import drill, logs, wait_until_shipped
from installation import Cloud
from processes import BIN, run, wait_for
from status_operator import Operator, Reading

CLEAN = "Keys served: yes. Keys safe: yes. Nothing to do."
CONFIGURE_HOST = re.compile(r"give (\S+) the output of `(.*)`, and restart it")


@contextlib.contextmanager
def production(drilled=True, **settings):
    """An installation as on the production page: three HSMs, both stores on another file system, and a drill."""
    with tempfile.TemporaryDirectory(dir="/dev/shm") as other:
        for name in ("backup", "trail"):
            os.mkdir(f"{other}/{name}")
            settings[name] = {"url": f"file://{other}/{name}"}
        with Cloud(**{"hsms": {"service_hsms": 3}} | settings) as cloud:
            wait_for_text(cloud, "3 of 3 HSMs healthy")
            wait_until_shipped(cloud)
            if drilled:
                drill(cloud)
                wait_for_text(cloud, CLEAN)
            yield cloud


def text(cloud):
    return cloud.command("status", check=False).stdout


def wait_for_text(cloud, words):
    wait_for(lambda: words in text(cloud) or time.sleep(0.4), lambda: f"{words}\n{text(cloud)}")


def wait_for_causes(cloud, *ids, **options):
    """Waits until exactly these findings follow from no other."""

    def causes():
        return sorted(it["id"] for it in status(cloud)["findings"] if "follows_from" not in it)

    wait_for(lambda: causes() == sorted(ids) or time.sleep(0.4), lambda: f"{ids}\n{text(cloud)}", **options)


def open_findings(report):
    """Leaves out those that most tests' installations have."""
    return [it for it in report["findings"] if it["id"] not in ("store_beside_hsms", "drill_missing", "drill_failed")]


def status(cloud):
    return json.loads(cloud.command("status", "--json", check=False).stdout)


def finding(cloud, words):
    return next((it for it in status(cloud)["findings"] if words in it["summary"]), None)


def wait_for_finding(cloud, words):
    return wait_for(lambda: finding(cloud, words), lambda: cloud.command("status", check=False).stdout)


def paste(cloud, line, env=None, shell=("sh", "-c")):
    """Runs a printed line in a shell without a terminal, with every recovery key in place of RECOVERY_KEY."""
    with tempfile.NamedTemporaryFile(dir="/dev/shm") as keys:
        keys.write(b"".join(it.read_bytes() for it in sorted(cloud.directory.glob("*.key"))))
        keys.flush()
        filled = line.replace("RECOVERY_KEY", keys.name)
        done = run(*shell, filled, input="", check=False, env={"PATH": f"{BIN}:{os.environ['PATH']}"} | (env or {}))
    print(f"{line} => {done.returncode}\n{done.stdout}{done.stderr}")
    return done


def printed_steps(cloud):
    """The labels and texts of the steps that `status` prints, by each finding's first line."""
    findings = cloud.command("status", check=False).stdout.split("\n\n")[2:]
    return {it.splitlines()[0]: re.findall(r"^  (Run|Do|The owner runs|Choice): (.*)$", it, re.MULTILINE) for it in findings}


def wait_for_lines(cloud, words, label="Run"):
    """The commands that `status` prints for a finding."""

    def lines():
        return [text for head, steps in printed_steps(cloud).items() if words in head for kind, text in steps if kind == label]

    return wait_for(lines, lambda: cloud.command("status", check=False).stdout)


def is_current(state, since):
    """Whether the checks and every stream's backup have run after that time."""
    streams = state["backup"]["streams"].values() if state["backup"] else []
    lags = [it["lag_seconds"] for it in streams]
    checked = state["checks"] and state["checks"]["keys"]["began"] > since * 1000
    return checked and all(lag is not None and lag < time.time() - since for lag in lags)


def remedy_of(printed):
    """Leaves out advice that the tests have no use for."""
    steps = []
    for label, line in printed:
        if label in ("Run", "Choice"):
            steps.append({"do": "run", "command": shlex.split(line), "line": line})
        elif label == "The owner runs":
            steps.append({"do": "ask_customer", "command": shlex.split(line)})
        elif line == "stop the front ends":
            steps.append({"do": "stop_front_ends"})
        elif found := CONFIGURE_HOST.fullmatch(line):
            steps.append({"do": "repair_host", "address": found[1], "line": found[2]})
    return steps


class PastingOperator(Operator):
    """Runs each line in a shell, exactly as `status` prints it. `customer` is called with the owner's commands."""

    patience_seconds, repeat_seconds, settle_seconds, clean_seconds = 2, 15, 3, 6

    def __init__(self, cloud, customer, lasting=()):
        self.cloud, self.customer, self.began, self.output = cloud, customer, time.time(), ""
        self.lasting = lasting

    def read(self):
        if self.cloud.front_end.process.poll() is not None:
            self.cloud.front_end.start(wait=False)
        time.sleep(1)
        asked, report = time.time(), status(self.cloud)
        findings = [it for it in open_findings(report) if it["id"] not in self.lasting]
        # No clone runs here, so a choice is right if nothing else is offered.
        offered = [steps for head, steps in printed_steps(self.cloud).items() if "drill" not in head] if findings else []
        chosen = [[step for step in it if step[0] != "Choice"] or it[:1] for it in offered]
        remedies = [remedy_of(it) for it in chosen if any(label != "Do" or CONFIGURE_HOST.fullmatch(line) for label, line in it)]
        if remedies:
            print([it["summary"] for it in findings])
        return Reading(asked, not findings and is_current(report["state"], self.began), remedies)

    def run(self, step):
        if line := step.get("line"):
            self.output += paste(self.cloud, line + " --yes" * (" accept-loss" in line)).stdout
        else:
            self.cloud.command(*step["command"][1:])

    def do_by_hand(self, step):
        host = self.cloud.host(step["address"])
        host.configure(paste(self.cloud, step["line"]).stdout)
        host.kill()
        host.start()

    def ask_customer(self, command):
        self.customer(command)
        return True

    @contextlib.contextmanager
    def front_ends_down(self):
        """The next reading starts it again."""
        self.cloud.front_end.kill()
        yield


def carry_out(cloud, printed, customer):
    PastingOperator(cloud, customer).carry_out(remedy_of(printed))


def follow_status(cloud, customer=None, timeout=300, lasting=()):
    """Starts the front end, and pastes what `status` prints until every finding is `lasting`. Returns their output."""
    operator = PastingOperator(cloud, customer, lasting)
    assert operator.follow(timeout), (last := cloud.command("status", check=False)).stdout + last.stderr + logs(cloud)[-3000:]
    return operator.output

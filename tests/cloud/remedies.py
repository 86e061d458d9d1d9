"""An operator who knows only what `status` says."""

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

CLEAN = "Keys served: yes. Keys safe: yes. Nothing to do."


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
    """Runs a printed line in a shell, and types the path of every recovery key if it asks."""
    keyboard, terminal = os.openpty()
    with open(keyboard, "w") as typed, open(terminal) as stdin:
        print(*sorted(cloud.directory.glob("*.key")), "", sep="\n", file=typed, flush=True)
        done = run(*shell, line, stdin=stdin, check=False, env={"PATH": f"{BIN}:{os.environ['PATH']}"} | (env or {}))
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


def carry_out(cloud, steps, customer):
    output = ""
    for label, text in steps:
        if label in ("Run", "Choice"):
            output += paste(cloud, text + " --yes" * (" accept-loss" in text)).stdout
            if " restore conflicts" in text:
                cloud.command("restore", "resolve", "--all", "--keep")
        elif text == "stop the front ends":
            cloud.front_end.kill()
        elif label == "The owner runs":
            customer(shlex.split(text))
    return output


def is_current(state, since):
    """Whether the checks and every stream's backup have run after that time."""
    streams = state["backup"]["streams"].values() if state["backup"] else []
    lags = [it["lag_seconds"] for it in streams]
    checked = state["checks"] and state["checks"]["keys"]["began"] > since * 1000
    return checked and all(lag is not None and lag < time.time() - since for lag in lags)


def follow_status(cloud, customer=None, timeout=300):
    """Starts the front end, and pastes what `status` prints until there is no finding. Returns their output."""
    began, output, named, clean = time.time(), "", {}, None
    while clean is None or time.time() < clean + 5:
        if cloud.front_end.process.poll() is not None:
            cloud.front_end.start(wait=False)
        time.sleep(1)
        done = cloud.command("status", "--json", check=False)
        assert time.time() < began + timeout, cloud.command("status", check=False).stdout + done.stderr + logs(cloud)[-3000:]
        report = json.loads(done.stdout)
        findings = open_findings(report)
        clean = (clean or time.time()) if not findings and is_current(report["state"], began) else None
        # No clone runs here, so a choice is right if nothing else is offered.
        offered = [steps for head, steps in printed_steps(cloud).items() if "drill" not in head] if findings else []
        remedies = [[step for step in it if step[0] != "Choice"] or it[:1] for it in offered]
        remedies = [json.dumps(it) for it in remedies if any(label != "Do" for label, _ in it)]
        # A finding can outlast its remedy by a poll.
        named = {it: named.get(it, time.time() + 2) for it in remedies}
        if due := next((it for it in remedies if named[it] < time.time()), None):
            print([it["summary"] for it in findings])
            output += carry_out(cloud, json.loads(due), customer)
            named = {due: time.time() + 15}
    return output

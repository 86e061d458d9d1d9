"""An operator who knows only what `status` says."""

import json
import re
import time

from backup_store import logs
from processes import wait_for

# Every directory store of these tests has it.
SAME_DISK = "The backup store is on the HSMs' file system, so one loss or rollback takes both."


def status(cloud):
    return json.loads(cloud.command("status", "--json", check=False).stdout)


def finding(cloud, words):
    return next((it for it in status(cloud)["findings"] if words in it["summary"]), None)


def wait_for_finding(cloud, words):
    return wait_for(lambda: finding(cloud, words), lambda: cloud.command("status", check=False).stdout)


def run_remedy(cloud, command):
    """Passes every recovery key, and returns the output."""
    keys = [word for key in sorted(cloud.directory.glob("*.key")) for word in ("--recovery-key", key)][1:]
    values = {"RECOVERY_KEY": keys, "BACKUP_URL": [cloud.settings.get("backup", {}).get("url")]}
    done = cloud.command(*(it for word in command[1:] for it in values.get(word, [word])), check=False)
    print(*command, f"=> {done.returncode}\n{done.stdout}{done.stderr}")
    return done.stdout


def carry_out(cloud, steps, customer):
    output = ""
    for step in steps:
        if step["do"] == "run":
            output += run_remedy(cloud, step["command"])
        elif step["do"] == "stop_front_ends":
            cloud.front_end.kill()
        elif step["do"] == "ask_customer":
            customer(step["command"])
    return output


def is_current(state, since):
    """Whether the checks and every stream's backup have run after that time."""
    streams = state["backup"]["streams"].values() if state["backup"] else []
    lags = [it["lag_seconds"] for it in streams]
    checked = state["checks"] and state["checks"]["keys"]["began"] > since * 1000
    return checked and all(lag is not None and lag < time.time() - since for lag in lags)


def follow_status(cloud, customer=None, timeout=300):
    """Starts the front end, and follows the remedies until there is no finding. Returns their output."""
    began, output, named, clean = time.time(), "", {}, None
    while clean is None or time.time() < clean + 5:
        if cloud.front_end.process.poll() is not None:
            cloud.front_end.start(wait=False)
        time.sleep(1)
        done = cloud.command("status", "--json", check=False)
        assert time.time() < began + timeout, cloud.command("status", check=False).stdout + done.stderr + logs(cloud)[-3000:]
        if not done.stdout:
            # Without credentials it knows only what to run.
            for command in re.findall(r"`(casemate-cloud restore .*?)`", done.stderr):
                output += run_remedy(cloud, command.split())
            continue
        report = json.loads(done.stdout)
        findings = [it for it in report["findings"] if it["summary"] != SAME_DISK]
        clean = (clean or time.time()) if not findings and is_current(report["state"], began) else None
        # No clone runs here, so the first choice is the right one.
        remedies = [it["remedy"] or it.get("choices", [])[:1] for it in findings]
        remedies = [json.dumps(it) for it in remedies if any(step["do"] in ("run", "ask_customer") for step in it)]
        # A finding can outlast its remedy by a poll.
        named = {it: named.get(it, time.time() + 2) for it in remedies}
        if due := next((it for it in remedies if named[it] < time.time()), None):
            print([it["summary"] for it in findings])
            output += carry_out(cloud, json.loads(due), customer)
            named = {due: time.time() + 15}
    return output

"""Waits until a front end serves, or until the installation is also redundant, upgraded and backed up."""

import time
from typing import Any

from ansible.module_utils.casemate_cloud import describe, redundant, serving
from ansible.module_utils.casemate_system import StepError, retry, serve


def settled(since: float) -> dict[str, Any]:
    report = redundant()
    state = report["state"]
    streams = (state["backup"] or {}).get("streams", {})
    lags = {name: streams.get(name, {}).get("lag_seconds") for name in [*streams, *state["service_clusters"]]}
    faults = [f"The backup of {name} is behind." for name, lag in lags.items() if lag is None or lag > time.monotonic() - since]
    faults += [f"{it['address']} runs {it['version']}." for it in state["hosts"] if it["state"] == "running" and it["version"] != state["version"]]
    if faults or any(it["severity"] != "warning" for it in report["findings"]):
        raise StepError(" ".join(faults + [describe(it) for it in report["findings"]]))
    return report


def wait(state: str) -> dict[str, Any]:
    start = time.monotonic()
    report = retry(serving if state == "serving" else lambda: settled(start))
    return {"findings": [describe(it) for it in report["findings"]], "last_drill": (report["state"]["checks"] or {}).get("last_drill")}


if __name__ == "__main__":
    serve(wait, state={"choices": ["serving", "settled"], "required": True})

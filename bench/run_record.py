"""The outputs of one run of the benchmarks: one build, on one quiet machine."""

import hashlib
import json
import os
import platform
import re
import subprocess
import time
from pathlib import Path

PROGRAMS = ["casemate", "casemate-hsmd", "casemate-cloud", "casemate-gateway", "casemate-bench", "libcasemate_pkcs11.so", "libcasemate_jni.so"]
BUSY_CORES_MAX, QUIET_WAIT_SECONDS = 0.3, 60
Identity = dict[str, str | int | bool]


class Refused(Exception):
    """A measurement would not be comparable with the others."""


def output_of(*command: str | Path) -> str:
    return subprocess.check_output(command, text=True, cwd=Path(__file__).parent).strip()


def identify(programs: Path, quick: bool) -> Identity:
    """What all parts of a run have in common. A build is known by its files, so a commit to the manual does not end a run."""
    build = hashlib.sha256()
    for file in [*(programs / name for name in PROGRAMS), *sorted(Path(__file__).parents[1].glob("java/*/src/main/**/*.java"))]:
        build.update(file.read_bytes())
    model = re.search(r"model name\s*: (.*)", Path("/proc/cpuinfo").read_text())
    return {
        "build": build.hexdigest(),
        "version": output_of(programs / "casemate", "--version").split()[1],
        "quick": quick,
        "host": platform.node(),
        "kernel": platform.release(),
        "processor": re.sub(r"\((R|TM)\)", "", model[1]) if model else platform.machine(),
        "cores": len(os.sched_getaffinity(0)),
    }


def busy_seconds() -> float:
    user, nice, system = map(int, Path("/proc/stat").read_text().split()[1:4])
    return (user + nice + system) / os.sysconf("SC_CLK_TCK")


def wait_until_quiet() -> None:
    for _ in range(QUIET_WAIT_SECONDS):
        before = busy_seconds()
        time.sleep(1)
        if (cores := busy_seconds() - before) <= BUSY_CORES_MAX:
            return
    raise Refused(f"Other programs keep {cores:.1f} cores busy. Repeat the command when the machine is quiet.")


class Record:
    def __init__(self, file: Path, identity: Identity) -> None:
        saved = json.loads(file.read_text()) if file.exists() else {}
        self.file = file
        self.identity: Identity = saved.get("identity", identity)
        self.commit: str = saved.get("commit") or output_of("git", "describe", "--always", "--dirty", "--exclude=*")
        self.outputs: dict[str, str] = saved.get("outputs", {})
        self.missed: list[str] = saved.get("missed", [])
        self.require(identity)

    @property
    def description(self) -> str:
        text = "version {version} (commit `{commit}`) on {cores} cores ({processor})".format(commit=self.commit, **self.identity)
        return f"{text}, in quick mode" if self.identity["quick"] else text

    def require(self, identity: Identity) -> None:
        if changed := [key for key, value in identity.items() if self.identity.get(key) != value]:
            raise Refused(f"The recorded run differs in: {', '.join(changed)}. To start a new run, delete {self.file}.")

    def add(self, part: str, output: str, passed: bool, identity: Identity) -> None:
        self.require(identity)
        self.outputs[part] = output
        self.missed = [it for it in self.missed if it != part] + ([] if passed else [part])
        self.file.parent.mkdir(exist_ok=True)
        pending = self.file.with_suffix(".new")
        pending.write_text(json.dumps({"identity": self.identity, "commit": self.commit, "missed": self.missed, "outputs": self.outputs}, indent=1))
        pending.replace(self.file)

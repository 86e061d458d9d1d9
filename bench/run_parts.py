"""Runs benchmarks. Without a PART, it completes the recorded run, and generates the manual's figures from it.

Other options go to each PART, and `bench/run PART --help` lists them. If CASEMATE_BIN is set, a PART uses those programs.
A missed target is only reported. Exits with 1 if a part fails or `regression` finds one, and with 2 if it refuses to record.
"""

import argparse
import os
import shlex
import subprocess
import sys
import time
from pathlib import Path

import charts
import figures
from run_record import Record, Refused, identify, wait_until_quiet
from turns import ROUNDS
from verdict import MISSED

ROOT = Path(__file__).resolve().parents[1]
PAGE = "docs/reference/performance.md"
# The parts in figures.TABLES are published. The others only check their targets.
PARTS = {
    "zones": "python bench/three_zones.py",
    "pkcs11": f"casemate-bench --threads 1,2,32 --seconds 0.5 --rounds {ROUNDS} --no-scenarios",
    "hsms": "casemate-bench --no-cells --scenarios quotas",
    "cluster": "casemate-bench --no-cells --scenarios log-in,connections,many-keys,durable",
    "java": "bench/java",
    "vault": "python bench/versus_vault.py",
    "kms": "python bench/kms.py",
    "front-ends": "python bench/front_ends.py",
    "kmip": "python bench/kmip_load.py",
    "fairness": "python bench/fairness.py --only isolation",
    "backup": "python bench/backup.py",
    "scaling": "casemate-bench --scaling",
    "footprint": "python bench/footprint.py",
    "regression": "python bench/regression.py",
    "core": "casemate-bench",
    "jobs": "python bench/jobs.py",
    "tls": "bench/tls",
    "cloud": "python bench/cloud.py",
    "dev-run": "python bench/dev_run.py",
    "distant-hsms": "python bench/distant_hsms.py",
    "million": "python bench/million.py",
    "catch-up-memory": "python bench/catch_up_memory.py",
    "xks": "python bench/xks.py",
    "external-keys": "python bench/external_keys.py",
    "concurrent-writes": "python bench/fairness.py --only writes",
    "checks": "python bench/checks.py",
    "relay": "python bench/relayed_signing.py",
    "console": "python bench/console.py",
    "tenants": "python bench/tenants.py",
    "grants": "python bench/grants.py",
    "writers": "python bench/writers.py",
}
# The lists of Debian packages that a part needs beyond those of the tests.
PACKAGES = {"console": "tests/cloud/packages.txt", "regression": "bench/packages.txt", "tls": "tests/clients/guides/slow-packages.txt"}
# The parts in Python use the tests' modules. Their clients must find no proxy, no real credentials and no metadata service.
PYTHON_ENVIRONMENT = {
    "PYTHONPATH": f"{ROOT}/tests/cloud:{ROOT}/tests/gateway",
    "NO_PROXY": "*",
    "no_proxy": "*",
    "AWS_EC2_METADATA_DISABLED": "true",
    "AWS_CONFIG_FILE": os.devnull,
    "AWS_SHARED_CREDENTIALS_FILE": os.devnull,
    "CHECKPOINT_DISABLE": "1",
}


def prepare(parts: list[str], quick: bool) -> Path:
    """Installs and builds what the parts need, and returns the programs' directory. A recorded run always builds its own."""
    target, named = Path(os.environ["CARGO_TARGET_DIR"]), os.environ.get("CASEMATE_BIN")
    if quick:
        return Path(named or target / "debug")
    for part in PACKAGES.keys() & parts:
        subprocess.run(["tests/support/setup/install", PACKAGES[part]], check=True)
    if named and parts:
        return Path(named)
    subprocess.run(["make", "release", "ALSO=jni bench"], check=True)
    return target / "release"


def environment(part: str) -> dict[str, str]:
    path = [os.environ["CASEMATE_BIN"], os.environ["PATH"], "/usr/sbin"]
    if part in ("zones", "vault"):
        path.append(subprocess.check_output(["tests/support/setup/conda", "vault", "vault=2.0.1"], text=True).strip() + "/bin")
    return os.environ | {"PATH": ":".join(path)} | (PYTHON_ENVIRONMENT if PARTS[part].startswith("python ") else {})


def measure(part: str, arguments: list[str]) -> tuple[str, int]:
    """Returns the part's output and its exit code."""
    print(f"== {part}", flush=True)
    start = time.monotonic()
    done = subprocess.run([*PARTS[part].split(), *arguments], env=environment(part), stdout=subprocess.PIPE, text=True, check=False)
    print(f"{done.stdout}== {part} took {time.monotonic() - start:.0f} s", flush=True)
    return done.stdout, done.returncode


def publish(record: Record, root: Path) -> None:
    """A quick run's pages go beside its record, never into the manual."""
    destination = record.file.parent if record.identity["quick"] else root
    pages = figures.pages(record.outputs, record.description)
    files = {name: figures.fill((root / name).read_text(), own) for name, own in pages.items()}
    files |= {f"docs/charts/{name}.svg": picture for name, picture in charts.of_page(files[PAGE]).items()}
    for name, text in files.items():
        (destination / name).parent.mkdir(parents=True, exist_ok=True)
        (destination / name).write_text(text)
        print(f"wrote {destination / name}")


def complete_run(programs: Path, quick: bool, again: list[str]) -> dict[str, int]:
    """Returns the exit code of each part that failed or missed a target."""
    record = Record(programs.parent / ("bench-quick" if quick else "bench") / "run.json", identify(programs, quick))
    failed = []
    for part in figures.TABLES:
        if part in record.outputs and part not in again:
            print(f"== {part} is recorded")
            continue
        if not quick:
            wait_until_quiet()
        output, code = measure(part, ["--quick"] if quick else [])
        if code in (0, MISSED) and has_figures(part, output):
            record.add(part, output, code == 0, identify(programs, quick))
        else:
            failed.append(part)
    if failed:
        print(f"No page was written. Repeat the command to measure: {' '.join(failed)}")
    else:
        publish(record, ROOT)
    return dict.fromkeys(record.missed, MISSED) | dict.fromkeys(failed, 1)


def has_figures(part: str, output: str) -> bool:
    try:
        return part not in figures.TABLES or bool(figures.TABLES[part](output))
    except figures.Missing as error:
        print(f"{part}: {error}", file=sys.stderr)
        return False


def run_alone(part: str, arguments: list[str]) -> int:
    output, code = measure(part, arguments)
    return code or int(arguments == ["--quick"] and not has_figures(part, output))


def report(codes: dict[str, int]) -> int:
    """Names the parts that missed a target or failed, and returns the run's exit code."""
    if missed := [part for part, code in codes.items() if code == MISSED]:
        print(f"Missed a target: {' '.join(missed)}")
    if failed := [part for part, code in codes.items() if code not in (0, MISSED)]:
        print(f"Failed: {' '.join(failed)}")
    return int(bool(failed))


def main() -> int:
    parser = argparse.ArgumentParser("bench/run", description=__doc__, add_help=False, allow_abbrev=False)
    parser.add_argument("-h", "--help", action="store_true", help="show this help, or that of each PART")
    parser.add_argument("--quick", action="store_true", help="short measurements, which are neither judged nor published")
    parser.add_argument("--again", nargs="+", default=[], choices=figures.TABLES, metavar="PART", help="replace these parts of the recorded run")
    parser.add_argument("--arguments", type=shlex.split, default=[], help="passed to each PART, or else to `core`")
    parser.add_argument("parts", nargs="*", metavar="PART", help=f"run without recording: all, {', '.join(PARTS)}")
    options, others = parser.parse_known_args()
    parts = list(PARTS) if options.parts == ["all"] else options.parts or (["core"] if options.arguments else [])
    if not set(parts) <= set(PARTS):
        parser.error(f"the parts are: {', '.join(PARTS)}")
    if others and not parts:
        parser.error(f"name the PART that takes {others[0]}")
    if options.help and not parts:
        parser.print_help()
        return 0
    programs = prepare(parts, options.quick or options.help).resolve()
    os.environ["CASEMATE_BIN"] = str(programs)
    if parts:
        arguments = options.arguments + others + ["--quick"] * options.quick + ["--help"] * options.help
        return report({it: run_alone(it, arguments) for it in parts})
    try:
        return report(complete_run(programs, options.quick, options.again))
    except Refused as error:
        parser.exit(2, f"{error}\n")


if __name__ == "__main__":
    sys.exit(main())

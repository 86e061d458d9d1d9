"""Runs benchmarks. Without a PART, it completes the recorded run, and generates the manual's figures from it.

Other options go to each PART, and `bench/run PART --help` lists them. If CASEMATE_BIN is set, a PART uses those programs.
Exits with 1 if a part fails or misses a target, and with 2 if it refuses to record.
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

ROOT = Path(__file__).resolve().parents[1]
PAGE = "docs/performance.md"
# The parts in figures.TABLES are published. The others only check their targets.
PARTS = {
    "pkcs11": "casemate-bench --threads 1,2,32 --seconds 0.5 --no-scenarios",
    "hsms": "casemate-bench --no-cells --scenarios quotas",
    "cluster": "casemate-bench --no-cells --scenarios log-in,connections,many-keys,durable",
    "java": "bench/java",
    "vault": "python bench/versus_vault.py",
    "kms": "python bench/kms.py",
    "front-ends": "python bench/front_ends.py",
    "kmip": "python bench/kmip_load.py",
    "fairness": "python bench/fairness.py --only isolation",
    "backup": "python bench/backup.py",
    "regression": "python bench/regression.py",
    "core": "casemate-bench",
    "nginx": "bench/nginx",
    "cloud": "python bench/cloud.py",
    "dev-run": "python bench/dev_run.py",
    "zones": "python bench/distant_hsms.py",
    "million": "python bench/million.py",
    "xks": "python bench/xks.py",
    "external-keys": "python bench/external_keys.py",
    "concurrent-writes": "python bench/fairness.py --only writes",
    "checks": "python bench/checks.py",
    "relay": "python bench/relayed_signing.py",
    "console": "python bench/console.py",
    "tenants": "python bench/tenants.py",
    "grants": "python bench/grants.py",
    "writers": "python bench/writers.py",
    "footprint": "python bench/footprint.py",
}
# The lists of Debian packages that a part needs beyond those of the tests.
PACKAGES = {"console": "tests/cloud/packages.txt", "regression": "bench/packages.txt"}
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
    if part == "vault":
        path.append(subprocess.check_output(["tests/support/setup/conda", "vault", "vault=2.0.1"], text=True).strip() + "/bin")
    return os.environ | {"PATH": ":".join(path)} | (PYTHON_ENVIRONMENT if PARTS[part].startswith("python ") else {})


def measure(part: str, arguments: list[str]) -> tuple[str, bool]:
    """Returns the part's output, and whether it passed."""
    print(f"== {part}", flush=True)
    start = time.monotonic()
    done = subprocess.run([*PARTS[part].split(), *arguments], env=environment(part), stdout=subprocess.PIPE, text=True, check=False)
    print(f"{done.stdout}== {part} took {time.monotonic() - start:.0f} s", flush=True)
    return done.stdout, done.returncode == 0


def publish(record: Record, root: Path) -> None:
    """A quick run's pages go beside its record, never into the manual."""
    destination = record.file.parent if record.identity["quick"] else root
    blocks = figures.blocks(record.outputs, record.description)
    pages = {"README.md": {"headlines": blocks.pop("headlines")}, PAGE: blocks}
    files = {name: figures.fill((root / name).read_text(), own) for name, own in pages.items()}
    files |= {f"docs/charts/{name}.svg": picture for name, picture in charts.of_page(files[PAGE]).items()}
    for name, text in files.items():
        (destination / name).parent.mkdir(parents=True, exist_ok=True)
        (destination / name).write_text(text)
        print(f"wrote {destination / name}")


def complete_run(programs: Path, quick: bool, again: list[str]) -> list[str]:
    """Returns the parts that failed or missed a target."""
    record = Record(programs.parent / ("bench-quick" if quick else "bench") / "run.json", identify(programs, quick))
    failed = []
    for part in figures.TABLES:
        if part in record.outputs and part not in again:
            print(f"== {part} is recorded")
            continue
        if not quick:
            wait_until_quiet()
        output, passed = measure(part, ["--quick"] if quick else [])
        # A missed target and a crash have the same exit code, but only the first leaves all figures.
        if has_figures(part, output):
            record.add(part, output, passed, identify(programs, quick))
        else:
            failed.append(part)
    if failed:
        print(f"No page was written. Repeat the command to measure: {' '.join(failed)}")
    else:
        publish(record, ROOT)
    return failed + record.missed


def has_figures(part: str, output: str) -> bool:
    try:
        return part not in figures.TABLES or bool(figures.TABLES[part](output))
    except figures.Missing as error:
        print(f"{part}: {error}", file=sys.stderr)
        return False


def passes(part: str, arguments: list[str]) -> bool:
    output, passed = measure(part, arguments)
    return passed and (arguments != ["--quick"] or has_figures(part, output))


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
        failed = [it for it in parts if not passes(it, arguments)]
    else:
        try:
            failed = complete_run(programs, options.quick, options.again)
        except Refused as error:
            parser.exit(2, f"{error}\n")
    if failed:
        print(f"Failed, or missed a target: {' '.join(failed)}")
    return int(bool(failed))


if __name__ == "__main__":
    sys.exit(main())

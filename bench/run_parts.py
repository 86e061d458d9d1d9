"""Runs benchmarks. Without a PART, it completes the recorded run, and generates the manual's figures from it.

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
    "vault": "bench/vault",
    "kms": "bench/kms",
    "front-ends": "bench/front-ends",
    "kmip": "bench/kmip",
    "fairness": "bench/fairness --only isolation",
    "backup": "bench/backup",
    "regression": "bench/regression",
    "core": "casemate-bench",
    "nginx": "bench/nginx",
    "cloud": "python bench/cloud.py",
    "dev-run": "python bench/dev_run.py",
    "zones": "bench/zones",
    "million": "bench/million",
    "xks": "bench/xks",
    "external-keys": "bench/external-keys",
    "concurrent-writes": "bench/fairness --only writes",
    "checks": "bench/checks",
    "relay": "bench/relay",
    "console": "bench/console",
    "tenants": "bench/tenants",
    "grants": "bench/grants",
    "writers": "bench/writers",
}


def measure(part: str, arguments: list[str]) -> tuple[str, bool]:
    """Returns the part's output, and whether it passed."""
    print(f"== {part}", flush=True)
    start = time.monotonic()
    done = subprocess.run([*PARTS[part].split(), *arguments], stdout=subprocess.PIPE, text=True, check=False)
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
    parser = argparse.ArgumentParser("bench/run", description=__doc__)
    parser.add_argument("--quick", action="store_true", help="short measurements, which are neither judged nor published")
    parser.add_argument("--again", nargs="+", default=[], choices=figures.TABLES, metavar="PART", help="replace these parts of the recorded run")
    parser.add_argument("--arguments", type=shlex.split, default=[], help="passed to each PART, or else to `core`")
    parser.add_argument("parts", nargs="*", metavar="PART", help=f"run without recording: all, {', '.join(PARTS)}")
    options = parser.parse_args()
    parts = list(PARTS) if options.parts == ["all"] else options.parts or (["core"] if options.arguments else [])
    if not set(parts) <= set(PARTS):
        parser.error(f"the parts are: {', '.join(PARTS)}")
    if parts:
        failed = [it for it in parts if not passes(it, options.arguments + (["--quick"] if options.quick else []))]
    else:
        try:
            failed = complete_run(Path(os.environ["CASEMATE_BIN"]), options.quick, options.again)
        except Refused as error:
            parser.exit(2, f"{error}\n")
    if failed:
        print(f"Failed, or missed a target: {' '.join(failed)}")
    return int(bool(failed))


if __name__ == "__main__":
    sys.exit(main())

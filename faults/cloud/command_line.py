"""Runs the whole cloud under random faults, or checks saved histories again. Exits with 1 if there is a finding."""

import argparse
import multiprocessing
import shutil
import signal
import sys
from pathlib import Path

import report
import schedule
import seed_run
from checker import check
from history import History
from injection import KINDS
from store_server import store_server


def kinds(text: str) -> list[str]:
    if unknown := [it for it in text.split(",") if it not in KINDS]:
        raise argparse.ArgumentTypeError(f"unknown kind {unknown[0]!r}; choose from {', '.join(KINDS)}")
    return list(dict.fromkeys(text.split(",")))


def arguments(words: list[str]) -> argparse.Namespace:
    parser = argparse.ArgumentParser("faults/cloud/run", description=__doc__)
    seeds = parser.add_mutually_exclusive_group()
    seeds.add_argument("--seeds", type=int, nargs="+", metavar="SEED", help="they run side by side (default: fresh ones)")
    seeds.add_argument("--runs", type=int, default=1, metavar="COUNT", help="the number of fresh seeds (default: 1)")
    parser.add_argument("--minutes", type=float, default=10, help="no round starts later; a last restore follows (default: 10)")
    parser.add_argument("--kinds", type=kinds, default=list(KINDS), help=f"the faults, with commas between them: {', '.join(KINDS)}")
    parser.add_argument("--without", type=kinds, default=[], metavar="KINDS", help="leave these out, as in a schedule from before they existed")
    parser.add_argument("--output", type=Path, required=True, metavar="DIRECTORY", help="for histories and logs (default: target/faults)")
    parser.add_argument("--check", type=Path, nargs="+", metavar="HISTORY", help="run nothing, and check these files")
    parser.add_argument("--report", type=Path, metavar="PAGE", help="write a report in Markdown")
    given = parser.parse_args(words)
    if given.runs < 1:
        parser.error("--runs must be at least 1")
    given.kinds = [it for it in given.kinds if it not in given.without]
    if not given.kinds:
        parser.error("--without leaves no fault")
    given.seeds = given.seeds or schedule.fresh_seeds(given.runs)
    return given


def run_seeds(given: argparse.Namespace) -> list[Path]:
    """Returns the histories. The runs share one S3 server."""
    print("seeds:", *given.seeds, flush=True)
    directories = {seed: given.output / f"cloud-{seed}" for seed in given.seeds}
    with store_server() as (backup, keys):
        workers = []
        try:
            for seed, directory in directories.items():
                shutil.rmtree(directory, ignore_errors=True)
                directory.mkdir(parents=True)
                options = seed_run.Options(seed, given.minutes, given.kinds, directory, backup, keys)
                workers.append(multiprocessing.get_context("spawn").Process(target=seed_run.perform, args=[options]))
                workers[-1].start()
                print(f"seed {seed} writes its history and logs to {directory}", flush=True)
            for worker in workers:
                worker.join()
        except SystemExit:
            # Ctrl-C reaches the workers by itself.
            for worker in workers:
                worker.terminate()
            raise
        finally:
            for worker in workers:
                worker.join()
    return [directory / seed_run.HISTORY for directory in directories.values()]


def main() -> int:
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(1))
    given = arguments(sys.argv[1:])
    histories = [History.load(path) for path in given.check or run_seeds(given)]
    findings = [check(history) for history in histories]
    print(*map(report.summary, histories, findings), sep="\n\n")
    if given.report:
        given.report.write_text(report.page(histories, {name: kind.description for name, kind in KINDS.items()}))
    return int(any(findings))


if __name__ == "__main__":
    sys.exit(main())

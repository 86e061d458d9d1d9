"""Turns the benchmarks' outputs into the tables of performance.md and scaling.md in docs/reference, and the README's headlines. It does no I/O."""

import math
import re
from collections.abc import Callable
from statistics import median

BLOCK = re.compile(r"(<!-- bench:begin ([\w-]+) -->).*?(<!-- bench:end -->)", re.DOTALL)
CASEMATE, SOFTHSM = "Casemate over TLS", "SoftHSM2 in process"
SYSTEMS = ["AWS-LC in process", CASEMATE, SOFTHSM, "SoftHSM2 behind p11-kit"]
AGAINST_SOFTHSM, AGAINST_VAULT = "P-256 sign against SoftHSM2", "cpu of Encrypt with 64"
Rows = list[list[str]]
# The lowest and the highest of five rounds enclose the true median with a probability of 15/16.
ROUNDS_MIN = 5
# Rounds agree if none is further than this from their median.
AGREEMENT = 0.1
INCONCLUSIVE = "inconclusive"
# The installation that docs/reference/scaling.md projects.
KEYS, TENANTS, BACKUPS_KEPT = 100_000_000, 1000, 48


class Missing(Exception):
    """An output lacks a figure, or a page lacks the place for one."""


def read_table(output: str, heading: str) -> Rows:
    """The header and the rows of the table whose first heading begins with `heading`."""
    found = re.search(rf"^(\| {re.escape(heading)}.*\n)\| ---.*\n((?:\|.*\n?)+)", output, re.MULTILINE)
    if not found:
        raise Missing(f"there is no table '{heading}'")
    return [[cell.strip() for cell in line.split("|")[1:-1]] for line in (found[1] + found[2]).splitlines()]


def numbers(output: str, pattern: str) -> list[float]:
    """The numbers at each `#` of a pattern for one line, in which `…` skips text."""
    found = re.search(re.escape(pattern).replace(r"\#", r"(-?\d[\d,]*(?:\.\d+)?)").replace("…", ".*?"), output)
    if not found:
        raise Missing(f"no line matches '{pattern}'")
    return [float(it.replace(",", "")) for it in found.groups()]


def ratio(rounds: list[float], limit: float = math.inf) -> str | None:
    """What the ratios of alternating rounds support, if anything. `limit` is the highest ratio that is possible."""
    if len(rounds) < ROUNDS_MIN or min(rounds) > limit:
        return None
    low, middle, high = min(rounds), median(rounds), max(rounds)
    spread = max(middle - low, high - middle)
    agree = spread <= AGREEMENT * middle
    for mark in 1, limit:
        if low <= mark <= high:
            return f"about {mark:g}" if agree else None
    scale = 100 if middle < 2 else 10
    digits = round(math.log10(scale))

    def outward(bound: Callable[[float], int], value: float) -> str:
        return f"{bound(round(value * scale, 6)) / scale:.{digits}f}"

    return f"{middle:.{digits}f} ± {outward(math.ceil, spread)}" if agree else f"{outward(math.floor, low)} to {outward(math.ceil, high)}"


def read_ratio(output: str, name: str, limit: float = math.inf) -> str | None:
    """The `ratio` of a line such as `NAME, rounds: 20/10 21/11`."""
    found = re.search(rf"{re.escape(name)}, rounds:((?: [\d.]+/[\d.]+)+)", output)
    if not found:
        raise Missing(f"there are no rounds of '{name}'")
    pairs = [[float(it) for it in pair.split("/")] for pair in found[1].split()]
    return ratio([value / baseline for value, baseline in pairs], limit) if all(map(all, pairs)) else None


def ratio_cell(output: str, name: str, limit: float = math.inf) -> str:
    return read_ratio(output, name, limit) or INCONCLUSIVE


def table(rows: Rows, chart: str = "") -> str:
    header, *body = rows
    lines = [f"| {' | '.join(row)} |" for row in [header, ["---"] + ["---:"] * (len(header) - 1), *body]]
    return (f"<!-- chart: {chart} -->\n\n" if chart else "") + "\n".join(lines)


def results(output: str, *rows: tuple[str, ...]) -> str:
    """Each row has a name, and then either its result, or a pattern for `numbers` and the format of those numbers."""
    cells = ([name, rest[1].format(*numbers(output, rest[0])) if rest[1:] else rest[0]] for name, *rest in rows)
    return table([["measurement", "result"], *cells])


def best_rate(output: str, operation: str, system: str) -> float:
    return max((float(row[3]) for row in read_table(output, "operation") if (row[0], row[2]) == (operation, system)), default=0)


def zones(output: str) -> str:
    latencies, rates = (read_table(output, it) for it in ("median latency", "calls per second"))
    shares = [ratio_cell(output, f"{it}, Encrypt with new grants against without", limit=1) for it in rates[0][1:]]
    return table(latencies) + "\n\n" + table([*rates, ["the last row, relative to the one before", *shares]])


def pkcs11(output: str) -> str:
    if f"{CASEMATE}:" in output or not all(best_rate(output, "P-256 sign", it) for it in SYSTEMS):
        raise Missing("a measurement failed")
    read_ratio(output, AGAINST_SOFTHSM)
    rows = [["operation", *SYSTEMS, "latency, µs", "client + HSM CPU, µs"]]
    for operation in dict.fromkeys(row[0] for row in read_table(output, "operation")[1:]):
        rates = [best_rate(output, operation, it) for it in SYSTEMS]
        _, latency = numbers(output, f"| {operation} | 1 | {CASEMATE} | # | # |")
        *_, client, hsm = numbers(output, f"| {operation} | 32 | {CASEMATE} | # | # | # | # | # |")
        rows.append([operation, *(f"{it:,.0f}" if it else "–" for it in rates), f"{latency:,.0f}", f"{client:,.1f} + {hsm:,.1f}"])
    return table(rows, "pkcs11 4")


def hsms(output: str) -> str:
    rows = [["load", "one HSM", "three HSMs"]]
    for key in "RSA-2048", "P-256":
        for load in "one process of 32 threads", "12 single-threaded processes", "short-lived processes":
            name = f"{key} sign, three HSMs against one, {load}"
            three, one = numbers(output, f"{name}, rounds: …; # and # per second")
            rows.append([f"{key}, {load}", f"{one:,.0f}", f"{three:,.0f}"])
    return table(rows, "hsms 2")


def cluster(output: str) -> str:
    return results(
        output,
        ("login by ticket, and by password", "by password # ms) |…| # µs", "{1:,.0f} µs, {0:.0f} ms"),
        ("the HSM's memory for each of 5,000 connections, after one small request on each", "# KiB of the daemon's memory", "{:.0f} KiB"),
        ("with 100,000 AES keys: the HSM's memory", "memory of the daemon with…| # MiB", "{:.0f} MiB"),
        ("with 100,000 AES keys: start", "keys until ready…| # s", "{:.1f} s"),
        ("with 100,000 AES keys: search by label", "find by label among…| # µs", "{:,.0f} µs"),
        ("a new token key on three HSMs, one caller", "one durable key at a time…| # µs", "{:,.0f} µs"),
        ("new token keys on three HSMs, 64 callers", "durable AES keys per second…| # |", "{:,.0f} per second"),
        ("both, where an fsync takes 5 ms", "(# keys per second; a single one takes # ms)", "{1:.1f} ms, {0:,.0f} per second"),
    )


def java(output: str) -> str:
    rows = [[name, f"{float(rate):,.0f}"] for name, rate, *_ in read_table(output, "P-256 signing")[1:]]
    return table([["interface", "signatures per second"], *rows])


def kms(output: str) -> str:
    others = [name for name, *_ in read_table(output, "operation")[1:] if name not in ("Encrypt", "a fixed reply")]
    rows = [[it, ratio_cell(output, f"cpu of {it}")] for it in others]
    rows.append(["Encrypt with [the trail](../security/trail.md)", ratio_cell(output, "cpu of Encrypt with the trail")])
    (mebibytes,) = numbers(output, "peak memory…| # MiB")
    costs = table([["operation", "CPU time, relative to `Encrypt`"], *rows])
    return f"{costs}\n\nWith 100,000 keys, the front end's memory peaks at {mebibytes:.0f} MiB."


def fairness(output: str) -> str:
    floods = [[name.replace("all of the above", "all costly requests"), p99] for name, p99, _ in read_table(output, "one tenant sends")[1:]]
    return table([["that account floods with", "p99 of another account's `Encrypt`, ms"], *floods], "fairness 1")


def backup(output: str) -> str:
    return results(
        output,
        ("growth of the store by one new key", "one new key…| # kB", "{:.1f} kB"),
        ("CPU time of `Encrypt`, relative to that without backup", ratio_cell(output, "cpu of Encrypt with backup")),
        ("restore, including the check of all keys", "restore takes…| # s", "{:.0f} s"),
        ("a full backup: time, and added front-end memory", "a full backup…| # MiB, for # s", "{1:.0f} s, {0:.0f} MiB"),
    )


def vault(output: str) -> str:
    read_ratio(output, AGAINST_VAULT)
    return table(read_table(output, "operation"), "kms 1")


def front_ends(output: str) -> str:
    return results(output, ("`Encrypt` rate of two front ends against one", ratio_cell(output, "two against one", limit=2)))


def scaling(output: str) -> str:
    tables = "\n\n".join(table(read_table(output, it)) for it in ("operation", "HSMs"))
    return re.sub(r"\| (\d+)(?= \|)", lambda it: f"| {int(it[1]):,}", tables)


def footprint(output: str) -> str:
    (database,), (stored,) = (numbers(output, f"per symmetric KMS key: {it}, bytes: #") for it in ("database", "service cluster's backup"))
    sizes = {
        "database, with indexes": database,
        "one backup of each service cluster, taken hourly": stored,
        f"the {BACKUPS_KEPT} backups that are kept": stored * BACKUPS_KEPT,
    }
    keys = [[name, f"{size / 1e3:,.1f} kB", f"{size * KEYS / 1e9:,.0f} GB"] for name, size in sizes.items()]
    tenants = []
    for name, who in ("reconciler", "front end"), ("HSMs", "HSMs"):
        (cpu,), (memory,) = (numbers(output, f"per idle cluster of three: {who}, {it}: #") for it in ("CPU ms/s", "private bytes"))
        for resource, cost, units in ("CPU", cpu, ("ms per second", "cores")), ("private memory", memory / 1e6, ("MB", "GB")):
            # Each is a difference of two measurements, which noise can make negative.
            cells = [f"{cost:.1f} {units[0]}", f"{cost * TENANTS / 1e3:.1f} {units[1]}"] if cost > 0 else [INCONCLUSIVE] * 2
            tenants.append([f"{resource} of the {name}", *cells])
    headers = ["resource", "per key", f"at {KEYS / 1e6:.0f} million keys"], ["resource", "per cluster", f"at {TENANTS:,} tenants"]
    return "\n\n".join(table([header, *rows]) for header, rows in zip(headers, (keys, tenants), strict=True))


TABLES: dict[str, Callable[[str], str]] = {
    "zones": zones,
    "pkcs11": pkcs11,
    "hsms": hsms,
    "cluster": cluster,
    "java": java,
    "vault": vault,
    "kms": kms,
    "front-ends": front_ends,
    "kmip": lambda output: "\n\n".join(table(read_table(output, it)) for it in ("Get", "Locate")),
    "fairness": fairness,
    "backup": backup,
    "scaling": scaling,
    "footprint": footprint,
}
# The other parts are in docs/reference/performance.md.
ON_SCALING_PAGE = ["scaling", "footprint"]


def headlines(outputs: dict[str, str], description: str) -> str:
    signatures, (encryptions,) = best_rate(outputs["pkcs11"], "P-256 sign", CASEMATE), numbers(outputs["vault"], "| Casemate KMS, Encrypt | # |")
    speedup, cost = read_ratio(outputs["pkcs11"], AGAINST_SOFTHSM), read_ratio(outputs["vault"], AGAINST_VAULT)
    against_softhsm = f", {speedup} times as many as SoftHSM2" if speedup else ""
    against_vault = f", each at {cost} times the CPU time of Vault's transit engine" if cost else ""
    return (
        f"Measured with {description}, which clients and HSMs share:\n\n"
        f"- {round(signatures, -2):,.0f} P-256 signatures per second through PKCS#11{against_softhsm}.\n"
        f"- {round(encryptions, -2):,.0f} KMS encryptions per second{against_vault}."
    )


def pages(outputs: dict[str, str], description: str) -> dict[str, dict[str, str]]:
    """The blocks of each page."""
    tables = {part: render(outputs[part]) for part, render in TABLES.items()}
    of_scaling = {part: tables.pop(part) for part in ON_SCALING_PAGE}
    run = f"one run of {description}."
    return {
        "README.md": {"headlines": headlines(outputs, description)},
        "docs/reference/performance.md": tables | {"run": f"Except for [the build times](#building), all figures are from {run}"},
        "docs/reference/scaling.md": of_scaling | {"run": f"The measured figures are from {run}"},
    }


def fill(page: str, contents: dict[str, str]) -> str:
    """Replaces every block of a page, so that none keeps the figures of an earlier run."""
    if sorted(name for _, name, _ in BLOCK.findall(page)) != sorted(contents):
        raise Missing(f"the page must have exactly these blocks: {', '.join(contents)}")
    return BLOCK.sub(lambda it: f"{it[1]}\n\n{contents[it[2]]}\n\n{it[3]}", page)

"""Turns the benchmarks' outputs into the tables of docs/performance.md and the README's headlines. It does no I/O."""

import re
from collections.abc import Callable

BLOCK = re.compile(r"(<!-- bench:begin ([\w-]+) -->).*?(<!-- bench:end -->)", re.DOTALL)
CASEMATE, SOFTHSM = "Casemate over TLS", "SoftHSM2 in process"
SYSTEMS = ["AWS-LC in process", CASEMATE, SOFTHSM, "SoftHSM2 behind p11-kit"]
Rows = list[list[str]]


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


def table(rows: Rows, chart: str = "") -> str:
    header, *body = rows
    lines = [f"| {' | '.join(row)} |" for row in [header, ["---"] + ["---:"] * (len(header) - 1), *body]]
    return (f"<!-- chart: {chart} -->\n\n" if chart else "") + "\n".join(lines)


def results(output: str, *rows: tuple[str, str, str]) -> str:
    """Each row has a name, a pattern for `numbers`, and the format of those numbers."""
    return table([["measurement", "result"], *([name, form.format(*numbers(output, pattern))] for name, pattern, form in rows)])


def best_rate(output: str, operation: str, system: str) -> float:
    return max((float(row[3]) for row in read_table(output, "operation") if (row[0], row[2]) == (operation, system)), default=0)


def pkcs11(output: str) -> str:
    if f"{CASEMATE}:" in output or not all(best_rate(output, "P-256 sign", it) for it in SYSTEMS):
        raise Missing("a measurement failed")
    rows = [["operation", *SYSTEMS, "latency, µs", "client + HSM CPU, µs"]]
    for operation in dict.fromkeys(row[0] for row in read_table(output, "operation")[1:]):
        rates = [best_rate(output, operation, it) for it in SYSTEMS]
        _, latency = numbers(output, f"| {operation} | 1 | {CASEMATE} | # | # |")
        *_, client, hsm = numbers(output, f"| {operation} | 32 | {CASEMATE} | # | # | # | # | # |")
        rows.append([operation, *(f"{it:,.0f}" if it else "–" for it in rates), f"{latency:,.0f}", f"{client:,.1f} + {hsm:,.1f}"])
    return table(rows, "pkcs11 4")


def hsms(output: str) -> str:
    rows = [["load", "one HSM", "three HSMs", "ratio"]]
    for key in "RSA-2048", "P-256":
        for load in "one process of 32 threads", "12 single-threaded processes", "short-lived processes":
            three, one = numbers(output, f"{key} sign, three HSMs against one, {load}: # and # per second")
            rows.append([f"{key}, {load}", f"{one:,.0f}", f"{three:,.0f}", f"{three / one:.1f}"])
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
    (encrypt,) = numbers(output, "| Encrypt | # |")
    others = [it for it in read_table(output, "operation")[1:] if it[0] not in ("Encrypt", "a fixed reply")]
    rows = [[it[0], f"{numbers(it[1], '#')[0] / encrypt:.2f}", it[5]] for it in others]
    further = results(
        output,
        ("`Encrypt` rate with [the trail](security/trail.md) against without", "rate with the trail…| # |", "{:.2f}"),
        ("the front end's peak memory with 100,000 keys", "peak memory…| # MiB", "{:.0f} MiB"),
        ("CPU time of an idle front end and three HSMs", "idle CPU…| # ms", "{:.0f} ms per second"),
    )
    return table([["operation", "rate, relative to `Encrypt`", "CPU per request, relative to `Encrypt`"], *rows]) + "\n\n" + further


def fairness(output: str) -> str:
    floods = [[name.replace("all of the above", "all costly requests"), p99] for name, p99, _ in read_table(output, "one tenant sends")[1:]]
    name, cost, _ = max(read_table(output, "request")[1:], key=lambda row: float(row[1]))
    latencies = table([["that account floods with", "p99 of another account's `Encrypt`, ms"], *floods], "fairness 1")
    return f"That account's costliest request ({name}) takes {cost} ms of the front end's CPU time.\n\n{latencies}"


def backup(output: str) -> str:
    return results(
        output,
        ("growth of the store by one new key", "one new key…| # kB", "{:.1f} kB"),
        ("`Encrypt` rate with backup on against off", "of its rate | #, at", "{:.2f}"),
        ("restore, including the check of all keys", "restore takes…| # s", "{:.0f} s"),
        ("a full backup: time, and added front-end memory", "a full backup…| # MiB, for # s", "{1:.0f} s, {0:.0f} MiB"),
    )


TABLES: dict[str, Callable[[str], str]] = {
    "pkcs11": pkcs11,
    "hsms": hsms,
    "cluster": cluster,
    "java": java,
    "vault": lambda output: table(read_table(output, "operation"), "kms 1"),
    "kms": kms,
    "front-ends": lambda output: results(output, ("`Encrypt` rate of two front ends against one", "ratio: #", "{:.1f}")),
    "kmip": lambda output: "\n\n".join(table(read_table(output, it)) for it in ("Get", "Locate")),
    "fairness": fairness,
    "backup": backup,
}


def headlines(outputs: dict[str, str], description: str) -> str:
    ours, softhsm = (best_rate(outputs["pkcs11"], "P-256 sign", it) for it in (CASEMATE, SOFTHSM))
    (rate, cpu), (_, vault_cpu) = (numbers(outputs["vault"], f"| {it}, Encrypt | # | # |") for it in ("Casemate KMS", "Vault"))
    return (
        f"Measured with {description}, which clients and HSMs share:\n\n"
        f"- {round(ours, -2):,.0f} P-256 signatures per second through PKCS#11, {ours / softhsm:.1f} times as many as SoftHSM2.\n"
        f"- {round(rate, -2):,.0f} KMS encryptions per second, each at {cpu / vault_cpu:.0%} of the CPU time of Vault's transit engine."
    )


def blocks(outputs: dict[str, str], description: str) -> dict[str, str]:
    origin = f"Except for [the build times](#building), all figures are from one run of {description}."
    return {part: render(outputs[part]) for part, render in TABLES.items()} | {"run": origin, "headlines": headlines(outputs, description)}


def fill(page: str, contents: dict[str, str]) -> str:
    """Replaces every block of a page, so that none keeps the figures of an earlier run."""
    if sorted(name for _, name, _ in BLOCK.findall(page)) != sorted(contents):
        raise Missing(f"the page must have exactly these blocks: {', '.join(contents)}")
    return BLOCK.sub(lambda it: f"{it[1]}\n\n{contents[it[2]]}\n\n{it[3]}", page)

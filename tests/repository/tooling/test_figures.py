"""`make bench` writes the manual's figures from one whole run.

bench_outputs.json has the form of each part's output, with meaningless numbers. The `benchmarks` stage checks the real outputs.
"""

import json
import math
import re
import shutil
import sys
import types
from pathlib import Path

import pytest

ROOT = Path(__file__).resolve().parents[3]
sys.dont_write_bytecode = True
sys.path.append(str(ROOT / "bench"))

import charts
import figures
import run_parts
from run_record import Refused
from turns import ROUNDS, in_turn, rounds_line
from verdict import MISSED

OUTPUTS = {part: "\n".join(lines) for part, lines in json.loads(Path(__file__).with_name("bench_outputs.json").read_text()).items()}
PAGES = ["README.md", "docs/reference/scaling.md", run_parts.PAGE]


@pytest.fixture
def bench(tmp_path, monkeypatch):
    """A copy of the real pages, and parts that print their saved outputs."""
    (tmp_path / "docs/reference").mkdir(parents=True)
    for page in PAGES:
        shutil.copy(ROOT / page, tmp_path / page)
    bench = types.SimpleNamespace(
        identity={"build": "a", "version": "9.9.9", "host": "one", "processor": "Test CPU", "cores": 2},
        measured=[],
        failing={},
        run=lambda quick=False, again=(): run_parts.complete_run(tmp_path / "release", quick, again),
        changed=lambda: [it for it in PAGES if (tmp_path / it).read_text() != (ROOT / it).read_text()],
    )

    def measure(part, _arguments):
        bench.measured.append(part)
        return bench.failing.get(part, (OUTPUTS[part], 0))

    monkeypatch.setattr(run_parts, "ROOT", tmp_path)
    monkeypatch.setattr(run_parts, "measure", measure)
    monkeypatch.setattr(run_parts, "identify", lambda _programs, quick: bench.identity | {"quick": quick})
    monkeypatch.setattr(run_parts, "wait_until_quiet", lambda: None)
    return bench


def test_a_run_replaces_every_block_and_nothing_else(bench, tmp_path):
    assert bench.run() == {}
    for page in PAGES:
        old, new = (ROOT / page).read_text(), (tmp_path / page).read_text()
        assert "version 9.9.9" in new and figures.BLOCK.sub("", old) == figures.BLOCK.sub("", new)
    written = "".join((tmp_path / page).read_text() for page in PAGES)
    assert all(render(OUTPUTS[part]) in written for part, render in figures.TABLES.items())
    assert {it.name for it in (tmp_path / "docs/charts").iterdir()} == {f"{it}.svg" for it in charts.UNITS}


@pytest.mark.parametrize("part", figures.TABLES)
def test_after_a_crash_nothing_is_published_and_only_that_part_is_repeated(bench, part):
    for crash in ("", 0), (OUTPUTS[part], 1):
        bench.failing = {part: crash}
        assert bench.run() == {part: 1} and not bench.changed()
    bench.failing, bench.measured = {}, []
    assert bench.run() == {} and bench.measured == [part] and bench.changed() == PAGES


def test_a_missed_target_is_published_and_reported_until_it_is_met(bench):
    bench.failing = {"kms": (OUTPUTS["kms"], MISSED)}
    assert bench.run() == {"kms": MISSED} and bench.changed() == PAGES
    bench.failing = {}
    assert bench.run() == {"kms": MISSED} and bench.run(again=["kms"]) == {}


def test_a_run_fails_on_an_error_or_a_regression_and_not_on_a_missed_target(capsys):
    assert run_parts.report({"kms": MISSED, "java": 0}) == 0
    assert capsys.readouterr().out == "Missed a target: kms\n"
    assert run_parts.report({"kms": MISSED, "regression": 1, "java": -9}) == 1
    assert "Failed: regression java\n" in capsys.readouterr().out


@pytest.mark.parametrize(
    ("rounds", "limit", "text"),
    [
        ([2.7, 2.8, 2.8, 2.8, 2.9], 3, "2.8 ± 0.1"),
        ([0.82, 0.85, 0.85, 0.86, 0.881], 1, "0.85 ± 0.04"),
        ([2.19, 2.8, 2.8, 2.9, 3.41], math.inf, "2.1 to 3.5"),
        ([0.97, 1.01, 1.01, 1.02, 1.04], 1, "about 1"),
        ([0.97, 1.01, 1.01, 1.02, 1.04], math.inf, "about 1"),
        ([2.9, 3.0, 3.1, 3.1, 3.2], 3, "about 3"),
        # Too few rounds.
        ([2.8, 2.8, 2.8, 2.8], 3, None),
        # The rounds disagree on which side is faster.
        ([0.8, 1.1, 1.15, 1.2, 1.3], math.inf, None),
        # Impossible, however well the rounds agree.
        ([1.14, 1.15, 1.15, 1.15, 1.16], 1, None),
        ([2.4, 2.5, 2.5, 2.5, 2.6], 2, None),
        ([1.9, 2.4, 2.5, 2.5, 2.6], 2, None),
    ],
)
def test_a_ratio_says_no_more_than_its_rounds_support(rounds, limit, text):
    assert figures.ratio(rounds, limit) == text


def test_a_ratio_is_read_from_the_printed_rounds():
    def published(rate, baseline=1000):
        return figures.front_ends(rounds_line("two against one", [rate] * ROUNDS, [baseline] * ROUNDS))

    assert "| 1.90 ± 0.00 |" in published(1900)
    assert "| inconclusive |" in published(2500) and "| inconclusive |" in published(1900, baseline=0)


def test_each_system_in_three_zones_has_its_own_ratio():
    assert figures.zones(OUTPUTS["zones"]).endswith("| 0.80 ± 0.01 | 0.20 ± 0.01 |")


def test_a_headline_drops_a_comparison_that_is_inconclusive():
    assert "SoftHSM2" in figures.headlines(OUTPUTS, "") and "Vault" in figures.headlines(OUTPUTS, "")
    one_round = {part: re.sub(r"(rounds: \S+).*", r"\1", output) for part, output in OUTPUTS.items()}
    assert figures.headlines(one_round, "").endswith("through PKCS#11.\n- 3,000 KMS encryptions per second.")


def test_a_negative_cost_is_not_projected():
    assert "| CPU of the reconciler | 1.0 ms per second | 1.0 cores |" in figures.footprint(OUTPUTS["footprint"])
    assert "| CPU of the reconciler | inconclusive |" in figures.footprint(OUTPUTS["footprint"].replace("ms/s: 1.0", "ms/s: -1.0"))


def test_each_side_goes_first_equally_often():
    assert "".join(in_turn("ab", ROUNDS)) == "abba" * (ROUNDS // 2)


@pytest.mark.parametrize("key", ["build", "host", "processor", "cores"])
def test_builds_and_machines_are_not_mixed(bench, key):
    bench.failing = {"kms": ("", 1)}
    bench.run()
    bench.identity[key], bench.measured = "other", []
    with pytest.raises(Refused, match=f"differs in: {key}"):
        bench.run()
    assert not bench.measured and not bench.changed()


def test_a_build_during_the_run_stops_it(bench, monkeypatch):
    monkeypatch.setattr(run_parts, "wait_until_quiet", lambda: bench.identity.update(build="b"))
    with pytest.raises(Refused, match="differs in: build"):
        bench.run()


def test_a_quick_run_reaches_neither_the_manual_nor_the_full_run(bench, tmp_path):
    assert bench.run(quick=True) == {} and not bench.changed()
    assert "in quick mode" in (tmp_path / "bench-quick/README.md").read_text()
    assert bench.run() == {} and bench.measured == [*figures.TABLES] * 2


def test_a_figure_is_the_result_and_not_the_target():
    line = "| start with 200 keys until ready (12 MiB then) | ≤ 3 s | 1,234.56 s | not met |"
    assert figures.numbers(line, "keys until ready…| # s") == [1234.56]


def test_a_page_with_a_missing_or_unknown_block_is_refused():
    for page in "", "<!-- bench:begin a --><!-- bench:end --><!-- bench:begin b --><!-- bench:end -->":
        with pytest.raises(figures.Missing):
            figures.fill(page, {"a": "new"})


def test_the_charts_show_the_pages_figures():
    for name, picture in charts.of_page((ROOT / run_parts.PAGE).read_text()).items():
        assert (ROOT / f"docs/charts/{name}.svg").read_text() == picture


@pytest.mark.parametrize("page", PAGES)
def test_no_published_table_is_mostly_inconclusive(page):
    tables = re.findall(r"^\| ---.*\n((?:\|.*\n)+)", (ROOT / page).read_text(), re.MULTILINE)
    assert tables
    for body in tables:
        results = [cell.strip() for row in body.splitlines() for cell in row.split("|")[2:-1]]
        assert results.count(figures.INCONCLUSIVE) * 2 <= len(results), f"measure its part again with `make bench AGAIN=PART`:\n{body}"

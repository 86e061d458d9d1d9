"""The options choose the seeds and their schedules."""

import argparse

import command_line
import pytest
import schedule


def parsed(options: str = "") -> argparse.Namespace:
    return command_line.arguments(["--output", "unused", *options.split()])


def test_seeds_are_fresh_unless_they_are_given() -> None:
    assert parsed().seeds != parsed().seeds
    assert sorted(map(schedule.first_zones, parsed("--runs 3").seeds)) == ["a", "ab", "abc"]
    assert parsed("--seeds 7 8").seeds == [7, 8]


@pytest.mark.parametrize("options", ["--runs 0", "--runs 2 --seeds 7"])
def test_contradictory_or_empty_choices_are_refused(options: str) -> None:
    with pytest.raises(SystemExit):
        parsed(options)

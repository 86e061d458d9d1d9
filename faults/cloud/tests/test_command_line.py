"""The options choose the seeds and their schedules."""

import argparse
import itertools

import command_line
import pytest
import schedule


def parsed(options: str = "") -> argparse.Namespace:
    return command_line.arguments(["--output", "unused", *options.split()])


def test_seeds_are_fresh_unless_they_are_given() -> None:
    assert parsed().seeds != parsed().seeds
    assert sorted(map(schedule.first_zones, parsed("--runs 3").seeds)) == ["a", "ab", "abc"]
    assert parsed("--seeds 7 8").seeds == [7, 8]


def test_a_schedule_from_before_the_rollbacks_of_hsms_can_be_repeated() -> None:
    kinds = parsed("--without customer-rollback,service-rollback,trail-outage,event-disk,long-outage,write-errors,store-unreadable").kinds
    assert [[it.kind for it in faults] for faults in itertools.islice(schedule.rounds(902, kinds), 2)] == [
        ["add-hsm", "delete-hsm", "rotate-escrow-key", "store-rollback"],
        ["zone-outage", "customer-disks", "new-generation", "failover", "new-addresses"],
    ]


@pytest.mark.parametrize("options", ["--runs 0", "--runs 2 --seeds 7", "--kinds reboot --without reboot"])
def test_contradictory_or_empty_choices_are_refused(options: str) -> None:
    with pytest.raises(SystemExit):
        parsed(options)

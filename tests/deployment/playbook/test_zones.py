"""For how many standbys the playbook's database waits."""

import itertools
import sys
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[3] / "packaging/ansible/filter_plugins"))
from casemate_zones import synchronous_settings


def test_with_three_zones_any_choice_of_standbys_has_another_zone_and_leaves_a_spare():
    for zones in (it for size in range(3, 10) for it in itertools.combinations_with_replacement("abcd", size)):
        machines = {str(number): {"casemate_zone": it} for number, it in enumerate(zones)}
        count = synchronous_settings(list(machines), machines)["synchronous_node_count"]
        if len(set(zones)) < 3:
            assert count == 1
            continue
        assert count < len(zones) - 1
        for primary, own in enumerate(zones):
            standbys = zones[:primary] + zones[primary + 1 :]
            assert all(set(chosen) != {own} for chosen in itertools.combinations(standbys, count))

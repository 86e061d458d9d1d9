"""The decisions of the services that the playbook installs."""

import itertools
import sys
from dataclasses import replace
from pathlib import Path

import pytest

sys.path.insert(0, str(Path(__file__).resolve().parents[3] / "packaging/ansible/roles/casemate/files"))
from address_rules import WITHDRAWN, Rank, priority, rank
from database_rules import Records, Server, Survey, is_stalled, may_lead, must_yield
from disk_proof import Attempt, fault

POSITIONS = [None, (1, 10), (1, 20), (2, 15)]
LEADERLESS = Records(last_primary="a", synchronous=frozenset("b"), last_offset=20)


def standbys(*positions, records=LEADERLESS):
    return Survey({name: Server("running", position=it) if it else Server() for name, it in zip("abc", positions)}, records)


def with_primary(offset, standby, **records):
    primary = Server("running", is_primary=True, position=(1, offset), streams_to=frozenset("b"))
    return Survey({"a": primary, "b": standby}, Records(**{"leader": "a", **records}))


def test_no_server_leads_with_less_than_another_shows_or_without_a_majority():
    for positions in itertools.product(POSITIONS, repeat=3):
        survey, known = standbys(*positions), [it for it in positions if it]
        leaders = [it for name, it in zip("abc", positions) if may_lead(name, survey, survey)]
        assert all(it == max(known) and len(known) >= 2 for it in leaders)
        assert leaders or None in positions[1:]


@pytest.mark.parametrize(("offset", "leads"), [(19, False), (20, True)])
def test_without_a_standby_a_server_needs_the_last_recorded_position(offset, leads):
    survey = standbys((1, offset), None, (1, 10))
    assert may_lead("a", survey, survey) == leads


def test_no_server_leads_while_another_replays_or_etcd_is_silent_or_has_a_leader():
    assert not may_lead("a", standbys((1, 20), (1, 5), (1, 5)), standbys((1, 20), (1, 6), (1, 5)))
    for records in (None, replace(LEADERLESS, leader="b")):
        survey = standbys((1, 20), (1, 20), (1, 20), records=records)
        assert not may_lead("a", survey, survey)


@pytest.mark.parametrize(("replayed", "leads"), [(19, False), (20, True)])
def test_a_standby_may_lead_once_it_has_replayed_the_primarys_writes(replayed, leads):
    standby = Server.parse({"state": "running", "timeline": 1, "xlog": {"received_location": 30, "replayed_location": replayed}})
    assert may_lead("b", with_primary(20, standby), with_primary(30, standby)) == leads


def test_only_a_standby_that_stays_behind_the_leader_is_rebuilt():
    running, behind = Server("running"), (1, 10)
    for before, position in itertools.product([*POSITIONS, (1, 21)], repeat=2):
        assert is_stalled("b", before, position, with_primary(20, running)) == (before == position == behind)
    assert is_stalled("b", (1, 20), (1, 20), with_primary(20, Server("starting")))
    for survey in (
        with_primary(20, running, is_paused=True),
        with_primary(20, running, leader=None),
        with_primary(20, Server("creating replica")),
        with_primary(20, Server("running", is_replay_paused=True)),
        standbys((1, 20), behind, behind),
    ):
        assert not is_stalled("b", behind, behind, survey)


def test_priorities_order_by_health_then_by_holder_and_are_valid_in_vrrp():
    answering = [it for it in Rank if it != Rank.SILENT]
    values = [priority(own, index, is_holder, False) for own, is_holder, index in itertools.product(answering, [False, True], range(9))]
    assert values == sorted(set(values)) and values[0] >= 0 and values[-1] + 1 < 255
    assert priority(Rank.SILENT, 0, True, False) == priority(Rank.ISOLATED, 0, True, True) == WITHDRAWN


def test_a_short_failover_moves_no_address_but_isolation_does():
    assert rank(Rank.HEALTHY, 0, True, True) == rank(Rank.READ_ONLY, 20, True, True) > rank(Rank.READ_ONLY, 40, True, True)
    assert rank(Rank.READ_ONLY, 40, True, True) > rank(Rank.HEALTHY, 0, False, True) == rank(Rank.HEALTHY, 0, True, False) > Rank.UNAVAILABLE


def test_a_proof_expires_whether_its_attempts_fail_or_hang():
    assert fault(Attempt(0, "it is full"), 10) is fault(Attempt(0), 10) is None
    assert fault(Attempt(0, "it is full"), 11) == "it is full" and "hung" in fault(Attempt(0), 11)


def test_a_leader_yields_only_if_two_others_could_commit_without_it():
    def survey(state="running", etcd="healthy", is_held=False, **records):
        servers = {"a": Server("running", is_primary=True), "b": Server("running", is_held=is_held), "c": Server(state)}
        return Survey(servers, Records(**{"leader": "a", "synchronous": frozenset("b"), **records}), {"a": "silent", "b": "healthy", "c": etcd})

    assert must_yield("a", survey(disk_faults={"a": "full"})) and not must_yield("b", survey())
    obstacles = {"state": "silent", "etcd": "unhealthy", "is_held": True, "is_paused": True, "synchronous": frozenset(), "disk_faults": {"c": "full"}}
    for name, value in obstacles.items():
        assert not must_yield("a", survey(**{name: value})), name
    assert not must_yield("a", replace(survey(), records=None))

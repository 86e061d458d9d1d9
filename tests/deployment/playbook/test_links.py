"""What `casemate-database` concludes and does for every set of broken links and stopped machines."""

import itertools
import sys
from dataclasses import dataclass, replace
from pathlib import Path

import pytest

sys.path.insert(0, str(Path(__file__).resolve().parents[3] / "packaging/ansible/roles/casemate/files"))
from database_rules import Records, Server, Survey, describe, is_stalled, may_lead
from link_rules import SETTLE_SECONDS, VIEW_AGE_SECONDS_MAX, Comparison, Reply, encode_view, recent_views

SERVICES = ("etcd", "patroni", "postgresql")
# A locked machine is up, but its services are not.
REPLIES = {"running": Reply.ANSWER, "locked": Reply.REFUSAL, "off": Reply.NOTHING}


@dataclass(frozen=True)
class Site:
    states: dict[str, str]
    broken: frozenset[tuple[str, str]] = frozenset()
    # What a broken link drops.
    services: tuple[str, ...] = SERVICES

    def running(self):
        return [name for name, it in self.states.items() if it == "running"]

    def is_broken(self, one, other):
        return (min(one, other), max(one, other)) in self.broken

    def view(self, own):
        return {
            name: {it: Reply.NOTHING if self.is_broken(own, name) and it in self.services else REPLIES[state] for it in SERVICES}
            for name, state in self.states.items()
        }

    def views(self):
        return {it: self.view(it) for it in self.running()}


def subsets(items):
    return [frozenset(it) for count in range(len(items) + 1) for it in itertools.combinations(items, count)]


def sites(names):
    links = list(itertools.combinations(names, 2))
    return [Site(dict(zip(names, states)), broken) for states in itertools.product(REPLIES, repeat=len(names)) for broken in subsets(links)]


def settled(views):
    return Comparison().advance(0, views).advance(SETTLE_SECONDS, views)


def links(comparison, names="abc"):
    return {tuple(it["ends"]): it["reached_by"] for it in comparison.broken_links({it: it for it in names})}


@pytest.mark.parametrize("services", [SERVICES, ("postgresql",)])
def test_no_subset_of_the_views_blames_a_working_link_or_a_running_machine(services):
    for site in (replace(it, services=services) for it in sites("abc")):
        for readable in subsets(site.running())[1:]:
            comparison = settled({it: site.view(it) for it in readable})
            assert set(links(comparison)) <= site.broken, site
            for own, name in itertools.product(readable, "abc"):
                is_silent = site.states[name] == "off" or site.is_broken(own, name) and services == SERVICES
                expected = "unreachable" if is_silent else "service_down" if site.states[name] == "locked" else "reached"
                assert comparison.contact(own, name) == expected, site


def test_every_link_whose_ends_a_third_machine_reaches_is_named_with_such_a_machine():
    for site in (it for it in sites("abcd") if it.states["a"] == it.states["b"] == "running" and it.is_broken("a", "b")):
        thirds = [it for it in site.running()[2:] if not site.is_broken(it, "a") and not site.is_broken(it, "b")]
        assert links(settled(site.views()), "abcd")["a", "b"] in (thirds or [None]), site


@pytest.mark.parametrize(("before", "after"), list(itertools.permutations(REPLIES, 2)))
def test_a_machine_that_starts_or_stops_breaks_no_link_while_older_views_last(before, after):
    old, new = (Site({"a": "running", "b": "running", "c": it}) for it in (before, after))
    records = {name: encode_view(view, 0) for name, view in old.views().items()}
    comparison = Comparison()
    for second in range(3 * SETTLE_SECONDS):
        comparison = comparison.advance(second, recent_views(records, second) | {"a": new.view("a")})
        assert links(comparison) == {}
        assert comparison.contact("a", "c") != "service_down" or after == "locked" and second >= SETTLE_SECONDS


def test_a_link_is_named_once_it_has_settled_and_no_longer_than_it_is_broken():
    whole = Site(dict.fromkeys("abc", "running"))
    broken = replace(whole, broken=frozenset([("a", "b")])).views()
    assert links(Comparison().advance(0, broken).advance(SETTLE_SECONDS - 1, broken)) == {}
    assert links(settled(broken)) == {("a", "b"): "c"}
    assert links(settled(broken).advance(SETTLE_SECONDS + 1, whole.views())) == {}
    assert links(settled(broken), names="ac") == {}


def test_an_old_or_unreadable_view_is_ignored():
    view = {"a": {"etcd": Reply.ANSWER}}
    records = {"a": encode_view(view, 100), "b": encode_view(view, 99 - VIEW_AGE_SECONDS_MAX), "c": "[]", "d": "", "e": '{"time": 100}'}
    assert recent_views(records, 100) == {"a": view}


def test_a_standby_without_a_link_to_the_primary_neither_discards_its_data_nor_leads_nor_misses_the_primary():
    primary, behind = Server("running", is_primary=True, position=(1, 30), streams_to=frozenset("c")), Server("running", position=(1, 10))
    for records, third in itertools.product([Records(leader="a", last_primary="a", last_offset=10), None], [behind, Server()]):
        survey = Survey({"a": Server(), "b": behind, "c": third}, records, dict.fromkeys("abc", "silent"))
        assert not is_stalled("b", behind.position, behind.position, survey) and not may_lead("b", survey, survey)
        assert describe("a", survey, survey)["may_have_lease"]
    with_link = Survey({"a": primary, "b": behind, "c": behind}, Records(leader="a"))
    assert is_stalled("b", behind.position, behind.position, with_link)

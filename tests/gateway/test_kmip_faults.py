"""Two gateways at once, killed gateways and a killed HSM. crates/clients/kmip/src/store/tests.rs covers each single step."""

import collections
import contextlib
import itertools
import os
import random
import re
import threading
import time
from concurrent.futures import ThreadPoolExecutor

import pytest
from gateways import Cluster, Gateway
from kmip.core import enums
from kmip_wire import ACTIVE, Kmip, Long, Refused, attribute, named, parameters, revocation, uid, unique
from processes import wait_for

pytestmark = pytest.mark.slow

ECB = parameters(block_cipher_mode=enums.BlockCipherMode.ECB)
BLOCK = ("DATA", bytes(16))


@pytest.fixture
def clients(gateway, start_gateway):
    """Eight connections, alternately to two gateways."""
    with contextlib.ExitStack() as stack:
        yield [stack.enter_context(Kmip(it.kmip_socket("alice"))) for it in [gateway, start_gateway()] * 4]


def race(clients, action):
    """Returns each client's result or refusal."""
    start = threading.Barrier(len(clients))

    def attempt(client):
        start.wait()
        try:
            return action(client)
        except Refused as refusal:
            return refusal

    with ThreadPoolExecutor(len(clients)) as pool:
        return list(pool.map(attempt, clients))


def successes(outcomes, refusal):
    assert all(refusal in str(it) for it in outcomes if isinstance(it, Refused)), outcomes
    return [it for it in outcomes if not isinstance(it, Refused)]


def test_a_write_is_visible_at_once_through_the_other_gateway(clients):
    for first, second in itertools.islice(itertools.cycle(itertools.pairwise(clients)), 50):
        key, name = os.urandom(32), named(unique())
        identifier = first.register_aes(key, name)
        assert (second.locate(name), second.get(identifier)) == ([identifier], key)
        first.call("ACTIVATE", uid(identifier))
        second.call("ENCRYPT", uid(identifier), ECB, BLOCK)
        first.call("REVOKE", uid(identifier), revocation())
        with pytest.raises(Refused, match="Deactivated"):
            second.call("ENCRYPT", uid(identifier), ECB, BLOCK)
        first.call("DESTROY", uid(identifier))
        assert not second.locate(name)


@pytest.mark.parametrize("_round", range(3))
def test_racing_clients_lose_no_write_and_pass_no_limit(clients, _round):
    name, first = named(unique()), clients[0]
    limits = attribute("Usage Limits", [("USAGE_LIMITS_TOTAL", Long(5)), ("USAGE_LIMITS_UNIT", enums.UsageLimitsUnit.OBJECT)])
    (identifier,) = successes(race(clients, lambda it: it.create(name, limits)), "already has this Name")
    assert first.locate(name) == [identifier]
    target = uid(identifier)
    assert len(successes(race(clients, lambda it: it.call("ACTIVATE", target)), "the object is Active")) == 1
    assert len(successes(race(clients, lambda it: it.call("ENCRYPT", target, ECB, BLOCK)), "Usage Limits")) == 5
    added = race(clients, lambda it: [it.call("ADD_ATTRIBUTE", target, attribute("x-n", unique())) for _ in range(5)])
    values = [it.one("ATTRIBUTE").one("ATTRIBUTE_VALUE") for it in itertools.chain(*added)]
    assert sorted(first.attributes(identifier).all("x-n")) == sorted(values)

    own, wanted = {client: client.create(named(unique())) for client in clients}, named(unique())
    (winner,) = successes(race(clients, lambda it: it.call("MODIFY_ATTRIBUTE", uid(own[it]), wanted)), "already has this Name")
    assert first.locate(wanted) == [winner.one("UNIQUE_IDENTIFIER")]


class Life:
    """One object, taken through all its writes. `done` counts those that were acknowledged."""

    def __init__(self, destroys):
        self.key, self.names, self.done, self.destroys = os.urandom(32), [named(unique()), named(unique())], 0, destroys

    def run(self, client):
        target = uid(client.register_aes(self.key, self.names[0], attribute("Object Group", "group")))
        self.done += 1
        steps = [("ACTIVATE",), ("MODIFY_ATTRIBUTE", self.names[1]), ("REVOKE", revocation()), ("DESTROY",)]
        for operation, *payload in steps[: 3 + self.destroys]:
            client.call(operation, target, *payload)
            self.done += 1

    def check(self, client):
        """The object must be as after the last acknowledged write, or the next. Returns its identifier, if it exists."""
        found = [(which, it) for which, name in enumerate(self.names) for it in client.locate(name)]
        assert len(found) <= 1
        seen = next(((which, client.attributes(it).one("State"), client.get(it)) for which, it in found), None)
        stages = [None, (0, 1, self.key), (0, 2, self.key), (1, 2, self.key), (1, 3, self.key), None][: 5 + self.destroys]
        assert seen in stages[self.done : self.done + 2], self.done
        return [it for _, it in found]


def live(gateway, lives, goes_on):
    with Kmip(gateway.kmip_socket("alice")) as client:
        while goes_on():
            lives.append(life := Life(destroys=len(lives) % 3 > 0))
            life.run(client)


def writes(lives):
    return sum(life.done for life in lives)


def assert_consistent(gateway, lives):
    with Kmip(gateway.kmip_socket("alice")) as client:
        existing = sorted(it for life in lives for it in life.check(client))
        assert sorted(client.locate()) == sorted(client.locate(attribute("Object Group", "group"))) == existing
    return existing


def test_killed_gateways_leave_whole_objects_and_a_sweep_removes_the_rest():
    generator, lives = random.Random(1), []
    with Cluster() as cluster, Gateway(cluster) as gateway, ThreadPoolExecutor(8) as pool:
        gateway.identity("alice")
        wait_for(lambda: gateway.probe("/healthz")[0] == 200)
        interrupted = collections.Counter()
        for number in range(100):
            if number >= 15 and len(interrupted) >= 4:
                break
            # Counting writes spreads the kills over an object's life, however fast the machine is.
            goal = writes(lives) + generator.randrange(40)
            workers = [pool.submit(live, gateway, lives, lambda: True) for _ in range(8)]
            wait_for(lambda goal=goal, workers=workers: writes(lives) >= goal or any(it.done() for it in workers))
            assert not [it.result() for it in workers if it.done()]
            time.sleep(generator.random() / 5)
            gateway.kill()
            assert all(isinstance(it.exception(), OSError) for it in workers)
            interrupted = collections.Counter(life.done for life in lives if life.done < 4 + life.destroys)
            gateway.start(until="/healthz")
        existing = assert_consistent(gateway, lives)
        assert len(interrupted) >= 4, interrupted

        def stored():
            listed = cluster.cli("key list --max-items 10000", "alice")["matched_keys"]
            return collections.Counter(it["attributes"]["label"].split("/")[1] for it in listed)

        # A key and a record for each object, and its two index entries.
        expected = dict.fromkeys(existing, 2) | {"name": len(existing), "group": len(existing)}
        wait_for(lambda: stored() == expected, stored)


class Succession:
    """The keys that have had one name, oldest first."""

    def __init__(self, client):
        self.name, self.group = named(unique()), attribute("Object Group", unique())
        self.keys = [client.create(self.name, self.group, ACTIVE)]

    def rekey_until_killed(self, gateway):
        with Kmip(gateway.kmip_socket("alice")) as client:
            while True:
                self.keys.append(client.call("REKEY", uid(self.keys[-1])).one("UNIQUE_IDENTIFIER"))

    def settle(self, client):
        """Returns whether the interrupted Re-key took effect. A repetition decides it, if its last write is still on its way."""
        try:
            self.keys.append(client.call("REKEY", uid(self.keys[-1])).one("UNIQUE_IDENTIFIER"))
            took_effect = False
        except Refused as refusal:
            self.keys.append(re.search('already replaced by "(.*)"', str(refusal))[1])
            took_effect = True
        assert (client.locate(self.name), client.locate(self.group)) == (self.keys[-1:], self.keys[::-1])
        return took_effect


def test_a_name_belongs_to_exactly_one_key_while_rekey_is_killed():
    generator, outcomes, stop = random.Random(1), collections.Counter(), threading.Event()
    with Cluster() as cluster, Gateway(cluster) as victim, Gateway(cluster) as other, Kmip(other.kmip_socket("alice")) as alice, ThreadPoolExecutor(5) as pool:
        wait_for(lambda: all(it.probe("/healthz")[0] == 200 for it in (victim, other)))
        successions = [Succession(alice) for _ in range(4)]

        def watch():
            with Kmip(other.kmip_socket("alice")) as client:
                while not stop.wait(0.01):
                    (identifier,) = client.locate(random.choice(successions).name)
                    assert len(client.get(identifier)) == 32

        watcher = pool.submit(watch)
        try:
            for number in range(100):
                if number >= 10 and len(outcomes) == 2:
                    break
                goal = len(successions[0].keys) + 1
                workers = [pool.submit(it.rekey_until_killed, victim) for it in successions]
                wait_for(lambda goal=goal, workers=workers: len(successions[0].keys) >= goal or any(it.done() for it in workers))
                time.sleep(generator.random() / 5)
                if number == 5:
                    cluster.kill(cluster.leader())
                victim.kill()
                assert all(isinstance(it.exception(), OSError) for it in workers), [it.exception() for it in workers]
                outcomes.update(it.settle(alice) for it in successions)
                victim.start(until="/healthz")
        finally:
            stop.set()
            victim.kill()
        watcher.result()
        assert len(outcomes) == 2, outcomes
        for succession in successions:
            links = [[link.one("LINKED_OBJECT_IDENTIFIER") for link in alice.attributes(it).all("Link")] for it in succession.keys]
            padded = [None, *succession.keys, None]
            assert links == [list(filter(None, pair)) for pair in zip(padded, padded[2:])]
            assert len({alice.get(it) for it in succession.keys}) == len(succession.keys)


def test_no_request_fails_when_one_of_three_hsms_is_killed():
    lives, stop = [], threading.Event()
    with Cluster() as cluster, Gateway(cluster) as gateway, Kmip(gateway.kmip_socket("bob")) as bob, ThreadPoolExecutor(5) as pool:
        gateway.identity("alice")
        identifier = bob.create(ACTIVE)
        expected = bob.get(identifier), bob.call("ENCRYPT", uid(identifier), ECB, BLOCK)

        def read():
            while not stop.wait(0.005):
                assert (bob.get(identifier), bob.call("ENCRYPT", uid(identifier), ECB, BLOCK)) == expected

        def progress():
            goal = len(lives) + 20
            wait_for(lambda: len(lives) >= goal or any(it.done() for it in workers))

        workers = [pool.submit(read)] + [pool.submit(live, gateway, lives, lambda: not stop.is_set()) for _ in range(4)]
        try:
            for is_leader in True, False:
                progress()
                victim = cluster.leader() if is_leader else cluster.leader() % 3 + 1
                cluster.kill(victim)
                progress()
                cluster.start(victim)
        finally:
            stop.set()
        for worker in workers:
            worker.result()
        assert assert_consistent(gateway, lives)


def test_keys_are_served_without_a_majority():
    key, name = os.urandom(32), named(unique())
    with Cluster() as cluster, Gateway(cluster) as gateway, Kmip(gateway.kmip_socket("alice")) as alice:
        alice.register_aes(key, name)
        fresh = alice.create()
        cluster.kill(1)
        cluster.kill(2)
        assert [alice.get(it) for it in alice.locate(name)] == [key]
        # The write that clears Fresh cannot succeed, and Get must not wait for its deadline of 30 s.
        alice.connection.settimeout(5)
        assert [len(alice.get(fresh)) for _ in range(3)] == [32] * 3

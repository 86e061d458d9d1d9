"""Chooses a run's faults from its seed."""

import itertools
import random
from collections.abc import Iterator, Sequence
from dataclasses import dataclass

FAULTS_PER_ROUND = (3, 5)
# In seconds. Most faults of a round therefore overlap.
START_MAX, DURATION = 12, (4, 20)


@dataclass(frozen=True)
class Planned:
    kind: str
    # Seconds after the round's start.
    start: float
    duration: float
    # Seeds the choice of the fault's targets.
    seed: int


def rounds(seed: int, kinds: Sequence[str]) -> Iterator[list[Planned]]:
    """Deals the kinds like cards, so that each occurs once before any occurs again. A round has no kind twice."""
    chance = random.Random(seed)
    deck: list[str] = []
    for _ in itertools.count():
        size = min(chance.randint(*FAULTS_PER_ROUND), len(kinds))
        hand: list[str] = []
        while len(hand) < size:
            if set(deck) <= set(hand):
                deck += chance.sample(list(kinds), len(kinds))
            hand.append(next(kind for kind in deck if kind not in hand))
            deck.remove(hand[-1])
        planned = [Planned(kind, chance.uniform(0, START_MAX), chance.uniform(*DURATION), chance.getrandbits(32)) for kind in hand]
        yield sorted(planned, key=lambda it: it.start)


def fresh_seeds(count: int) -> list[int]:
    """They are consecutive, so that any three have clusters of all three sizes."""
    first = random.SystemRandom().randrange(1_000, 1_000_000_000)
    return list(range(first, first + count))


def first_zones(seed: int) -> str:
    """The zones of the customer's first HSMs."""
    return "abc"[: (seed - 1) % 3 + 1]

"""Alternates the sides of a published ratio, and prints their rounds for `figures.ratio`."""

from collections.abc import Iterable, Sequence
from typing import TypeVar

# Even, so that each side goes first equally often.
ROUNDS = 6
Side = TypeVar("Side")


def in_turn(sides: Sequence[Side], rounds: int) -> list[Side]:
    """Every other round is reversed, so that neither drift nor going first favors a side."""
    return [side for number in range(rounds) for side in (reversed(sides) if number % 2 else sides)]


def rounds_line(name: str, values: Iterable[float], baselines: Iterable[float]) -> str:
    return f"- {name}, rounds: " + " ".join(f"{value:.1f}/{baseline:.1f}" for value, baseline in zip(values, baselines, strict=True))

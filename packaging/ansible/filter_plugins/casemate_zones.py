"""Patroni knows no zones, so its settings must make a commit wait for another one."""

from collections import Counter
from collections.abc import Callable, Mapping
from typing import Any

# With fewer, the loss of a zone can stop the database anyway.
ZONES_MIN = 3


def synchronous_settings(machines: list[str], hostvars: Mapping[str, Any]) -> dict[str, int]:
    """A commit waits for more standbys than any primary has in its own zone."""
    sizes = Counter(hostvars[it]["casemate_zone"] for it in machines)
    return {"synchronous_node_count": max(sizes.values()) if len(sizes) >= ZONES_MIN else 1}


class FilterModule:
    def filters(self) -> dict[str, Callable[..., object]]:
        return {"casemate_synchronous_settings": synchronous_settings}

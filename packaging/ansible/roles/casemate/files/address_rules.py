"""Turns a front end's health into its VRRP priority. It has no I/O.

keepalived gives the address to the highest priority, so a fault that all machines share takes none out.
"""

from enum import IntEnum

# With this value, keepalived gives the address up and does not ask for it.
WITHDRAWN = -254
# All front ends fail to write during a failover of the database, and moving the address would only break connections.
READ_ONLY_SECONDS = 30
# Each exceeds the sum of those after it, for nine machines.
RANK_WEIGHT, HOLDER_WEIGHT, INDEX_WEIGHT = 60, 30, 3


class Rank(IntEnum):
    SILENT = -1
    UNAVAILABLE = 0
    # It hears no peer, or its disk has a fault.
    ISOLATED = 1
    READ_ONLY = 2
    HEALTHY = 3


def rank(answer: Rank, read_only_seconds: float, hears_peer: bool, can_write: bool) -> Rank:
    if answer == Rank.READ_ONLY and read_only_seconds < READ_ONLY_SECONDS:
        answer = Rank.HEALTHY
    return answer if hears_peer and can_write else min(answer, Rank.ISOLATED)


def priority(own: Rank, index: int, is_holder: bool, has_unheard_rival: bool) -> int:
    """The holder keeps the address among equals. `index` keeps two others from taking it at the same moment."""
    if own == Rank.SILENT or has_unheard_rival:
        return WITHDRAWN
    return RANK_WEIGHT * own + HOLDER_WEIGHT * is_holder + INDEX_WEIGHT * index

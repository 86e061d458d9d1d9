"""Tells a broken link from a machine that has failed. It has no I/O.

One machine cannot tell them apart, so each records in etcd what it gets from the others' services, called its view here.
A link is broken if one end gets less from a service of the other end than some machine does, which may be that other end itself.
"""

import json
from dataclasses import dataclass, field
from enum import IntEnum
from typing import Any

VIEW_AGE_SECONDS_MAX = 10
# Views differ for a while whenever a service starts or stops. After this time, every view from before that moment has expired.
SETTLE_SECONDS = 15
# A broken link can stop PostgreSQL, for example during a copy. It cannot close the ports of these.
ALWAYS_LISTENING = ("etcd", "patroni")


class Reply(IntEnum):
    NOTHING = 0
    # It comes from the machine, which therefore runs.
    REFUSAL = 1
    ANSWER = 2


# By member, and then by service.
View = dict[str, dict[str, Reply]]
# Its ends are sorted.
Link = tuple[str, str]


def encode_view(view: View, time: float) -> str:
    return json.dumps({"time": time, "replies": view})


def recent_views(records: dict[str, str], time: float) -> dict[str, View]:
    views = {}
    for name, text in records.items():
        try:
            record = json.loads(text)
            if abs(time - record["time"]) <= VIEW_AGE_SECONDS_MAX:
                views[name] = {peer: {service: Reply(it) for service, it in replies.items()} for peer, replies in record["replies"].items()}
        except (ValueError, LookupError, TypeError, AttributeError):
            # A later release may record another format.
            continue
    return views


def best_reply(views: dict[str, View], name: str, service: str) -> Reply:
    return max(it.get(name, {}).get(service, Reply.NOTHING) for it in views.values())


def suspect_links(views: dict[str, View]) -> set[Link]:
    return {
        (min(name, peer), max(name, peer))
        for name, view in views.items()
        for peer, replies in view.items()
        if peer != name and any(reply < best_reply(views, peer, service) for service, reply in replies.items())
    }


def third_machine(views: dict[str, View], link: Link) -> str | None:
    """A machine that reaches both ends."""
    suspects = suspect_links(views)
    thirds = (it for it in sorted(views) if it not in link)
    return next((it for it in thirds if all(end in views[it] and (min(it, end), max(it, end)) not in suspects for end in link)), None)


def suspect_machines(views: dict[str, View]) -> set[str]:
    """Those that run, but have a service that answers nobody."""
    names = {name for view in views.values() for name in view}
    return {name for name in names for service in ALWAYS_LISTENING if best_reply(views, name, service) == Reply.REFUSAL}


@dataclass(frozen=True)
class Comparison:
    """The views at one moment, and since when each suspicion has held. The times are monotonic seconds."""

    time: float = 0
    views: dict[str, View] = field(default_factory=dict)
    links: dict[Link, float] = field(default_factory=dict)
    machines: dict[str, float] = field(default_factory=dict)

    def advance(self, time: float, views: dict[str, View]) -> "Comparison":
        links = {it: self.links.get(it, time) for it in suspect_links(views)}
        machines = {it: self.machines.get(it, time) for it in suspect_machines(views)}
        return Comparison(time, views, links, machines)

    def contact(self, own: str, name: str) -> str:
        """What `own` can say of a machine, as `casemate-cloud status` reads it."""
        if max(self.views[own][name].values()) == Reply.NOTHING:
            return "unreachable"
        return "service_down" if self.time - self.machines.get(name, self.time) >= SETTLE_SECONDS else "reached"

    def broken_links(self, names: dict[str, str]) -> list[dict[str, Any]]:
        """As `casemate-cloud status` reads them. `names` has the members of this machine's inventory."""
        settled = [it for it, since in sorted(self.links.items()) if self.time - since >= SETTLE_SECONDS and set(it) <= set(names)]
        return [{"ends": [names[end] for end in it], "reached_by": names.get(third_machine(self.views, it) or "")} for it in settled]

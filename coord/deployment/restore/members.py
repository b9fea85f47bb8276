"""The facts from which an operator chooses a database's primary after a restore."""

import re
from collections.abc import Collection, Iterator
from typing import NamedTuple

from coord.agent.databases.bootstrap import HAS_DATA
from coord.api.v1 import types_pb2
from coord.client.records import PROMOTED
from coord.core.ids import GroupName
from coord.core.state import State
from coord.deployment.rollout.site import Site

_PROMOTIONS = f'journalctl "--unit=$1" --output=cat | grep -a "{PROMOTED}" | tail -n 100'


class MemberData(NamedTuple):
    member: str
    last_term: int
    """The highest known term in which it was primary, or 0."""
    promotable: bool
    """Whether the old cluster's newest state lists it."""
    timeline: int
    position: int | None
    """Its data's position; None if it reports none."""
    state: str


def describe_members(
    site: Site, group: types_pb2.Group, old: State, lost: Collection[str]
) -> Iterator[MemberData]:
    """Each member's facts, from `old` and the agents' logs."""
    name = GroupName(group.name)
    terms: list[tuple[str, int]] = [
        (move.new, move.term) for one in old.history.get(name, ()) for move in one.moves
    ]
    if before := old.groups.get(name):
        terms += [(slot.last_member, slot.term) for slot in before.slots]
    replaced = set()
    for host, unit in site.load().units(name, "agent").items():
        if host.name in lost:
            replaced.add(unit.member)
        _, log = site.connect(host).try_call("run", "sh", "-c", _PROMOTIONS, "sh", unit.name)
        terms += [(unit.member, int(term)) for term in re.findall(r" slot 0 term (\d+)", log)]
    for member in group.members:
        yield MemberData(
            member.id,
            max((term for owner, term in terms if owner == member.id), default=0),
            before is not None and member.id in before.heirs,
            member.replication.timeline,
            member.progress if member.progress >= HAS_DATA else None,
            "new host" if member.id in replaced else member.state,
        )

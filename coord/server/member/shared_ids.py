"""Notices that a second process keeps asking for the id of a live member.

The second process is refused, so nothing is wrong yet. But it takes the member's place as soon as
that session ends, and the member's own process may then be the one that is refused.
"""

from collections import OrderedDict
from collections.abc import Iterable, Iterator
from dataclasses import dataclass
from typing import Final

from coord.core.ids import GroupName, Handle, LogIndex, MemberId
from coord.core.state import Opening, State
from coord.core.warnings import GroupCode, StatusWarning
from coord.interfaces import Clock
from coord.store.v1 import peer_pb2

REMEMBER_S: Final = 60.0
"""How long a process counts as asking after its last request. It may be waiting for a restart."""
REMEMBERED_MAX: Final = 1_000
REPORTED_MAX: Final = 10
PLACE_CHARS_MAX: Final = 200


@dataclass(slots=True)
class _Refusals:
    """The requests for one id that were refused because of one session."""

    session: Handle
    renewed: LogIndex
    """The session's last renewal before the first refusal."""
    first_s: float
    last_s: float = 0
    place: str = ""
    """How the process described itself in the last request."""
    is_lasting: bool = False
    """They span more than a lease, and the session was renewed meanwhile. So it is not that of a
    dead predecessor, which can last longer after an election."""


class SharedIds:
    """Knows only the requests that this node has received."""

    def __init__(self, clock: Clock) -> None:
        self._clock = clock
        self._refusals: OrderedDict[tuple[GroupName, MemberId], _Refusals] = OrderedDict()
        """The one with the oldest last request first."""

    def note_refusal(self, state: State, opening: Opening) -> None:
        live = state.session_of(opening.group, opening.member)
        if live is None or opening.lock:
            return
        self._forget_old()
        key, now_s = (opening.group, opening.member), self._clock.engine_s()
        renewed = state.renewed[live.handle][0]
        refusals = self._refusals.pop(key, None)
        if refusals is None or refusals.session != live.handle:
            refusals = _Refusals(live.handle, renewed, now_s)
        refusals.last_s = now_s
        refusals.place = _place(opening.address, opening.incarnation)
        is_long = (now_s - refusals.first_s) * 1000 > live.ttl_ms
        refusals.is_lasting = is_long and renewed != refusals.renewed
        self._refusals[key] = refusals
        if len(self._refusals) > REMEMBERED_MAX:
            self._refusals.popitem(last=False)

    def add_to_report(self, report: peer_pb2.NodeReport) -> None:
        self._forget_old()
        for one in [one for one in self._refusals.values() if one.is_lasting][-REPORTED_MAX:]:
            report.shared_ids[one.session] = one.place

    def _forget_old(self) -> None:
        oldest_s = self._clock.engine_s() - REMEMBER_S
        while self._refusals and next(iter(self._refusals.values())).last_s < oldest_s:
            self._refusals.popitem(last=False)


def shared_id_warnings(
    state: State, group: GroupName, reports: Iterable[peer_pb2.NodeReport]
) -> Iterator[StatusWarning]:
    """One for each of the group's sessions, however many nodes the second process has asked."""
    places = dict(item for report in reports for item in report.shared_ids.items())
    for handle, place in sorted(places.items()):
        live = state.sessions.get(Handle(handle))
        if live is not None and live.group == group:
            yield GroupCode.MEMBER_ID_SHARED(
                f"a second process asks for the id of {live.member}",
                f": the member is at {_place(live.address, live.incarnation)}, and the other at "
                f"{place}. Stop the wrong one, or give it another id",
                member=live.member,
            )


def _place(address: str, incarnation: str) -> str:
    return " ".join(filter(None, (address, incarnation)))[:PLACE_CHARS_MAX] or "an unnamed place"

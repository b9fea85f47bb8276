"""Yes or no, for load balancers and process supervisors: 200 or 503, to GET, HEAD and OPTIONS.

HAProxy and cloud balancers route to the primary by asking `/primary/GROUP/MEMBER` for each member.
The answers are hints, as everything said about ANOTHER member is: who must be certain checks terms
where the write happens. A node that has lost the majority knows nothing of what happened since, so
it says no to everything.
"""

from collections.abc import Awaitable, Callable

from aiohttp import web

from coord.core.ids import NOBODY, GroupName, Handle, MemberId
from coord.core.state import Group, Session, Slot
from coord.errors import InvalidArgument, NotFound, Unavailable
from coord.node.port import Coordinator
from coord.web.freshness import standing_of

Answer = Callable[[web.Request], Awaitable[web.StreamResponse]]


def is_probe(path: str) -> bool:
    """Load balancers and supervisors request these paths, without credentials."""
    return path in ("/healthz", "/readyz") or path.startswith(("/primary/", "/standby/"))


class Probes:
    def __init__(self, coordinator: Coordinator) -> None:
        self._coordinator = coordinator

    def routes(self) -> list[web.RouteDef]:
        answers: dict[str, Answer] = {
            "/healthz": self._alive,
            "/readyz": self._ready,
            "/primary/{group}": self._where,
            "/primary/{group}/{member}": self._primary,
            "/standby/{group}/{member}": self._standby,
        }
        # `web.get` answers HEAD too; OPTIONS is what HAProxy asks if not told otherwise.
        return [add(path, a) for path, a in answers.items() for add in (web.get, web.options)]

    async def _alive(self, request: web.Request) -> web.Response:
        """The process runs and its loop turns. Restarting it would mend nothing else."""
        return _yes(f"{self._coordinator.name} is alive")

    async def _ready(self, request: web.Request) -> web.Response:
        if self._coordinator.draining:
            raise Unavailable(f"{self._coordinator.name} is about to stop")
        self._demand_footing()
        return _yes(f"{self._coordinator.name} is ready")

    async def _where(self, request: web.Request) -> web.Response:
        """The primary's address as text, or more as JSON to those who accept that."""
        group = self._group(request)
        owner, place, slot = self._owner(request, group)
        if owner is None:
            raise Unavailable(f"{group.name} has no primary now")
        if "json" not in request.headers.get("Accept", ""):
            return _yes(owner.address or owner.member)
        return web.json_response(
            {
                "group": group.name,
                "slot": place,
                "member": owner.member,
                "address": owner.address,
                "term": str(slot.term),
            }
        )

    async def _primary(self, request: web.Request) -> web.Response:
        """Does the member own a slot of the group (with `?slot=N`: that one)?"""
        group = self._group(request)
        member = request.match_info["member"]
        if "slot" in request.query:
            owner = self._owner(request, group)[0]
            owns = owner is not None and owner.member == member
        else:
            session = self._coordinator.state.session_of(group.name, MemberId(member))
            owns = session is not None and session.handle in owners_of(group)
        if not owns:
            raise Unavailable(f"{member} is not primary of {group.name}")
        return _yes(f"{member} is primary of {group.name}")

    async def _standby(self, request: web.Request) -> web.Response:
        group = self._group(request)
        member = MemberId(request.match_info["member"])
        if why := why_no_standby(self._coordinator, group, owners_of(group), member):
            raise Unavailable(why)
        return _yes(f"{member} is standby in {group.name}")

    def _demand_footing(self) -> None:
        trouble = standing_of(self._coordinator).trouble
        if trouble:
            raise Unavailable(f"{self._coordinator.name} cannot tell: {trouble}")

    def _group(self, request: web.Request) -> Group:
        """Footing first: a node that is cut off cannot know that a group does not exist."""
        self._demand_footing()
        name = request.match_info["group"]
        group = self._coordinator.state.groups.get(GroupName(name))
        if group is None:
            raise NotFound(f"there is no group {name!r}; /v1/groups lists them")
        return group

    def _owner(self, request: web.Request, group: Group) -> tuple[Session | None, int, Slot]:
        told = request.query.get("slot", "0")
        place = int(told) if told.isascii() and told.isdecimal() and len(told) < 7 else -1
        if not 0 <= place < len(group.slots):
            raise InvalidArgument(
                f"slot {told[:20]!r} is not one of {group.name}'s: 0 to {len(group.slots) - 1}"
            )
        slot = group.slots[place]
        return self._coordinator.state.sessions.get(slot.owner), place, slot


def owners_of(group: Group) -> frozenset[Handle]:
    return frozenset(slot.owner for slot in group.slots if slot.owner != NOBODY)


def why_no_standby(
    coordinator: Coordinator, group: Group, owners: frozenset[Handle], member: MemberId
) -> str:
    """Empty: the member is live, fit, in service, and without a slot."""
    state = coordinator.state
    session = state.session_of(group.name, member)
    if session is None or session.refused:
        return f"{member} is not live in {group.name}"
    if state.members[group.name][member].drained:
        return f"{member} is drained"
    if session.handle in owners:
        return f"{member} is primary of {group.name}, not standby"
    if coordinator.is_unfit(session.handle):
        return f"{member} has failed or does not replicate; see: coordctl explain {group.name}"
    return ""


def _yes(sentence: str) -> web.Response:
    return web.Response(text=f"{sentence}\n")

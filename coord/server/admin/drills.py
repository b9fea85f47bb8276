"""Failover drills: a group is really failed over, and how it went is kept in the audit log."""

import asyncio
import re
from collections.abc import Sequence
from itertools import chain
from typing import Final

from coord.api.v1 import admin_pb2
from coord.core.commands import Note
from coord.core.events import Event, Moved, TakenOver
from coord.core.ids import NOBODY, GroupName, SlotIndex, WallMs
from coord.core.planning.explain import explain
from coord.core.planning.ranking import HEALTHY
from coord.core.state import DRILL, Audit, Cause, Group, Member, Session, State, Transition
from coord.errors import (
    Conflict,
    CoordError,
    InvalidArgument,
    OutcomeUnknown,
    Rejected,
    after_change,
)
from coord.node.port import Coordinator
from coord.ports import Clock, RandomSource
from coord.server.admin.switchover import run_switchover
from coord.wire.api import duration_to_proto, timestamp_to_proto

KINDS: Final = ("switchover", "crash", "freeze")
SLACK_MS: Final = 10_000
"""Beyond the lease: an election, a hold time, and the new owner's first heartbeat."""
LOOK_EVERY_MS: Final = 100
RETRY_MS: Final = 500
_NOTED: Final = re.compile(
    r"(?P<kind>\w+) (?P<verdict>passed|failed): (?P<delay>\d+) ms"
    r"(?: of (?P<objective>\d+) ms)?; (?P<detail>.*)",
    re.DOTALL,
)


def outcome_noted(drill: admin_pb2.Drill) -> str:
    """The audit log's sentence on a drill; `drills_noted` reads it back."""
    verdict = "passed" if drill.passed else "failed"
    objective_ms = drill.objective.ToMilliseconds()
    objective = f" of {objective_ms} ms" if objective_ms else ""
    return f"{drill.kind} {verdict}: {drill.delay.ToMilliseconds()} ms{objective}; {drill.detail}"


def drills_noted(state: State, group: str = "") -> list[admin_pb2.Drill]:
    """Drills of one group, or of all, newest first."""
    if group:
        entries = state.drills.get(GroupName(group), ())
    else:
        entries = tuple(sorted(chain(*state.drills.values()), key=lambda entry: entry.index))
    return _parsed(entries)


def _parsed(entries: Sequence[Audit]) -> list[admin_pb2.Drill]:
    found = []
    for entry in reversed(entries):
        noted = _NOTED.fullmatch(entry.outcome)
        if noted is None:
            continue
        found.append(
            admin_pb2.Drill(
                group=entry.target,
                kind=noted["kind"],
                at=timestamp_to_proto(entry.at_ms),
                passed=noted["verdict"] == "passed",
                delay=duration_to_proto(int(noted["delay"])),
                objective=duration_to_proto(int(noted["objective"] or 0)),
                detail=noted["detail"],
                actor=entry.actor,
            )
        )
    return found


def check_kind(kind: str) -> None:
    """Raises InvalidArgument."""
    if kind not in KINDS:
        raise InvalidArgument(f"there is no drill '{kind[:40]}'; choose one of {', '.join(KINDS)}")


class Drills:
    """Runs them, on the leader."""

    def __init__(self, coordinator: Coordinator, clock: Clock, rng: RandomSource) -> None:
        self._coordinator = coordinator
        self._clock = clock
        self._rng = rng
        self._running: dict[str, asyncio.Task[admin_pb2.Drill]] = {}

    def check(self, group: Group, kind: str) -> Session:
        """Who would be hit. Raises InvalidArgument; Conflict where it would be an outage."""
        check_kind(kind)
        state = self._coordinator.state
        primary = state.owner_of(group.name)
        if primary is None:
            raise Conflict(f"'{group.name}' has no primary to drill with", group=group.name)
        account = explain(self._coordinator.leader_view(), group.name)
        if not account.successor:
            why = account.summary[-1] if account.summary else "no standby is fit"
            raise Conflict(f"a drill of '{group.name}' would be an outage: {why}", group=group.name)
        if kind != "switchover" and not primary.drillable:
            raise Conflict(
                f"'{primary.member}' did not agree to be killed in drills (drillable); run a "
                f"switchover drill, or let it agree",
                group=group.name,
                member=primary.member,
            )
        return primary

    def unready(self, group: Group) -> list[str]:
        """What keeps a drill from being held while nobody looks: every standby must be fit."""
        state = self._coordinator.state
        members = state.members.get(group.name, {})
        found = [
            f"{verdict.member}: {verdict.reason}"
            for verdict in explain(self._coordinator.leader_view(), group.name).verdicts
            if not verdict.accepted and not _stands_aside(state, members[verdict.member])
        ]
        return found + [
            f"{member.id}: lost; if it will not come back: coordctl member remove {group.name} "
            f"{member.id}"
            for member in members.values()
            if member.session == NOBODY and member.ended_cause not in (Cause.CLOSED, Cause.REMOVED)
        ]

    async def run_once(
        self, group: Group, kind: str, actor: str, request_id: str
    ) -> admin_pb2.Drill:
        """As `run`, but a retry gets the first attempt's result and does not hit the next primary.
        The drill goes on if the caller disconnects, so that its result is recorded."""
        task = self._running.get(request_id)
        if task is None:
            if request_id in self._coordinator.state.requests:
                return self._recorded(group.name, request_id)
            task = asyncio.create_task(self._start(group, kind, actor, request_id))
            self._running[request_id] = task
            task.add_done_callback(lambda _: self._running.pop(request_id))
        return await asyncio.shield(task)

    async def _start(self, group: Group, kind: str, actor: str, request_id: str) -> admin_pb2.Drill:
        """Commits the request id first, so that any later leader knows of the drill."""
        primary = self.check(group, kind)
        await self._coordinator.submit(
            Note(
                request_id=request_id,
                actor=actor,
                action="start drill",
                target=group.name,
                outcome=f"{kind} of {primary.member}",
                at_ms=WallMs(self._clock.wall_ms()),
            )
        )
        if self.check(group, kind).handle != primary.handle:
            raise Conflict(f"the primary of '{group.name}' changed as the drill started")
        return await self.run(group, kind, actor, request_id)

    def _recorded(self, group: GroupName, request_id: str) -> admin_pb2.Drill:
        state = self._coordinator.state
        result = state.requests.get(f"{request_id}/result")
        entries = [e for e in state.drills.get(group, ()) if result and e.index == result.index]
        if not entries:
            raise OutcomeUnknown(
                f"this drill was started before and has no recorded result; another drill needs a "
                f"new request id; see: coordctl history {group}"
            )
        return _parsed(entries)[0]

    async def run(self, group: Group, kind: str, actor: str, request_id: str) -> admin_pb2.Drill:
        """Fails the group over, waits for the new owner's word, and notes how it went. If that was
        not well, the old primary gets its role back."""
        primary = self.check(group, kind)
        drill = admin_pb2.Drill(
            group=group.name,
            kind=kind,
            at=timestamp_to_proto(self._clock.wall_ms()),
            objective=duration_to_proto(group.spec.objective_ms),
            actor=actor,
        )
        timeout_ms = 2 * primary.ttl_ms + group.spec.hold_ms + SLACK_MS
        watch = Succession(self._coordinator, group.name, primary)
        try:
            await self._strike(group, primary, kind, actor, request_id)
            transition = await watch.over(timeout_ms)
        except TimeoutError:
            drill.detail = f"no successor of {primary.member} within {timeout_ms} ms"
        except CoordError as error:
            drill.detail = error.message
        else:
            objective_ms = group.spec.objective_ms
            drill.delay.CopyFrom(duration_to_proto(transition.delay_ms))
            drill.passed = not objective_ms or transition.delay_ms <= objective_ms
            new = next((move.new for move in transition.moves if move.new), "")
            drill.detail = f"{primary.member} to {new}: {transition.evidence}"
            if alarm := await self._alarm(group.name, new, primary.ttl_ms):
                drill.passed = False
                drill.detail += f"; {alarm}"
            if not drill.passed:
                drill.detail += f"; {await self._back(group.name, primary, actor, request_id)}"
        finally:
            watch.end()
        with after_change(f"the drill ran ({outcome_noted(drill)})"):
            await self._note(drill, f"{request_id}/result")
        return drill

    async def interrupted(self, group: Group, kind: str, actor: str) -> str:
        """Notes a drill that was begun and whose node went away. Returns the outcome noted."""
        drill = admin_pb2.Drill(
            group=group.name,
            kind=kind,
            objective=duration_to_proto(group.spec.objective_ms),
            detail="the node that held it went away meanwhile: nobody saw how it ended",
            actor=actor,
        )
        await self._note(drill, f"note/{self._rng.token(12).hex()}")
        return outcome_noted(drill)

    async def _note(self, drill: admin_pb2.Drill, request_id: str) -> None:
        await self._coordinator.submit(
            Note(
                request_id=request_id,
                actor=drill.actor,
                action=DRILL,
                target=drill.group,
                outcome=outcome_noted(drill),
                at_ms=WallMs(self._clock.wall_ms()),
            )
        )

    async def _alarm(self, group: GroupName, new: str, lease_ms: int) -> str:
        """Watches the new primary for one lease; empty: all went well."""
        for _ in range(0, lease_ms, LOOK_EVERY_MS):
            owner = self._coordinator.state.owner_of(group)
            if owner is None or owner.member != new:
                last = self._coordinator.state.history[group][-1]
                return f"{new} lost the role again ({last.evidence})"
            facts = self._coordinator.facts(owner.handle)
            if facts is not None and facts.report.health != HEALTHY:
                return f"{new} reports itself unwell: {facts.report.detail or 'no reason given'}"
            await asyncio.sleep(LOOK_EVERY_MS / 1000)
        return ""

    async def _back(self, group: GroupName, old: Session, actor: str, request_id: str) -> str:
        """Gives the role back to whoever had it before, as soon as that member is fit again."""
        why = "it did not come back"
        for attempt in range(0, 2 * old.ttl_ms + SLACK_MS, RETRY_MS):
            try:
                await run_switchover(
                    self._coordinator,
                    group,
                    SlotIndex(0),
                    old.member,
                    reason="the drill did not go well",
                    actor=actor,
                    request_id=f"{request_id}/back-{attempt}",
                )
            except Rejected as error:
                why = error.message
                owner = self._coordinator.state.owner_of(group)
                if owner is not None and owner.member == old.member:
                    break
                await asyncio.sleep(RETRY_MS / 1000)
            except CoordError as error:
                return f"whether {old.member} is primary again is not known: {error.message}"
            else:
                break
        else:
            return f"{old.member} could not be made primary again: {why}"
        return f"{old.member} is primary again"

    async def _strike(
        self, group: Group, primary: Session, kind: str, actor: str, request_id: str
    ) -> None:
        if kind == "switchover":
            await run_switchover(
                self._coordinator,
                group.name,
                SlotIndex(0),
                "",
                reason="drill",
                actor=actor,
                request_id=f"{request_id}/switchover",
            )
            return
        # Frozen for two leases: it must find its lease over when it wakes, and stop by itself.
        frozen_ms = 2 * primary.ttl_ms if kind == "freeze" else 0
        if not self._coordinator.request_drill(primary.handle, kind, frozen_ms, request_id):
            raise Conflict(
                f"'{primary.member}' is not connected by a stream at present; nothing was done",
                group=group.name,
                member=primary.member,
            )


def _stands_aside(state: State, member: Member) -> bool:
    """It never takes over by itself, so it need not be fit to."""
    session = state.sessions.get(member.session)
    return session is not None and session.nofailover


class Succession:
    """Waits until somebody has taken over from a member, and said so."""

    def __init__(self, coordinator: Coordinator, group: GroupName, old: Session) -> None:
        self._group = group
        self._old = old
        self._granted: Transition | None = None
        self._over: asyncio.Future[Transition] = asyncio.get_running_loop().create_future()
        self.end = coordinator.subscribe(self._hear)

    def _hear(self, events: Sequence[Event]) -> None:
        for event in events:
            match event:
                case Moved(transition) if transition.group == self._group and not self._granted:
                    # The slot may stay vacant for a while; the grant is another transition then.
                    if any(move.new not in ("", self._old.member) for move in transition.moves):
                        self._granted = transition
                case TakenOver(transition):
                    granted = self._granted
                    if granted and granted.index == transition.index and not self._over.done():
                        self._over.set_result(transition)
                case _:
                    pass

    async def over(self, timeout_ms: int) -> Transition:
        """Raises TimeoutError if nobody was granted the slot; a grant without the new owner's word
        comes back without `acknowledged_ms`."""
        try:
            async with asyncio.timeout(timeout_ms / 1000):
                return await self._over
        except TimeoutError:
            if self._granted is None:
                raise
            return self._granted

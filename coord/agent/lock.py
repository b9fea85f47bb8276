"""Runs one command once under a lease, for `coordctl lock`.

The agent's supervisor decides when the command may start and by when it must be dead, and the
agent's guardian enforces that. Unlike the agent, this never restarts or hands over the command.
"""

import asyncio
import logging
import signal
from collections.abc import Mapping, Sequence
from contextlib import AsyncExitStack
from dataclasses import dataclass

from coord.agent.drivers.base import RoleContext
from coord.agent.process.exit_status import ExitStatus
from coord.agent.process.guardian_client import READ_S, GuardedProcess, GuardianClient
from coord.agent.process.own_guardian import OwnGuardian
from coord.agent.supervisor.actions import Action, AgentGrant, SetKillDeadline, Start, Stop
from coord.agent.supervisor.machine import Supervisor
from coord.agent.supervisor.settings import Rules
from coord.client import records
from coord.client.lease.tracker import LeaseTracker
from coord.client.locks.holders import ENCLOSING_VARIABLE, enclosing_holders, new_member_id
from coord.client.locks.opening import note_acquired, open_for_lock
from coord.client.member.options import Connector, SessionOptions
from coord.client.member.session import MemberSession
from coord.client.runtime.timers import DeadlineTimer, last_interruption
from coord.client.transport.channel import ENDPOINTS_VARIABLE
from coord.errors import Conflict
from coord.interfaces import MemberMs
from coord.system.host_clock import member_clock

log = logging.getLogger("coord.agent")

FORWARDED_SIGNALS = (
    signal.SIGINT,
    signal.SIGTERM,
    signal.SIGHUP,
    signal.SIGQUIT,
    signal.SIGUSR1,
    signal.SIGUSR2,
)


@dataclass(frozen=True, slots=True, kw_only=True)
class CommandRequest:
    group: str
    slots: int
    command: Sequence[str]
    environment: Mapping[str, str]
    wait: bool
    """Whether to wait while other members hold all slots."""
    wait_timeout_ms: int | None
    create: bool
    lease_ms: int
    """In a temporary group. With 0, the nodes choose it."""
    min_hold_ms: int
    join_timeout_ms: int
    stop_timeout_ms: int
    endpoints: Sequence[str]
    connector: Connector


@dataclass(frozen=True, slots=True)
class Exited:
    """The command has ended, or a signal has ended the wait. `code` is as a shell reports it."""

    code: int


@dataclass(frozen=True, slots=True)
class NotAcquired:
    """The command was not started."""

    holders: Sequence[str]
    refusal: str = ""
    """The nodes' reason, if they refused the lock."""


@dataclass(frozen=True, slots=True)
class Lost:
    """The command was stopped before it had finished."""

    reason: str


Outcome = Exited | NotAcquired | Lost


class LockedCommand:
    """Joins the group as a new member, runs the command when it gets a slot, and leaves."""

    def __init__(self, request: CommandRequest) -> None:
        """Call in a running event loop, in the main thread."""
        name = new_member_id()
        suffix = "-".join(name.split("-")[-2:])
        self._request = request
        self._clock = member_clock()
        self._now = self._clock.member_ms
        self._guardian = OwnGuardian(f"coord-lock-{suffix}", request.environment)
        self._processes = GuardianClient(
            self._clock, self._guardian.connect, pauses=self._clock.pauses
        )
        self._supervisor = Supervisor(
            Rules(always=False, stop_timeout_ms=request.stop_timeout_ms),
            lambda: last_interruption(self._clock),
        )
        tracker = self._tracker = LeaseTracker()
        tracker.add_stop_margin(self._supervisor.deadlines.stop_margin_ms)
        opening = open_for_lock(
            request.group,
            name,
            wait=request.wait,
            create=request.create,
            min_hold_ms=request.min_hold_ms,
            lease_ms=request.lease_ms,
        )
        # No witness: it would report this process's death while the command is still running.
        options = SessionOptions(
            open_timeout_ms=request.join_timeout_ms,
            on_promote=self._on_promote,
            on_demote=self._on_demote,
            stop_margin_ms=0,  # The supervisor times the stop.
            end_stuck_callbacks=False,  # The guardian bounds the wait in `_on_demote`.
            tracker=tracker,
        )
        self._member = MemberSession(opening, request.connector, options)
        self._outcome: asyncio.Future[Outcome] = asyncio.get_running_loop().create_future()
        self._program: GuardedProcess | None = None
        self._grant: AgentGrant | None = None
        """The grant that the command was started under."""
        self._kill_at_ms: MemberMs | None = None
        self._expired = False
        """A kill deadline has passed, so the guardian may have killed the command."""
        self._demotion = ""
        """Why the grant was revoked."""
        self._stopping = False
        self._slow_release: asyncio.Task[None] | None = None
        self._timer: DeadlineTimer | None = None

    async def run(self) -> Outcome:
        """Returns when no process of the command is left. Raises CoordError if it cannot join."""
        loop = asyncio.get_running_loop()
        for number in FORWARDED_SIGNALS:
            if number != signal.SIGHUP or signal.getsignal(number) != signal.SIG_IGN:  # nohup
                loop.add_signal_handler(number, self._on_signal, number)
        if self._request.wait_timeout_ms is not None:
            loop.call_later(self._request.wait_timeout_ms / 1000, self._give_up)
        async with AsyncExitStack() as stack:
            stack.push_async_callback(self._guardian.close)
            stack.callback(self._processes.close)
            joining = asyncio.create_task(self._join(stack))
            self._outcome.add_done_callback(lambda _: joining.cancel())
            await asyncio.wait({joining})
            if not joining.cancelled():
                joining.result()
            outcome = await asyncio.shield(self._outcome)
            if self._program is not None and isinstance(outcome, Exited):
                self._member.require_runner().on_slow_close = self._on_slow_close
                await asyncio.wait({self._member.begin_closing()})
            return outcome

    async def _join(self, stack: AsyncExitStack) -> None:
        await self._processes.open()
        try:
            await self._member.start()
        except Conflict as refusal:
            if (holder := refusal.facts.get("holder")) is None:
                raise
            self._finish(NotAcquired([holder] if holder else [], refusal.message))
            return
        stack.push_async_exit(lambda _kind, error, _traceback: self._leave(error))
        self._member.require_runner().on_update = self._on_update
        self._apply(self._supervisor.joined(self._now()))
        self._on_update()

    async def _leave(self, error: BaseException | None) -> None:
        self._member.block_failed = isinstance(error, Exception)
        await self._member.close()

    # ---- events ----

    def _on_slow_close(self) -> None:
        """Without the release, a brief outage would block the lock for a whole lease after it."""
        log.warning(
            "coordctl: the command has ended, but no node has confirmed the release of '%s' yet; "
            "trying for another minute",
            self._request.group,
        )
        self._slow_release = self._member.begin_closing()

    def _on_signal(self, number: int) -> None:
        if self._slow_release is not None:
            self._slow_release.cancel()
        elif self._program is None:
            self._finish(Exited(128 + number))
        else:
            self._processes.send_signal(self._program, number)

    def _on_promote(self, granted: records.Grant) -> None:
        if self._program is None and self._member.term(granted.slot) == granted.term:
            self._apply(
                self._supervisor.promoted(self._now(), AgentGrant(granted.slot, granted.term))
            )
            self._on_update()

    async def _on_demote(self, granted: records.Grant) -> None:
        """The slot moves when this returns."""
        grant = AgentGrant(granted.slot, granted.term)
        if grant == self._grant:
            self._demotion = granted.why
        self._apply(self._supervisor.demoted(self._now(), grant))
        if grant == self._grant:
            await asyncio.shield(self._outcome)

    def _on_update(self) -> None:
        now, member = self._now(), self._member
        self._apply(
            self._supervisor.renewed(
                now,
                left_ms=max(0, self._tracker.authority.until_ms - now),
                lease_ms=member.lease_ms,
                term_of=member.term,
            )
        )

    def _on_exit(self, ended: asyncio.Future[ExitStatus]) -> None:
        self._check_deadline()
        code = ended.result().code
        if self._stopping or (self._expired and code == 128 + signal.SIGKILL):
            self._finish(Lost(self._demotion or "no heartbeat was acknowledged in time"))
        else:
            self._finish(Lost(ended.result().text) if code is None else Exited(code))

    def _give_up(self) -> None:
        if self._program is None:
            self._finish(NotAcquired(self._holders()))

    # ---- the supervisor's actions ----

    def _apply(self, actions: list[Action]) -> None:
        if self._timer is not None:
            self._timer.cancel()
        if self._outcome.done():
            return
        loop, supervisor = asyncio.get_running_loop(), self._supervisor
        for action in actions:
            match action:
                case SetKillDeadline(at_ms):
                    self._check_deadline()
                    self._kill_at_ms = at_ms
                    self._processes.set_kill_deadline(
                        at_ms, supervisor.deadlines.margin_ms, supervisor.deadlines.grace_ms
                    )
                case Start(grant):
                    assert grant is not None
                    self._start(grant)
                case Stop():
                    # The command may have finished while this process was paused.
                    loop.call_later(READ_S, self._stop)
        if (wake_at := supervisor.wake_at(self._now())) is not None:
            self._timer = DeadlineTimer(
                self._clock, wake_at, lambda: self._apply(supervisor.tick(self._now()))
            )

    def _start(self, grant: AgentGrant) -> None:
        """Runs at most once, because the supervisor is never told of the exit."""
        request, member = self._request, self._member.member
        context = RoleContext(
            group=request.group,
            member=member,
            role="primary",
            slot=grant.slot,
            term=grant.term,
            primary=member,
        )
        self._grant = grant
        note_acquired(self._member.request)
        self._program = self._processes.run(
            request.command,
            {
                **context.environment(),
                ENDPOINTS_VARIABLE: ",".join(request.endpoints),
                ENCLOSING_VARIABLE: " ".join([*enclosing_holders(), member]),
            },
            main=True,
            stop=(signal.SIGTERM, request.stop_timeout_ms),
            tree=True,
        )
        self._program.ended.add_done_callback(self._on_exit)

    def _stop(self) -> None:
        if self._program is not None and not self._program.ended.done():
            self._stopping = True
            self._processes.stop(self._program)

    # ---- helpers ----

    def _check_deadline(self) -> None:
        if self._program is not None and self._kill_at_ms is not None:
            # The guardian's copy of the deadline may be slightly earlier.
            self._expired |= self._now() >= self._kill_at_ms - self._supervisor.deadlines.margin_ms

    def _holders(self) -> list[str]:
        owners = (self._member.primary(slot) for slot in range(self._request.slots))
        return [owner.member for owner in owners if owner and owner.member != self._member.member]

    def _finish(self, outcome: Outcome) -> None:
        if not self._outcome.done():
            self._outcome.set_result(outcome)

"""Connects a `LeaseTracker` to the network, timers and the application's callbacks.

The runner passes the coordinator's messages to the tracker and executes the resulting actions in
order. It makes no decisions about ownership. It runs in one event loop. Opening sessions is left to
`joining`, the contents of heartbeats to `heartbeats`, sending releases to `releases`, stopping
before the lease ends to `suspension`, and the links between members to `failsafe_runner`.
"""

import asyncio
import logging
from asyncio.tasks import create_task, sleep
from collections import deque
from collections.abc import Callable
from typing import assert_never

from coord.api.v1 import member_pb2
from coord.client.callbacks import exiting
from coord.client.callbacks.overdue import OverdueCheck
from coord.client.callbacks.sequencer import Callbacks
from coord.client.failsafe.messages import report_to_proto, view_from_proto
from coord.client.failsafe.tracker import AskPromise, SendFailsafeReport
from coord.client.interruptions.blocked_loop import ThreadRenewer
from coord.client.interruptions.pauses import PauseMonitor
from coord.client.interruptions.stalls import StallMonitor
from coord.client.lease.actions import (
    Action,
    Demote,
    LogWarning,
    Promote,
    RefuseGrant,
    Reopen,
    SendClose,
    SendHeartbeat,
    SendReleased,
    WarnAtRisk,
)
from coord.client.lease.handoff import HandoffTracker
from coord.client.lease.ownership import Ownership
from coord.client.lease.promotions import UNCONFIRMED_MAX
from coord.client.lease.tracker import LeaseTracker
from coord.client.member import drill, suspension
from coord.client.member.backoff import PromotionBackoff
from coord.client.member.connection import ConnectionMonitor
from coord.client.member.failsafe_runner import FailsafeRunner
from coord.client.member.handover import HandoverRunner
from coord.client.member.heartbeats import HeartbeatBuilder
from coord.client.member.joining import Joiner, closed_error
from coord.client.member.losses import LossReporter
from coord.client.member.options import SessionOptions
from coord.client.member.registration import Registration
from coord.client.member.releases import ReleaseSender
from coord.client.member.serving import ServingReporter
from coord.client.member.slots import GroupSlots
from coord.client.member.withdrawal import WithdrawalRunner
from coord.client.records import PROMOTED, Grant
from coord.client.runtime.change_signal import ChangeSignal
from coord.client.runtime.timers import DeadlineTimer, lateness_meter
from coord.client.transport.blocking import BlockingCaller
from coord.client.transport.hedged_streams import HedgedStreams
from coord.client.transport.stream import StreamFactory
from coord.errors import AlreadyExists, reason_of
from coord.interfaces import Clock, MemberMs
from coord.system.logqueue import sdk_logger
from coord.wire.restarts import decode_notice

log = sdk_logger("coord.client")


class SessionRunner:
    """Runs one member: opens its sessions, sends its heartbeats and calls its callbacks."""

    def __init__(
        self,
        open_request: member_pb2.Open,
        registration: Registration,
        pool: StreamFactory,
        options: SessionOptions,
    ) -> None:
        self._open_request = open_request
        self._name = f"{open_request.group}/{open_request.member}"
        self._registration = registration
        self._pool = pool
        self._open_timeout_ms = options.open_timeout_ms
        tracker = self.tracker = options.tracker or LeaseTracker(UNCONFIRMED_MAX)
        self.ownership = Ownership(tracker, pool.clock)
        self.changes = ChangeSignal()
        """Notified when the session, the lease or the state of a slot may have changed."""
        # The agent's guardian ends work that does not stop.
        under_agent = isinstance(tracker, HandoffTracker)
        self._end_stuck = options.end_stuck_callbacks and not under_agent
        self.serving = ServingReporter(tracker, pool.clock, self._run_actions)
        group, member = open_request.group, open_request.member
        self._stalls = StallMonitor(
            group,
            member,
            tracker,
            pool.clock,
            nodes_failing=lambda: self._streams.nodes_failing,
            under_agent=under_agent,
        )
        self._losses = LossReporter(group, member, pool, lambda: self._streams.endpoint)
        self._promoted_session = b""
        """The session of the latest promotion, which may have ended."""
        self._lateness = lateness_meter(pool.clock)
        self.callbacks: Callbacks = Callbacks(
            options.on_promote,
            options.on_demote,
            options.on_at_risk,
            overdue=OverdueCheck(
                self.ownership,
                self._now,
                lambda: self.release_timeout_ms,
                enabled=self._end_stuck,
                blocked_ms=self._lateness.blocked_ms,
                describe_stall=self._stalls.describe_ongoing,
                report_exit=lambda grant, reason: self._losses.report_before_exit(
                    self._promoted_session, grant.slot, grant.term, reason
                ),
            ),
            track=options.track_work and not under_agent,
            on_ready=self._ready,
            on_failed=self._work_failed,
            on_stopped=self._stopped,
            margin_ms=lambda: self.suspension.margin_ms(),
            awaits_at_risk=options.awaits_at_risk,
        )
        self.stop_at_ms = self._stalls.stop_at_ms
        self.suspension = suspension.Suspension(
            wanted_margin_ms=options.stop_margin_ms,
            tracker=tracker,
            ownership=self.ownership,
            callbacks=self.callbacks,
            clock=pool.clock,
            stop_at_ms=self.stop_at_ms,
            stop=self._suspend,
            resume=self._resume,
            fail=self.fail_slot,
        )
        if options.on_demote is not None and options.stop_margin_ms != 0:
            tracker.add_stop_margin(self.suspension.margin_ms)
        self._streams: HedgedStreams = HedgedStreams(
            pool,
            on_message=self._on_response,
            on_connected=self._resend,
            on_error=lambda error: self._joiner.handle_error(error),
            on_hedge=lambda: self._run_actions(tracker.hedge(self._now())),
            lease=tracker.lease,
        )
        tracker.attach(pool.clock.node_ms, awaits_start=options.on_promote is not None)
        self.monitor = ConnectionMonitor(self._name, tracker, pool, lambda: self.leaving)
        self._background: list[asyncio.Task[None]] = []
        self._joiner: Joiner = Joiner(
            group,
            member,
            registration,
            pool,
            self._streams,
            self.changes,
            self.monitor,
            has_session=lambda: tracker.session is not None,
            leaving=lambda: self.leaving,
        )
        self.slots = GroupSlots(open_request.group, pool, self.changes)
        self._releases = ReleaseSender(self._streams, pool.clock, self.changes, self.tracker)
        withdrawal = WithdrawalRunner(
            tracker, pool, self.changes, lambda: self._streams.endpoint, options.close_sessions
        )
        self.handover = HandoverRunner(
            tracker, pool.clock, self.changes, self._streams.send, withdrawal, options.prepare_move
        )
        self._failsafe = FailsafeRunner(
            group, member, options.failsafe, tracker, registration, pool, self._run_actions
        )
        self.on_update: Callable[[], object] | None = None
        """Called after each message from the coordinator, and when promises extend the lease."""
        self.on_term_ended: Callable[[Grant], object] | None = None
        """Called at each demotion, also that of a suspended slot, which has had its on_demote."""
        self.on_slow_close: Callable[[], object] | None = None
        """If set, `leave` calls it when Close stays unconfirmed, and then goes on repeating it."""
        self.perform_drill: Callable[[str, int, str], object] = drill.perform
        self.leaving = False
        self.has_stopped = False
        """Whether it is leaving, and all work has ended."""
        self.closed = False
        self._backoff = PromotionBackoff()
        self._backoff_timer: asyncio.TimerHandle | None = None
        self._actions: deque[Action] = deque()
        self._pending_logs: deque[tuple[int, str, tuple[object, ...]]] = deque()
        self._executing = False
        self._tick_timer: DeadlineTimer | None = None
        self._extended_ms = 0
        self._pauses = PauseMonitor(self._name, pool.clock, self.ownership, self.expedite_heartbeat)
        self.heartbeats = HeartbeatBuilder(
            tracker, pool.clock, self.serving, self._backoff, self._stalls, self._pauses
        )
        self._renewer = ThreadRenewer(
            self._name,
            tracker,
            pool,
            endpoint=lambda: self._streams.endpoint,
            status=self._status_while_blocked,
            resume=self._resume_after_block,
            on_renewed=self._stalls.renewed_by_thread,
        )
        # A witness reports the exit itself, and may know of further processes.
        if pool.makes_calls and not under_agent and not open_request.witness:
            exiting.owners[id(self)] = self

    @property
    def clock(self) -> Clock:
        return self._pool.clock

    @property
    def in_background(self) -> bool:
        return bool(self._background)

    @property
    def group_is_missing(self) -> bool:
        return self._joiner.group_is_missing

    @property
    def release_timeout_ms(self) -> int:
        return self.tracker.release_timeout_ms

    # Lifecycle.

    async def open(self) -> None:
        """Waits until a session is open. Raises Rejected if the coordinator refuses it, and
        Unavailable if no node answers for `open_timeout_ms`."""
        await self._pool.load_credentials(self._open_timeout_ms)
        if self.leaving:
            raise closed_error(self._name)
        if isinstance(self.tracker, HandoffTracker):
            self._run_actions(self.tracker.resume(self._now()))
            self._failsafe.follow_roles()
        # The agent repeats refused joins itself.
        under_agent = isinstance(self.tracker, HandoffTracker)
        await self._joiner.join(self._open_timeout_ms, await_predecessor=not under_agent)

    async def open_in_background(self, *, read_credentials: bool) -> None:
        """Requests a session until one opens. With `read_credentials`, it first reads them, and
        raises if that fails."""
        if read_credentials:
            await self._pool.load_credentials(self._open_timeout_ms)
        if self.leaving:
            raise closed_error(self._name)
        self._background = [
            create_task(self._joiner.join_in_background(self._open_timeout_ms)),
            create_task(self.monitor.log_losses()),
        ]

    async def leave(self) -> None:
        """Stops the work, closes the session, and waits briefly for the confirmation."""
        self.leaving = True
        self.changes.notify()
        self._run_actions(self.tracker.leave(self._now()))
        if not await self._wait_until_stopped():
            log.error("work did not stop in time; its slots move when the lease ends")
            return
        self.has_stopped = True
        await self._joiner.withdraw()
        if await self._releases.wait_close_confirmed():
            if self._joiner.has_joined:
                self._registration.closed()
        elif self.on_slow_close is not None:
            self.on_slow_close()
            await self._releases.repeat_close()
        await self._losses.flush()

    async def _wait_until_stopped(self) -> bool:
        """Heartbeats continue meanwhile, up to the release timeout. Then this returns False, unless
        the watchdog is going to end the process: the caller must not go on as if the work had
        stopped."""
        since = self._now()
        while self.tracker.stopping:
            left_ms = since + self.release_timeout_ms - self._now()
            if left_ms <= 0 and not self._end_stuck:
                return False
            # At most a second at a time, because the group's timeout may change.
            await self.changes.until(
                lambda: not self.tracker.stopping, None if self._end_stuck else min(left_ms, 1000)
            )
        return True

    async def close(self) -> None:
        if self.closed:
            return
        self.leaving = self.closed = True
        self.changes.notify()
        for timer in (self._tick_timer, self._backoff_timer):
            if timer is not None:
                timer.cancel()
        for task in self._background:
            task.cancel()
        self._joiner.cancel_timer()
        self._releases.cancel_timer()
        self._losses.close()
        self._renewer.stop()
        self._pauses.close()
        self.suspension.close()
        self.serving.close()
        self.handover.close()
        self.callbacks.close()
        await self._failsafe.close()
        await self._streams.close()
        await self.slots.close()
        await self._pool.close()

    async def step_down(self, slot: int) -> None:
        if self.callbacks.is_starting(slot):
            # Without a wait, code that always steps down would be promoted in a tight loop.
            # Bad health would also cost the member its other slots.
            only_slot = len(self.ownership.held_terms()) == 1
            self.fail_slot(slot, "its callback or work stepped down", unhealthy=only_slot)
        else:
            try:
                if self.callbacks.caller is None:
                    await self.handover.before_step_down(slot)
            finally:
                self._run_actions(self.tracker.step_down(self._now(), slot))
        if self.callbacks.caller is None:
            await self.changes.until(lambda: slot not in self.tracker.stopping or self.closed)
        else:
            await sleep(0)  # The demotion may wait for the caller, and cancels it here.

    def fail_slot(self, slot: int, reason: str, *, unhealthy: bool = True) -> None:
        """Steps down so that another member can try, and waits before accepting the slot again."""
        if self.closed or self.ownership.held_term(slot) is None:
            return
        self._back_off(slot, reason, unhealthy=unhealthy)
        self._run_actions(self.tracker.step_down(self._now(), slot))
        # The history has the reason only if it arrives before the release of the last slot.
        self._run_actions(self.tracker.expedite_heartbeat(self._now(), at_once=not self._owned()))

    def report_loss(self, slot: int, term: int, reason: str) -> None:
        """Has the history say why this term ends."""
        self._losses.report(self._promoted_session, slot, term, reason)

    def _explain_lost_lease(self, slot: int, term: int) -> None:
        """All slots are lost together, so only the first demotion leads to a report."""
        if (ended_ms := self.tracker.expiry.take_expiry()) is None:
            return
        stall = self._stalls.lease_ran_out(ended_ms)
        if stall and not self._streams.overloaded:  # A report costs a call and two log entries.
            self.report_loss(slot, term, stall)

    def _back_off(self, slot: int, reason: str, *, unhealthy: bool = True) -> None:
        wait_ms = self._backoff.failed(self._now(), slot, reason, unhealthy=unhealthy)
        self._log(
            logging.WARNING,
            "%s: %s; slot %d is not accepted again for %d ms",
            *(self._name, reason, slot, wait_ms),
        )
        self.tracker.defer(slot)
        if self._backoff_timer is not None:
            self._backoff_timer.cancel()
        # One more ms, because the clock's readings are rounded down.
        loop = asyncio.get_running_loop()
        self._backoff_timer = loop.call_later((wait_ms + 1) / 1000, self._end_backoff)

    def _end_backoff(self) -> None:
        self._run_actions(self.tracker.end_deferrals(self._now()))
        self.expedite_heartbeat()

    def simulate_partition(self, for_ms: int) -> None:
        self._streams.simulate_partition(for_ms)
        self._failsafe.partition_until_ms = self._now() + for_ms

    def in_failsafe(self) -> bool:
        return not self.ownership.inherited and self.tracker.in_failsafe(self._now())

    def expedite_heartbeat(self) -> None:
        self._run_actions(self.tracker.expedite_heartbeat(self._now()))

    # Without the event loop.

    def session_to_close(self) -> tuple[bytes, BlockingCaller] | None:
        """See `exiting.SessionOwner`. A session that the nodes refuse to renew keeps its slots.
        One whose lease is ending expires before it could be closed."""
        session = self.tracker.session or self._promoted_session
        is_ending = self.ownership.left_ms() <= self.ownership.lease_ms // 8
        if not session or self.closed or self.ownership.inherited or is_ending:
            return None
        return session, self._pool.blocking_caller(self._streams.endpoint)

    def _status_while_blocked(self) -> member_pb2.Beat | None:
        is_cut_off = self._now() < self._failsafe.partition_until_ms
        return None if is_cut_off else self.heartbeats.while_blocked()

    def _resume_after_block(self, response: member_pb2.HeartbeatResponse) -> None:
        """After a unary heartbeat, the node sends nothing on the stream until that has one too."""
        if not self.closed:
            self.expedite_heartbeat()
            for request in response.release_requested:
                self._handle_release_request(request)
            self.changes.notify()

    # Actions from the tracker.

    def _run_actions(self, actions: list[Action]) -> None:
        """Executes the actions in order, including those that they trigger."""
        if self.closed or self.ownership.inherited:
            return
        self._actions.extend(actions)
        if self._executing:
            return
        self._executing = True
        try:
            while self._actions:
                self._execute(self._actions.popleft())
        finally:
            self._executing = False
        if self._releases.queued:
            self._releases.schedule(owned=self._owned())
        self._schedule_tick()
        self.suspension.follow()
        if self.tracker.failsafe.view is not None:
            self._follow_extension()
        while self._pending_logs:
            level, message, args = self._pending_logs.popleft()
            # Queued behind the first step of callbacks that are coroutines.
            asyncio.get_running_loop().call_soon(log.log, level, message, *args)

    def _follow_extension(self) -> None:
        """Promises extend the lease without any message from the coordinator."""
        extended_ms = self.tracker.failsafe.extended_ms
        if extended_ms != self._extended_ms:
            self._extended_ms = extended_ms
            self.changes.notify()
            if self.on_update is not None:
                self.callbacks.notify("the update callback", self.on_update)
        self._failsafe.follow_lease()

    def _execute(self, action: Action) -> None:
        match action:
            case SendHeartbeat():
                beats = member_pb2.Beats(beats=[self.heartbeats.build(action, owned=self._owned())])
                self._streams.send(member_pb2.SessionRequest(beats=beats), hedge=action.hedge)
            case Promote(slot, term):
                # The process may have been paused since the tracker decided this.
                if self.ownership.may_start(slot, term):
                    self._promoted_session = self.tracker.session or b""
                    self._log(logging.INFO, PROMOTED + "%s", self._describe(slot, term))
                    self._backoff.promoted(self._now(), slot, owned=self._owned())
                    if self._stalls.shares_loop and self._pool.makes_calls:
                        self._renewer.start()
                    if not self.suspension.defers(slot):
                        self._start_code(slot, term)
            case Demote(slot, term, why):
                self._log(logging.INFO, "demoted: %s: %s", self._describe(slot, term), why)
                self.serving.stop_waiting(slot)
                self.suspension.end(slot)
                grant = self._grant(slot, term, why)
                if self.on_term_ended is not None:
                    self.on_term_ended(grant)
                self.callbacks.demote(grant, is_revoked=not self.tracker.owns(slot, term))
                self._explain_lost_lease(slot, term)
            case RefuseGrant(slot, why):
                self._back_off(slot, why)
                self.expedite_heartbeat()
            case WarnAtRisk(left_ms):
                why = f"no recent heartbeat was acknowledged; the lease ends in {left_ms} ms"
                self._log(logging.WARNING, "at risk: %s: %s", self._name, why)
                for slot, term in self.ownership.held_terms().items():
                    self.callbacks.at_risk(self._grant(slot, term, why))
            case SendReleased():
                self._releases.queued.append(action)
            case SendClose():
                self._releases.close_session(action)
            case Reopen(why):
                self._log(logging.INFO, "rejoining: %s: %s", self._name, why)
                self.monitor.interrupted("ended", why)
                self._joiner.request_session()
            case LogWarning(text):
                self._log(logging.WARNING, "%s: %s", self._name, text)
            case AskPromise():
                self._failsafe.ask(action)
            case SendFailsafeReport():
                self._streams.send(member_pb2.SessionRequest(failsafe=report_to_proto(action)))
            case _:
                assert_never(action)

    def _start_code(self, slot: int, term: int) -> None:
        self.callbacks.promote(self._grant(slot, term))
        self.serving.promoted(slot, term)
        self.changes.notify()

    def _suspend(self, terms: dict[int, int]) -> None:
        """Logs one line for all, because thousands would use up the margin."""
        why = self.tracker.with_failsafe_cause(suspension.WHY)
        for slot, term in terms.items():
            self.serving.stop_waiting(slot)
            self.callbacks.suspend(self._grant(slot, term, why))
        self.changes.notify()
        if not self.tracker.is_lock:  # A lock logs that its block must end.
            others = f" and {len(terms) - 1} more" if len(terms) > 1 else ""
            log.warning(
                "suspended: %s%s: %s", self._describe(*next(iter(terms.items()))), others, why
            )

    def _resume(self, slot: int, term: int) -> None:
        log.info("resumed: %s: the lease was renewed in time", self._describe(slot, term))
        self._start_code(slot, term)

    def _log(self, level: int, message: str, *args: object) -> None:
        """Defers a log line until the queued actions have run: a demotion may be among them."""
        self._pending_logs.append((level, message, args))

    def _schedule_tick(self) -> None:
        at = self.tracker.wake_at()
        if self._tick_timer is not None:
            if self._tick_timer.at_ms == at:
                return
            self._tick_timer.cancel()
        self._tick_timer = None if at is None else DeadlineTimer(self._pool.clock, at, self._tick)

    def _tick(self) -> None:
        self._tick_timer, now = None, self._now()
        self._lateness.ran_ms = now
        self._follow_load()
        self._run_actions(self.tracker.tick(now, self._pool.clock.wall_ms()))

    def _follow_load(self) -> None:
        self.tracker.set_overloaded(self._streams.overloaded, self._streams.reserve_ms)

    def _ready(self, grant: Grant) -> None:
        self.changes.notify()
        self.serving.started(grant.slot, grant.term)

    def _stopped(self, grant: Grant) -> None:
        self._run_actions(self.tracker.stopped(self._now(), grant.slot, grant.term))
        if not self._owned() and not self.tracker.stopping:
            self._renewer.stop()
        self.changes.notify()

    def _work_failed(self, grant: Grant, reason: str) -> None:
        if self.ownership.term(grant.slot) == grant.term:
            self.fail_slot(grant.slot, reason)

    # Messages from the coordinator.

    def _on_response(self, response: member_pb2.SessionResponse) -> None:
        now, tracker = self._now(), self.tracker
        self._lateness.ran_ms = now
        match response.WhichOneof("kind"):
            case "acks":
                self._registration.follow_cluster()
                self._follow_load()
                tracker.set_heartbeat_steps(response.acks.heartbeat_steps)
                index = response.header.applied_index
                for ack in response.acks.acks:
                    if ack.session_id == tracker.session:
                        self.monitor.confirmed()
                        self.heartbeats.diagnostics.acked(ack, response.header)
                    if actions := tracker.check_log(now, ack.session_id, ack.sequence, index):
                        self._run_actions(actions)
                    self._run_actions(
                        tracker.acked(now, ack.session_id, ack.sequence, vouched=not index)
                    )
                self.changes.notify()
                self._stalls.renewed()
            case "roles":
                self._handle_roles(now, response.roles)
            case "release_requested":
                self._handle_release_request(response.release_requested)
            case "opened":
                self._handle_opened(response.opened)
            case "open_failed":
                if response.open_failed.reason == reason_of(AlreadyExists):
                    self._failsafe.handle_replaced()
                self._joiner.handle_open_failed(response.open_failed)
            case "closed":
                ended = response.closed
                self._releases.session_ended(ended.session_id)
                self._run_actions(tracker.closed(now, ended.session_id, ended.cause, ended.reason))
                self.changes.notify()
            case "drill_requested":
                drill_request = response.drill_requested
                if self._open_request.drillable and drill_request.session_id == tracker.session:
                    self.callbacks.notify(
                        "the drill handler",
                        self.perform_drill,
                        drill_request.kind,
                        drill_request.duration.ToMilliseconds(),
                        drill_request.drill_id,
                    )
        if self.on_update is not None:
            self.callbacks.notify("the update callback", self.on_update)

    def _handle_roles(self, now: MemberMs, roles: member_pb2.Roles) -> None:
        if roles.session_id == self.tracker.session:
            has_timeout = roles.HasField("release_timeout")
            timeout_ms = roles.release_timeout.ToMilliseconds() if has_timeout else None
            self.tracker.set_timeouts(timeout_ms, roles.timeout_factor)
            self.slots.follow_roles(roles)
            self.handover.follow_roles(roles)
            self.serving.start_is_limited = roles.HasField("serve_timeout")
        owned = {entry.slot: entry.term for entry in roles.owned}
        view = view_from_proto(roles.failsafe) if roles.HasField("failsafe") else None
        restart, lag_ms = decode_notice(roles), self._pauses.lag_ms()
        actions = self.tracker.roles(
            now, roles.session_id, roles.index, owned, view, roles.paused, restart, lag_ms
        )
        if not self.closed:
            self._failsafe.follow_roles()
        self._run_actions(actions)
        self._registration.save_receipt()
        self.slots.follow_owners(roles)
        self.changes.notify()

    def _handle_release_request(self, request: member_pb2.ReleaseRequested) -> None:
        slot, term = request.slot_term.slot, request.slot_term.term
        timeout_ms = request.timeout.ToMilliseconds()

        def release() -> None:
            self._run_actions(
                self.tracker.release_requested(
                    self._now(), request.session_id, slot, term, timeout_ms, request.reason
                )
            )

        self.handover.handle_request(slot, term, release)

    def _handle_opened(self, opened: member_pb2.Opened) -> None:
        if self.tracker.has_ended(opened.session_id):
            return  # A repeat from another stream. It does not answer the pending request.
        self._joiner.handle_opened(opened)
        self._run_actions(
            self.tracker.opened(
                self._now(),
                opened.session_id,
                lease_ms=opened.lease.ToMilliseconds(),
                heartbeat_ms=opened.heartbeat.ToMilliseconds(),
                drift_ppm=opened.max_clock_drift_ppm,
                is_lock=opened.lock,
                requested_ms=self._joiner.requested_ms,
            )
        )
        if (wanted_ms := self.suspension.wanted_margin_ms or 0) > self.suspension.margin_ms():
            text = "%s: stop_margin_ms=%d is cut to half of the lease: raise the group's lease"
            log.warning(text, self._name, wanted_ms)
        self.changes.notify()

    def _resend(self) -> None:
        """Resends unanswered requests on a new stream."""
        self._joiner.send_pending_open()
        self._releases.send_pending_close()
        if self.tracker.session is not None:
            self._run_actions(self.tracker.stream_lost(self._now()))

    # Helpers.

    def _now(self) -> MemberMs:
        return self._pool.clock.member_ms()

    def _owned(self) -> int:
        return len(self.tracker.authority.terms)

    def _grant(self, slot: int, term: int, why: str = "") -> Grant:
        return Grant(self._open_request.group, slot, term, why)

    def _describe(self, slot: int, term: int) -> str:
        return f"{self._name} slot {slot} term {term}"

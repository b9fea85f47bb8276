"""A member's place in its group: joins it, and tells the supervisor of grants and renewals."""

import asyncio
import logging
from collections.abc import Callable
from contextlib import suppress
from typing import Final

from coord.agent.config.member import MemberConfig
from coord.agent.databases.base import DatabaseDriver
from coord.agent.drivers.base import RoleContext
from coord.agent.failsafe import FailsafeState
from coord.agent.member.handoff import AgentHandoff
from coord.agent.member.tasks import BackgroundTasks
from coord.agent.process.guardian_client import GuardianClient
from coord.agent.supervisor.actions import AgentGrant, Apply
from coord.agent.supervisor.machine import Supervisor
from coord.api.v1 import member_pb2
from coord.client import records
from coord.client.failsafe.addresses import FailsafeAddresses
from coord.client.lease.handoff import HandoffTracker, SessionHandoff
from coord.client.lease.tracker import LeaseTracker
from coord.client.member import drill
from coord.client.member.options import Connector, SessionOptions
from coord.client.member.session import MemberSession
from coord.core.replication import shorten
from coord.errors import (
    CoordError,
    InvalidArgument,
    NotFound,
    PermissionDenied,
    Unauthenticated,
    Unavailable,
)
from coord.interfaces import Clock, MemberMs
from coord.system import timeouts
from coord.system.events import wait_at_most

log = logging.getLogger("coord.agent")

BOOT_MS: Final = 120_000
"""How long silent nodes are no error, because their hosts may still be starting."""
JOIN_TIMEOUT_MS: Final = 10_000
JOIN_RETRY_S: Final = 1.0
"""Between attempts to join: another agent may hold this id, or the cluster may not be up yet."""
ROLES_TIMEOUT_S: Final = 5.0
KILL_S: Final = 2.0
"""How long a server on a dead disk gets to exit."""
FATAL_JOIN_ERRORS: Final = (InvalidArgument, PermissionDenied, Unauthenticated)
"""Errors on joining that only a configuration change can fix."""
SESSION_FILE: Final = "session.json"
"""In the member's state directory. Holds the token with which it resumes its session."""


class GroupSession:
    """Owns the SDK's member, which is replaced after each failed attempt to join."""

    def __init__(
        self,
        settings: MemberConfig,
        connection: Connector,
        processes: GuardianClient,
        inherited: AgentHandoff | None,
        until_ms: MemberMs,
        *,
        supervisor: Supervisor,
        apply: Apply,
        clock: Clock,
        failsafe: FailsafeState,
        database: DatabaseDriver | None,
        on_tracker: Callable[[LeaseTracker], None],
        on_session: Callable[[SessionHandoff | None], None],
        on_update: Callable[[], None],
        not_serving: Callable[[], str],
    ) -> None:
        """`until_ms` is the end of the inherited lease. `on_tracker` gets the lease state of each
        new SDK member, `on_session` each state of the session that can be handed over, and
        `on_update` is called after the supervisor has learned of a renewal. `not_serving` returns
        why the program cannot work under its grant."""
        self._settings = settings
        self._connection = connection
        self._processes = processes
        self._supervisor = supervisor
        self._apply = apply
        self._now = clock.member_ms
        self._failsafe = failsafe
        self._database = database
        self._on_tracker = on_tracker
        self._on_session = on_session
        self._on_update = on_update
        self._not_serving = not_serving
        self._accepted = inherited.program.working if inherited else None
        self._declined: set[AgentGrant] = set()
        """Granted while the program serves another slot."""
        self._stopped = asyncio.Event()
        self._informed = asyncio.Event()
        """Set once the supervisor knows the group's primary."""
        self._tasks = BackgroundTasks()
        self.join_error = ""
        self.member = self._new_member(inherited, until_ms)

    async def join(
        self, stop: asyncio.Event, *, may_start: bool, before_attempt: Callable[[], None]
    ) -> bool:
        """Retries until the member has a session. Returns False if `stop` is set first.

        `may_start`: the program may run as a standby while no coordinator answers. Raises one of
        FATAL_JOIN_ERRORS.
        """
        stopping = asyncio.create_task(stop.wait())
        began_ms, logged_level = self._now(), logging.NOTSET
        while not stop.is_set():
            before_attempt()
            joining = asyncio.create_task(self.member.start())
            await asyncio.wait({joining, stopping}, return_when=asyncio.FIRST_COMPLETED)
            if not joining.done():
                joining.cancel()
                await asyncio.wait({joining})
                break
            try:
                joining.result()
            except FATAL_JOIN_ERRORS:
                raise
            except CoordError as error:
                # A replaced machine's standby would confirm commits under its successor's name.
                refused = not isinstance(error, Unavailable) or "denied_by" in error.facts
                is_late = self._now() - began_ms >= BOOT_MS
                level = logging.ERROR if refused or is_late else logging.WARNING
                if (self.join_error, logged_level) != (error.message, level):
                    self.join_error, logged_level = error.message, level
                    offline = may_start and not refused
                    meanwhile = "the server runs read-only" if offline else "nothing is started"
                    log.log(level, "not joined yet, %s: %s", meanwhile, error.message)
                self.member = self._new_member(None, MemberMs(0))
                if may_start:
                    self._apply(self._supervisor.join_failed(self._now(), refused=refused))
                await asyncio.wait({stopping}, timeout=JOIN_RETRY_S)
            else:
                stopping.cancel()
                self.join_error = ""
                return True
        return False

    def listen(self) -> None:
        """Starts to handle updates and drills. Call after joining."""
        runner = self.member.require_runner()
        runner.on_update, runner.perform_drill = self._handle_update, self._run_drill

    async def await_roles(self) -> None:
        """The roles arrive just after a new session. A program that started before them would be
        told that it is a standby without a primary."""
        self._follow_primary(self._now())
        with suppress(TimeoutError):
            async with asyncio.timeout(timeouts.scaled(ROLES_TIMEOUT_S)):
                await self._informed.wait()

    async def drain_routers(self) -> None:
        """The first step of leaving, before the program is stopped."""
        await self.member.require_runner().handover.before_leaving()

    async def leave(self) -> None:
        await self.member.close()

    def step_down(self, slot: int) -> None:
        async def step_down() -> None:
            with suppress(NotFound):  # The slot has been removed from the group.
                await self.member.step_down(slot)

        self._tasks.start(step_down())

    def confirm_stopped(self) -> None:
        """No process works under the revoked grant any more, so its slot may move."""
        self._stopped.set()

    def report_serving(self) -> None:
        """Tells the coordinator at once if the program has begun or ceased to serve. From the
        demotion until the slot has moved, the last report stands."""
        if (grant := self._accepted) is None:
            return
        owner = self.member.primary(grant.slot)
        if self._tracker.authority.terms.get(grant.slot) == grant.term:
            reason = shorten(self._not_serving())
        elif self._tracker.stopping or (owner is not None and owner.term == grant.term):
            return
        else:
            reason = ""
        if reason != self._tracker.serving.not_serving:
            self._tracker.serving.report_not_serving(reason)
            self.member.send_heartbeat()

    def connected(self) -> bool:
        """Whether the coordinator renews the lease."""
        return self.member.lease_left_ms() > 0 and not self.member.in_failsafe()

    def primary(self) -> records.Primary | None:
        """As last reported. In failsafe mode, that may have been to the previous agent."""
        return self._failsafe.primary if self._failsafe.inherited else self.member.primary()

    def role_context(self, grant: AgentGrant | None, *, demoting: bool = False) -> RoleContext:
        primary = self._owner_of(grant, demoting) if grant else self._other_primary()
        return RoleContext(
            group=self.member.group,
            member=self.member.member,
            role="primary" if grant and not demoting else "standby",
            slot=grant.slot if grant else 0,
            term=grant.term if grant else 0,
            primary=primary.member if primary else "",
            primary_address=primary.address if primary else "",
        )

    def _other_primary(self) -> records.Primary | None:
        """The last report may still name this member after it has given up the role."""
        primary = self.primary()
        return primary if primary and primary.member != self.member.member else None

    def _owner_of(self, grant: AgentGrant, demoting: bool) -> records.Primary:
        """This member, unless it is being demoted and its successor is known."""
        reported, own = self.member.primary(grant.slot), self._settings.member
        if demoting and reported and reported.term > grant.term:
            return reported
        if reported and reported.term == grant.term:
            return reported  # A reload may have changed the address in the file.
        return records.Primary(own.id, own.address, grant.term, grant.slot)

    def _follow_primary(self, now: MemberMs) -> None:
        primary, other = self.primary(), self._other_primary()
        self._failsafe.primary = primary
        name, term = (other.member, other.term) if other else ("", 0)
        runner = self.member.runner
        any_vacant = runner is not None and len(runner.slots.owners) < runner.slots.listed
        self._apply(self._supervisor.follow(now, name, term, any_vacant))
        awaits_grant = self._accepted is None and (primary != other or self.member.terms())
        if self._tracker.notices.paused is not None and not awaits_grant:
            self._informed.set()

    def _new_member(self, inherited: AgentHandoff | None, until_ms: MemberMs) -> MemberSession:
        saved = inherited.session if inherited else None
        tracker = self._tracker = HandoffTracker(self._on_session, saved, until_ms)
        tracker.add_stop_margin(self._supervisor.deadlines.stop_margin_ms)
        self._failsafe.tracker = tracker
        if inherited and inherited.session.failsafe and inherited.failsafe is not None:
            self._failsafe.restore(inherited.failsafe, inherited.session.failsafe.view)
        self._on_tracker(tracker)
        settings, identity, database = self._settings, self._settings.member, self._database
        request = member_pb2.Open(
            group=identity.group,
            member=identity.id,
            address=identity.address,
            zone=identity.zone,
            region=identity.region,
            priority=identity.priority,
            nofailover=identity.nofailover,
            drillable=identity.drillable,
            capacity=1,  # One program serves one slot; more slots are for more members.
        )
        options = SessionOptions(
            on_promote=self._on_promote,
            on_demote=self._on_demote,
            stop_margin_ms=0,  # The supervisor times the stop.
            witness=str(settings.socket),
            state_file=settings.state / SESSION_FILE,
            open_timeout_ms=JOIN_TIMEOUT_MS,
            failsafe=FailsafeAddresses(identity.failsafe_address, identity.failsafe_listen),
            tracker=tracker,
            prepare_move=database.prepare_move if database else None,
            close_sessions=database.close_sessions if database else None,
        )
        return MemberSession(request, self._connection, options)

    def _on_promote(self, granted: records.Grant) -> None:
        grant, own = AgentGrant(granted.slot, granted.term), self._accepted
        if self.member.term(grant.slot) != grant.term:
            return  # It was lost before this callback started.
        if own is not None and own != grant and self.member.term(own.slot) == own.term:
            log.warning("releasing slot %d: the program serves slot %d", grant.slot, own.slot)
            self._declined.add(grant)
            self.step_down(grant.slot)
            return
        self._accepted = grant
        self._apply(self._supervisor.promoted(self._now(), grant))
        self._handle_update()

    async def _on_demote(self, granted: records.Grant) -> None:
        """Returns when the program no longer works under the grant. Only then does the slot
        move."""
        grant = AgentGrant(granted.slot, granted.term)
        if grant in self._declined:
            self._declined.remove(grant)
            return
        self._stopped.clear()
        self._apply(self._supervisor.demoted(self._now(), grant))
        disk = self._database.disk if self._database else None
        while disk is not None and not self._stopped.is_set():
            await wait_at_most(self._stopped, KILL_S)
            if disk.dead and not self._stopped.is_set():
                self._let_lease_expire()
        await self._stopped.wait()

    def _let_lease_expire(self) -> None:
        """Stops renewing, because a process on a dead disk may never exit. The guardian has killed
        all processes when the lease ends, and none runs again after that."""
        if self.member.lease_left_ms():
            log.error("the server has not exited, and its disk is dead: letting the lease expire")
            self.member.require_runner().simulate_partition(2 * self.member.lease_ms)

    def _handle_update(self) -> None:
        """Handles a message from the coordinator, or promises that extend the lease."""
        now, member = self._now(), self.member
        if self._tracker.notices.paused is not None:  # The nodes have sent roles.
            timeouts.set_factor(self._tracker.notices.timeout_factor)
        self._supervisor.start_timeout_ms = timeouts.effective_ms(
            self._settings.program.start_timeout_ms
        )
        self._follow_primary(now)
        self._apply(
            self._supervisor.renewed(
                now,
                left_ms=max(0, self._tracker.authority.until_ms - now),
                lease_ms=member.lease_ms,
                term_of=member.term,
            )
        )
        if (
            paused := self._tracker.notices.paused
        ) is not None and paused != self._supervisor.paused:
            log.info("the group is %s", "paused" if paused else "no longer paused")
            self._apply(self._supervisor.set_paused(now, paused))
        self._on_update()

    def _run_drill(self, kind: str, duration_ms: int, drill_id: str) -> None:
        """Injects a drill's fault into this member. The agent's other members are not affected."""
        settings = self._settings
        if kind == "crash":
            (settings.state / SESSION_FILE).unlink(missing_ok=True)
        elif kind == "freeze" and settings.shared:
            log.warning("drill %s: %s is cut off for %d ms", drill_id, settings.name, duration_ms)
            self.member.require_runner().simulate_partition(duration_ms)
            return
        # A drill must cause a real failover, so no agent may take over.
        self._processes.set_handoff(None)
        drill.perform(kind, duration_ms, drill_id)

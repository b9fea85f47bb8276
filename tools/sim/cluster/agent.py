"""A member that is a program under the real agent, supervisor and guardian logic.

The checkers look at when its program acts as primary, not at the lease that its agent holds. This
module models `agent.parent` and `agent.runtime`, which start and connect the real parts.
"""

from functools import cached_property
from pathlib import Path
from typing import Any, cast

from coord.agent.config.member import MemberConfig
from coord.agent.drivers.hooks import HookDriver
from coord.agent.member.managed import ManagedMember
from coord.agent.process.deadline import POLL_MAX_MS
from coord.agent.process.guardian_client import GuardianClient
from coord.agent.settings import Hooks, Identity, Program, Run, StopMode
from coord.client.member.options import Connector
from tools.sim.cluster.guardian import SimGuardian
from tools.sim.cluster.member import HEALTH, SimMember
from tools.sim.cluster.programs import DEMOTE, KILL_MAX_S, PROGRAM, PROMOTE, Programs
from tools.sim.cluster.witness import resume_witness
from tools.sim.env.clock import MS, SECOND
from tools.sim.env.kernel import START_TIME, current

SETUPS: tuple[tuple[Run, tuple[str, ...], tuple[str, ...]], ...] = (
    (Run.PRIMARY, (), ()),
    (Run.PRIMARY, (PROMOTE,), (DEMOTE,)),
    (Run.ALWAYS, (PROMOTE,), ()),
    (Run.ALWAYS, (PROMOTE,), (DEMOTE,)),
)
"""When the program runs, on_promote and on_demote. Each host draws one."""
RESTART_MAX_S = 1.0
"""The longest delay before an agent is restarted. Most restarts are much faster."""


class _ReportingDriver(HookDriver):
    """Reports health and progress the way a database driver does."""

    member: SimMember

    async def progress(self) -> int | None:
        report = self.member.report
        self.problem = "ill" if HEALTH[report.health] == "failed" else ""
        return report.progress if report.progress >= 0 else None


class SimAgent(SimMember):
    """`crash` is a power loss. `freeze` stops only the agent, unless the machine is suspended."""

    under_agent = True
    guardian: SimGuardian | None = None
    setups = SETUPS
    _until_ms = 0
    _reloading = False
    _highest_term = 0

    @cached_property
    def programs(self) -> Programs:
        return Programs(self, self.check_program)

    # ---- faults ----

    def start(self) -> None:
        if not (self.alive or self.retired):
            self._parent = self.kernel.fork()
            super().start()

    def crash(self) -> None:
        super().crash()
        self.kernel.reboot()

    def end_processes(self) -> None:
        super().end_processes()
        self.kernel.kill_all()

    def kill_agent(self) -> None:
        self._loop.kill()

    def reload(self) -> None:
        """As `kill_agent`, but the next agent starts at once."""
        self._reloading = True
        self._loop.kill()
        self._reloading = False

    def freeze(self, *, machine: bool) -> None:
        super().freeze(machine=machine)
        self._pending_writes = {}

    def _resumed(self) -> None:
        """The program resumes with its host and runs until the guardian next reads the clocks."""
        self.skip_checks(POLL_MAX_MS * self.time_scale * MS + KILL_MAX_S * SECOND)

    # ---- for the checkers ----

    def primary_terms(self) -> dict[int, int]:
        if self.clock.suspended or self.world.now_us < self._unchecked_until_us:
            return {}
        return self.programs.terms()

    def work(self) -> object:
        terms = self.programs.terms()
        return terms and (terms, self._loop.pid, self.programs.changes)

    def lease_end_us(self) -> int:
        return self.clock.true_us_at_member_ms(self._until_ms)

    def _check_again(self) -> None:
        self.check_program()

    def check_program(self) -> None:
        """Called when the program may have started to act as primary."""
        self.watcher.authority_changed(self)
        for slot, term in self.primary_terms().items():
            if term == self._highest_term:
                self.watcher.wrote(self, slot, term)  # Restarted in place.
            else:
                self._highest_term = term
                self.watcher.promoted(self, slot, term)

    def _check_authority(self) -> None:
        until_ms = self.tracker.authority.until_ms
        if until_ms and until_ms != self._until_ms:
            self._until_ms = until_ms
            self.watcher.authority_changed(self)

    # ---- the agent ----

    def _start_process(self) -> None:
        super()._start_process()
        self._loop.on_exit.append(self._agent_exited)

    def _agent_exited(self) -> None:
        self._forget_process()
        if self.alive and not self.left:
            delay_s = RESTART_MAX_S * self.time_scale * self.rng.fraction() ** 4
            self._parent.call_later(0 if self._reloading else delay_s, self._start_process)

    def _send_report(self) -> None:
        """Does nothing: the agent polls its driver."""

    async def _connect(self) -> Any:
        if self.guardian is None or not self.guardian.process.alive:
            self.guardian = SimGuardian(self, self.programs, self._parent)
        return self.guardian.connect()

    async def _main(self) -> None:
        settings = self._settings()
        witness = resume_witness(self.rng, self.reporter)
        self.kernel.witness = current(), witness
        guardian = GuardianClient(
            self.clock, self._connect, self.kernel.kill, pauses=self.clock.pauses
        )
        handoff = await guardian.open()
        self.kernel.read("settings")  # A driver may read its files here.
        holders = {current().pid: START_TIME, guardian.guardian: START_TIME}
        # "ward" is the exit report's key for the monitored member.
        secret = handoff.exit_report["ward"]["secret"] if handoff else ""
        monitored = witness.guard(self.group, self.name, holders, secret)
        guardian.set_exit_report({"ward": {"secret": monitored.secret}})
        driver = _ReportingDriver(settings.program, settings.hooks, guardian)
        driver.member = self
        connection = cast(Connector, self)  # See `bindings._agent_session`.
        agent = ManagedMember(
            settings, driver, guardian, handoff, connection=connection, clock=self.clock
        )
        await agent.run(self._stop)
        witness.forget(monitored)
        guardian.set_exit_report(None)
        guardian.set_handoff(None)
        guardian.close()

    def _settings(self) -> MemberConfig:
        rng = self.rng.child("settings")
        run, on_promote, on_demote = rng.one_of(self.setups)
        timeout_ms = int(rng.one_of([100, 1000, 5000]) * self.time_scale)
        mode = StopMode.MAIN if on_promote else StopMode.GROUP
        return MemberConfig(
            member=Identity(
                group=self.group,
                id=self.name,
                zone=self.zone,
                region=self.region,
                priority=self.priority,
                nofailover=self.nofailover,
            ),
            program=Program(
                command=(PROGRAM,), run=run, stop_mode=mode, stop_timeout_ms=timeout_ms
            ),
            checks=(),
            hooks=Hooks(on_promote=on_promote, on_demote=on_demote, timeout_ms=2 * timeout_ms),
            state=Path(),
            socket=Path(),
        )

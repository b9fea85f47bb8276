"""One run of `coordctl reboot`.

It drains no member and disables no unit, so nothing is left to undo wherever it ends. A switchover
moves each primary. Then one operation stops the host's units and reboots it, and the host finishes
that even without the workstation.
"""

from collections.abc import Iterator
from contextlib import closing, contextmanager, suppress
from pathlib import Path
from typing import Any

from coord.api.v1 import types_pb2
from coord.config import load
from coord.deployment.directory.restore_record import refuse_during_restore
from coord.deployment.editing.recovery import recorded_name
from coord.deployment.model import Host
from coord.deployment.planning.plan import check_cluster
from coord.deployment.remote.logins import RETRY_S, SshLogins
from coord.deployment.remote.ssh import HostError, NeedsPassword, SshConnection, last_lines
from coord.deployment.remote.survey import Survey, take_survey
from coord.deployment.rollout.gate import HealthGate, NotHealthy
from coord.deployment.rollout.reboot_plan import RebootPlan
from coord.deployment.rollout.site import Site, refuse, refuse_lasting, select_hosts
from coord.deployment.rollout.stages.delays import CHECKS_S
from coord.errors import CoordError
from coord.system.clock import monotonic_s, sleep

COMMAND = "coordctl reboot"
BOOT_MS = 600_000
"""Until a host accepts logins again. A server's firmware alone can take minutes."""
BOOT_ID = "/proc/sys/kernel/random/boot_id"
REFUSED = "coord-reboot: refused"
_REBOOT = f"""set -f
for units; do systemctl stop -- $units; done
systemctl reboot || {{ [ $# = 0 ] || systemctl start -- $*; echo {REFUSED}; exit 1; }}
"""
"""Each argument names the units that stop together. systemd would stop all at once."""


class Reboot:
    """Raises CoordError."""

    def __init__(self, site: Site, logins: SshLogins, names: tuple[str, ...], *, yes: bool) -> None:
        self._site, self._console, self._logins, self._yes = site, site.console, logins, yes
        self._deployment = site.load()
        self._config = load(self._deployment.config_path)
        self._names = names
        self._waiting = select_hosts(self._deployment, names)
        """The hosts that have not been told to reboot."""
        self._rebooting: Host | None = None
        """It may have been told, and is not known to work again."""
        self._rebooted: list[str] = []
        self._surveys: dict[Host, Survey] = {}
        """Of the hosts that ssh reaches. This command has their locks."""
        self._boot_ids: dict[Host, str] = {}
        self._accepted: set[tuple[str, str]] = set()
        """The hosts' names and notes of the plan that was shown."""

    def run(self, *, dry_run: bool) -> dict[str, Any]:
        """Returns the plan and the result's lines, for JSON."""
        refuse_during_restore(self._site.directory, self._config.cluster.id)
        with closing(self._site.gate(self._config.timing.timeout_factor)) as gate:
            warnings = self._begin(gate)
            plan = self._survey_plan(gate)
            self._check(gate, plan, self._waiting)
            hosts = [self._describe(plan, host) for host in self._in_order(plan)]
            shown = {"hosts": hosts, "cluster": [], "notes": warnings}
            self._console.show_plan(shown)
            result = {"dry_run": dry_run, "changed": not dry_run, **shown}
            if dry_run:
                return result | {"rebooted": [], "lines": ["Dry run, nothing changed."]}
            if not self._yes:
                self._console.confirm(f"Reboot {', '.join(str(one['name']) for one in hosts)}?")
            self._accepted = {(one["name"], note) for one in hosts for note in one["notes"]}
            with self._explain_stop():
                while self._waiting:
                    self._reboot_next(gate)
        lines = [f"warning: {one}" for one in warnings]
        if self._rebooted:
            lines.append(f"Rebooted {', '.join(self._rebooted)}.")
        if self._rebooting:
            lines.append(f"{self._rebooting.name} is rebooting. Afterwards, run: coordctl status")
        return result | {"rebooted": self._rebooted, "lines": lines}

    # ---- checks ----

    def _begin(self, gate: HealthGate) -> list[str]:
        """Locks all hosts, because the reboot of one depends on the others. Returns warnings."""
        silent = {}
        for host in self._deployment.hosts:
            self._console.say(f"checking {host.name} ({host.ssh})", err=True)
            try:
                connection = self._logins.connect(host)
            except HostError as error:
                silent[host] = error.message
            else:
                self._survey(connection)
        gate.begin(())
        refuse([] if gate.status else [gate.why_unknown])
        plan = self._survey_plan(gate)
        gate.begin((group.name, one.id) for group in plan.groups() for one in group.members)
        gate.members.intersection_update(plan.agents)
        lost = [h for h in silent if not self._names and not any(gate.running_on(h))]
        self._waiting = [host for host in self._waiting if host not in lost]
        refuse([silent[host] for host in self._waiting or lost if host in silent])
        refuse([problem for host in self._waiting for problem in self._lasting_problems(host)])
        return [f"{host.name} does not answer, and is left out" for host in lost]

    def _survey(self, connection: SshConnection) -> None:
        connection.lock(self._console.show_waiting)
        self._boot_ids[connection.host] = _boot_id(connection)
        self._surveys[connection.host] = take_survey(connection, connection.host)

    def _survey_plan(self, gate: HealthGate) -> RebootPlan:
        return RebootPlan(self._deployment, self._surveys, gate)

    def _lasting_problems(self, host: Host) -> Iterator[str]:
        survey = self._surveys[host]
        yield from (f"{host.name}: {one}" for one in check_cluster(survey, self._config.cluster.id))
        # Hosts that 0.2.0 has deployed have no record of their name.
        is_installed = any(survey.get("written", unit.name) for unit in host.units)
        if (recorded_name(survey) or host.name * is_installed) != host.name:
            yield f"{host.ssh} was not deployed as {host.name}; deploy it, or name the other hosts"
        for other, boot_id in self._boot_ids.items():
            if other != host and boot_id == self._boot_ids[host]:
                yield f"{host.name} has the boot id of {other.name}, so it is no machine of its own"
        for name in filter(survey.is_running, survey.units()):
            if survey.get("enabled", name) == "disabled":
                yield f"{host.name}: {name} is disabled, so it would not start; enable it there"

    def _check(self, gate: HealthGate, plan: RebootPlan, hosts: list[Host]) -> None:
        def problems() -> list[str]:
            return [*dict.fromkeys(one for host in hosts for one in plan.problems(host) if one)]

        refuse_lasting(gate, problems, next="coordctl status")

    def _in_order(self, plan: RebootPlan) -> list[Host]:
        return sorted(self._waiting, key=lambda one: (self._is_workstation(one), plan.cost(one)))

    def _is_workstation(self, host: Host) -> bool:
        with suppress(OSError):
            return self._boot_ids[host] == Path(BOOT_ID).read_text().strip()
        return False

    def _describe(self, plan: RebootPlan, host: Host) -> dict[str, Any]:
        changes = [f"switch {group} over" for group in dict(plan.moves(host))]
        notes = list(plan.notes(host))
        if self._is_workstation(host):
            notes.append("this command runs there, so it cannot wait for that host's return")
        return {"name": host.name, "changes": [*changes, "reboot"], "notes": notes}

    # ---- one host ----

    def _reboot_next(self, gate: HealthGate) -> None:
        plan = self._survey_plan(gate)
        gate.wait()
        host = self._in_order(plan)[0]
        gate.wait(lambda: plan.problems(host))
        for note in plan.notes(host):
            if (host.name, note) not in self._accepted:
                raise CoordError(f"the plan for {host.name} has changed: {note}")
        before, running = plan.count_able(), plan.running(host)

        def missing() -> Iterator[str]:
            for group, count in plan.count_able().items():
                if count < before.get(group, 0):
                    yield f"only {count} of {before[group]} members of {group} could be primary"

        if moves := plan.moves(host):
            for group, slot in moves:
                if gate.look() and (group, slot) in plan.moves(host):
                    to = plan.successor(host, group, slot, self._waiting)
                    self._console.say(f"{host.name}: switching {group} over")
                    self._site.cluster.switch_over(group, slot, to=to, reason=COMMAND)
            gate.wait(lambda: [*missing(), *plan.problems(host)], hold_s=CHECKS_S)
            for group, _ in set(moves).intersection(plan.moves(host)):
                # A failback is harmless, because a primary that stops hands over first.
                if gate.group(group).spec.failback != types_pb2.FAILBACK_WHEN_HEALTHY:
                    raise NotHealthy(f"{group} has its primary on {host.name} again")
        gate.note_restart(plan.members(host))
        self._shut_down(host, plan.stops(host))
        if self._is_workstation(host):
            return
        self._await_boot(host, gate)
        gate.close()  # Its channels may lead through the host, or to its former node.
        gate.wait(lambda: [*self._not_running(host, running), *missing()], hold_s=CHECKS_S)
        gate.verify()
        self._console.say(f"{host.name}: is back")
        self._rebooted.append(host.name)
        self._rebooting = None
        if self._waiting:
            self._survey_again(gate)

    def _shut_down(self, host: Host, stages: list[list[str]]) -> None:
        connection = self._logins.connect(host)
        connection.lock(self._console.show_waiting)
        self._boot_ids[host] = _boot_id(connection)
        self._console.say(f"{host.name}: stopping its services, and rebooting")
        self._rebooting, output = host, ""
        self._waiting.remove(host)
        with suppress(HostError):  # The shutdown may end the connection before the reply.
            _, output = connection.try_call(
                "run", "sh", "-c", _REBOOT, "sh", *map(" ".join, stages)
            )
        self._logins.disconnect(host)
        if REFUSED in output:
            self._rebooting = None
            self._waiting.append(host)
            raise HostError(
                f"{host.name} has refused to reboot, and starts its services again:\n"
                f"{last_lines(output.replace(REFUSED, ''))}"
            )

    def _await_boot(self, host: Host, gate: HealthGate) -> None:
        timeout_s = (self._site.cluster.timeout_ms or BOOT_MS * gate.timeout_factor) / 1000
        deadline_s = monotonic_s() + timeout_s
        while True:
            sleep(RETRY_S)
            try:
                if _boot_id(self._logins.connect(host)) != self._boot_ids[host]:
                    return
                problem = f"{host.name} has not shut down"
            except NeedsPassword:
                raise
            except HostError as error:
                problem = error.message
            self._logins.disconnect(host)
            if monotonic_s() >= deadline_s:
                raise HostError(f"{host.name} is not back after {timeout_s:g} s: {problem}")
            self._console.show_waiting(f"{host.name} is rebooting")

    def _not_running(self, host: Host, units: list[str]) -> list[str]:
        """A router runs once it accepts callers."""
        try:
            connection = self._logins.connect(host)
            _, states = connection.try_call("run", "systemctl", "is-active", "--", *units)
        except HostError as error:
            sleep(RETRY_S)
            return [error.message]
        pairs = zip(units, states.split(), strict=False)
        return [f"{name} is {state} on {host.name}" for name, state in pairs if state != "active"]

    def _survey_again(self, gate: HealthGate) -> None:
        """The rebooted host has lost its lock, and so have those that ssh reaches through it."""

        def failures() -> Iterator[str]:
            while left:
                try:
                    self._survey(self._logins.connect(left[0]))
                except HostError as error:
                    yield error.message
                    sleep(RETRY_S)
                    return
                del left[0]

        left = list(self._surveys)
        gate.wait(failures)

    @contextmanager
    def _explain_stop(self) -> Iterator[None]:
        try:
            yield
        except KeyboardInterrupt as interruption:
            interruption.add_note(self._state())
            raise
        except CoordError as error:  # Other codes promise that nothing has changed.
            raise CoordError(f"{error.message}\n  {self._state()}") from None

    def _state(self) -> str:
        """Ends with the next command, in the form of a hint."""
        text = f"Rebooted: {', '.join(self._rebooted) or 'none'}. "
        if host := self._rebooting:
            text += f"{host.name} was told to reboot, and then starts its services by itself. "
        names = " ".join(host.name for host in self._waiting)
        command = f"{COMMAND} {names}" if names else "coordctl status"
        return f"{text}This command has drained nothing; {command}"


def _boot_id(connection: SshConnection) -> str:
    return connection.call("run", "cat", BOOT_ID).strip()

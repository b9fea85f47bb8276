"""Carries out a host's plan, step by step. The caller decides when each step is safe."""

from pathlib import PurePosixPath
from typing import Any

from coord.deployment.layout import ServicePaths
from coord.deployment.loading.python_environment import drop_in, installer, path_variable
from coord.deployment.model import File, Unit
from coord.deployment.package import Package
from coord.deployment.planning.host_checks import missing_programs
from coord.deployment.planning.plan import HostPlan, UnitAction, UnitStep, upgrade_action
from coord.deployment.remote.ssh import HostError, SshConnection, last_lines
from coord.deployment.remote.survey import AGENT, ask, main_file, member_statuses


class HostChanges:
    def __init__(
        self, connection: SshConnection, plan: HostPlan, package: Package, wheels: dict[str, bytes]
    ) -> None:
        self.plan = plan
        self.name = plan.host.name
        self._connection = connection
        self._package = package
        self._wheels = wheels
        self._placed: set[File] = set()

    def describe(self) -> dict[str, Any]:
        """Its part of the plan that is shown, for JSON."""
        changes = dict.fromkeys(self.plan.describe(self._package.version))
        return {"name": self.name, "changes": list(changes), "notes": self.plan.notes}

    def install_packages(self) -> None:
        self._connection.call("install_packages", *self.plan.packages)
        units = self.plan.host.units
        survey = ask(self._connection, (("program", name) for u in units for name in u.programs))
        if problems := [problem for unit in units for problem in missing_programs(unit, survey)]:
            raise HostError(f"{self.name}: {problems[0]}")
        self.plan.packages = []

    def mask_services(self) -> None:
        if self.plan.masks:
            self._connection.call("mask", *self.plan.masks)
        self.plan.masks = []

    def create_users(self) -> None:
        for user in self.plan.users:
            self._connection.call("create_user", user)
        self.plan.users = []

    def install_coord(self) -> None:
        for step in self.plan.steps:
            if step.running:
                self.set_pending(
                    step, max(step.pending, min(step.action, upgrade_action(step.unit)))
                )
        # The script's folder may be mounted with noexec.
        command = [
            "bash",
            "deploy/setup-debian",
            "--no-node",
            "--package",
            self._package.wheel_name,
        ]
        command += ["--wheels", "wheels"] if self._wheels else []
        for database in self.plan.install.split()[1:]:
            command += ["--database", database]
        self._connection.call("record", "package", "")
        self._connection.call("run", *command, payload=self._package.files | self._wheels)
        self._connection.call("record", "package", self.plan.install)
        self.plan.install = ""

    def install_requirements(self, step: UnitStep) -> None:
        """Builds the unit's Python environment, which its files then put into use."""
        unit = step.unit
        assert unit.environment is not None
        if step.running and drop_in(unit.environment, unit.name) not in step.write:
            self.set_pending(step, UnitAction.RESTART)  # No file would tell a later run.
        command, files = installer(unit.environment, unit.user, self._wheels)
        status, output = self._connection.try_call("run", *command, payload=files)
        if status:
            remedy = "If the host has no internet access, use --wheels"
            if self._wheels:
                remedy = "--wheels needs every requirement, built for this host's Python"
            raise HostError(
                f"{self.name}: the requirements of {unit.instance} could not be installed:\n"
                f"{last_lines(output)}\n  The service is as it was. {remedy}."
            )
        step.install_requirements = False

    def apply(self, step: UnitStep, *, check: bool = True) -> None:
        """Writes the unit's files, and reloads it unless it has to be started or restarted. If an
        agent rejects them, the previous files are put back, so that it can start after a reboot."""
        unit = step.unit
        files = [file for file in step.write if file not in self._placed]
        paths = [*(file.path for file in files), *step.remove]
        # Once a shared file is written, only the record tells that the other unit has to act.
        affected = [
            (other, other.pending)
            for other in self.plan.steps
            if other is step or set(other.write) & set(files)
        ]
        for other, _ in affected:
            self.set_pending(other, other.action if other.running else _started(other.unit))
        self._replace_files(step, files)
        if unit.kind == "agent":
            try:
                # An interrupted run may have written files without checking them.
                is_changed = paths or not step.running or step.action > UnitAction.RELOAD
                if check and unit.files and is_changed:
                    self._check_agent(unit)
                if step.verb == "reload":
                    self.reload_agent(unit)
            except HostError as error:
                if not self._connection.is_open:
                    raise
                self._connection.call("restore", *paths)
                for other, before in affected:
                    self.set_pending(other, before)
                undone = "\n  Its files are as they were before." if paths else ""
                raise HostError(f"{error.message}{self.log(unit)}{undone}") from None
        elif unit.kind == "node" and step.running and step.action is UnitAction.RELOAD:
            self.systemctl("reload", unit)
        has_drop_in = any(path.startswith("/etc/systemd/") for path in paths)
        if has_drop_in and step.verb not in ("start", "restart"):
            self._run("systemctl", "daemon-reload")
        if step.enable:
            self.systemctl("enable", unit)

    def undo(self, step: UnitStep) -> None:
        """Puts back the files that `apply` has changed. A new member keeps its files."""
        if step.enable:
            return
        self.set_pending(step, UnitAction.RESTART)
        self._connection.call("restore", *(file.path for file in step.write), *step.remove)

    def reload_agent(self, unit: Unit) -> None:
        self._run(AGENT, "--config", main_file(unit), "reload")

    def _check_agent(self, unit: Unit) -> None:
        """With the unit's PATH, on which it looks for the program."""
        path = ["env", path_variable(unit.environment)] if unit.environment else []
        self._run(*path, AGENT, "--config", main_file(unit), "check", "--allow-ambiguous")

    def replace_credentials(self, step: UnitStep, *files: File) -> None:
        """Agents and routers notice new certificates by themselves, but a database does not."""
        before, is_node = step.pending, step.unit.kind == "node"
        reloads = step.running and (is_node or bool(step.unit.data))
        self.set_pending(step, max(before, UnitAction.RELOAD) if reloads else before)
        self._place([file for file in files if file not in self._placed])
        if reloads and is_node:
            self.systemctl("reload", step.unit)
        elif reloads:
            self.reload_agent(step.unit)
        self.set_pending(step, before)

    def restart(self, step: UnitStep) -> None:
        """Also starts a unit. That puts all of its files into effect."""
        self._run("systemctl", "daemon-reload")
        self.systemctl("restart", step.unit)
        step.running, step.action = True, _started(step.unit)
        self.set_pending(step, step.action)

    def finish(self, step: UnitStep) -> None:
        """Call it when the unit is known to work."""
        if step.unit.files:
            paths = "\n".join(file.path for file in step.unit.files)
            self._connection.call("record", f"files/{step.unit.name}", paths)
        if step.unit.kind == "agent" and step.unit.files and not step.unit.database:
            kept = [step.unit.environment.folder] if step.unit.environment else []
            folder = ServicePaths(step.unit.group).environments
            self._connection.call("remove_environments", folder, *kept)
        if step.unfinished:
            self._connection.call("record", f"unfinished/{step.unit.name}", "")
        self.set_pending(step, UnitAction.NONE)

    def set_pending(self, step: UnitStep, action: UnitAction) -> None:
        if action != step.pending:
            value = action.name if action else ""
            self._connection.call("record", f"pending/{step.unit.name}", value)
            step.pending = action

    def systemctl(self, verb: str, unit: Unit) -> None:
        try:
            self._run("systemctl", verb, "--", unit.name)
        except HostError as error:
            raise HostError(f"{error.message}{self.log(unit)}") from None

    def has_failed(self, unit: Unit) -> bool:
        """Whether the unit has ended, and systemd will not start it again."""
        _, state = self._connection.try_call("run", "systemctl", "is-active", "--", unit.name)
        return state.strip() in ("failed", "inactive")

    def program_exits(self, unit: Unit) -> int:
        """How often a program with an SDK has ended since it last ran for a while. The cluster
        learns of an exit only when the lease ends."""
        statuses = member_statuses(self._connection, unit) if unit.sdk else []
        return sum(status.get("exits", 0) for status in statuses)

    def log(self, unit: Unit) -> str:
        """The end of the unit's log, to append to a message."""
        if not self._connection.is_open:
            return ""
        options = ("--lines=15", "--since=-10min", "--output=cat", "--quiet", "--no-pager")
        _, text = self._connection.try_call("run", "journalctl", f"--unit={unit.name}", *options)
        return (
            f"\n  The log of {unit.name} on {self.name} ends:\n{last_lines(text)}" if text else ""
        )

    def _replace_files(self, step: UnitStep, files: list[File]) -> None:
        """Old files go last, so that a failure leaves them. But one goes first if a new file or its
        folder needs the path."""
        new = {file.path for file in files}
        if new - step.unfinished:
            step.unfinished |= new
            record = f"unfinished/{step.unit.name}"
            self._connection.call("record", record, "\n".join(sorted(step.unfinished)))
        if step.unit.kind == "agent" and step.unit.files:
            self._connection.call("remove_leftover_folders", ServicePaths(step.unit.group).etc)
        folders = {folder for path in new for folder in _parents(path)}
        in_the_way = [one for one in step.remove if one in folders or new & _parents(one)]
        if in_the_way:
            self._connection.call("remove", *in_the_way)
        try:
            self._place(files)
        except HostError:
            if in_the_way and self._connection.is_open:
                self._connection.call("restore", *in_the_way)
            raise
        if step.remove:
            self._connection.call("remove", *step.remove)

    def _place(self, files: list[File]) -> None:
        self._connection.call(
            "place",
            *(word for file in files for word in (file.path, f"{file.mode:o}", file.group)),
            payload={str(number): file.content for number, file in enumerate(files)},
        )
        self._placed.update(files)

    def _run(self, *command: str) -> None:
        self._connection.call("run", *command)


def _parents(path: str) -> set[str]:
    return set(map(str, PurePosixPath(path).parents))


def _started(unit: Unit) -> UnitAction:
    """The record for a unit that has started, but is not known to work. A later run checks it."""
    return UnitAction.NONE if unit.kind == "router" else UnitAction.RELOAD

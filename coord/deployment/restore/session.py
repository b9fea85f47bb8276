"""One run of `coordctl restore-cluster`.

The order makes every interruption safe: stop and disable the old nodes; keep their data, the new id
and the epoch in the directory; write the data of all nodes; record that; and only then start one.
"""

import json
from collections.abc import Callable, Iterator, Mapping
from contextlib import closing
from dataclasses import replace
from typing import Any

from coord.config import Config, load
from coord.config.backups import backup_dir
from coord.config.durations import format_duration
from coord.core.fsm.old_authority import OldAuthority, judge
from coord.core.fsm.restore import epoch_at
from coord.deployment import layout, package
from coord.deployment.directory import identities
from coord.deployment.directory.edits import Edits, all_or_nothing
from coord.deployment.directory.restore_record import (
    CHOSEN,
    FILE,
    RestoreRecord,
    last_restore,
    rename_cluster,
    restored_id,
)
from coord.deployment.editing.host_removal import deployed_identities, replace_endpoints, revoke
from coord.deployment.editing.host_replacement import move_host
from coord.deployment.editing.new_host import parse_host
from coord.deployment.model import Host
from coord.deployment.planning.plan import is_turned_off, parse_cluster, plan_host
from coord.deployment.remote.ports import OPEN
from coord.deployment.remote.ssh import HostError, NeedsPassword, SshConnection
from coord.deployment.remote.survey import CLUSTER_FILE, MemberName, Survey, ask
from coord.deployment.restore.epochs import HOST_TRACES, directory_traces, highest_epoch
from coord.deployment.restore.findings import RestoreFindings
from coord.deployment.restore.members import describe_members
from coord.deployment.restore.node_backups import NodeBackup, find_backups
from coord.deployment.restore.sources import COORDCTL, StateSource, from_disk, from_node
from coord.deployment.restore.steps import RestoreRollout
from coord.deployment.rollout.agents_password import lock_out
from coord.deployment.rollout.changes import HostChanges
from coord.deployment.rollout.gate import HealthGate
from coord.deployment.rollout.older_releases import refuse_older_units
from coord.deployment.rollout.session import record_deployment, refuse_to_undo
from coord.deployment.rollout.site import Site, refuse, select_hosts
from coord.deployment.rollout.stages.tasks import TaskRunner
from coord.errors import ConfigError, CoordError
from coord.net.addresses import split_address
from coord.system import SystemClock

STOPPED = "The restore has stopped. Run the same command again to continue it."
WORKS = "a majority of the nodes works; for a lost host, run: coordctl replace-host NAME"
UNREACHABLE = (
    "every host of the directory must answer. Name a lost host's new machine with --lost "
    "NAME[=ADDRESS]. If it has none yet, also take it out of cluster.toml and deploy.toml"
)


class Restore:
    # Its methods raise CoordError.
    def __init__(
        self,
        site: Site,
        lost: Mapping[str, str],
        given: StateSource | str | None,
        wheels: dict[str, bytes],
    ) -> None:
        # `lost` has each lost host's new `[USER@]ADDRESS`, or an empty string. `given` is a backup,
        # or the `HOST:FILE` of one on a host.
        self._site, self._console = site, site.console
        self._lost, self._wheels = lost, wheels
        self._given, self._named = (None, given) if isinstance(given, str) else (given, "")
        self._path = site.directory / layout.CLUSTER_FILE
        self._config = load(self._path)
        """The configuration before this run."""
        self._record = last_restore(site.directory)
        """The present restore's record. Its stage is "done" until one begins."""
        if self._record.id != self._config.cluster.id:
            self._record.stage = "done"
        self._surveys: dict[Host, Survey] = {}
        self._installed: dict[Host, Config] = {}
        """The cluster.toml of the hosts that have a node and its files, as of `_surveys`."""

    def run(self, confirm: Callable[[], None], *, dry_run: bool) -> dict[str, Any]:
        """Runs the restore; returns JSON. `confirm` raises unless the operator agrees."""
        site, plan = self._site, {}
        before = site.load().hosts
        if self._record.stage != "written":
            with closing(site.gate(self._config.timing.timeout_factor)) as gate:
                gate.begin(())
                refuse([WORKS] if gate.status else [])
        with all_or_nothing() as edits:
            for name, address in self._lost.items():
                if address:
                    (old,) = select_hosts(deployment := site.load(), [name])
                    move_host(edits, deployment, old, parse_host(address, name))
            changes = self._survey()
            refuse_to_undo(site, self._surveys, changes)
            if self._named:
                self._given = self._fetch(self._named)
            if self._continues_after_writing():
                self._refuse_other_arguments()
                findings = None
                self._console.say(
                    f"The nodes of '{self._record.id}' have their data, and only have to start. If "
                    f"they have lost it since, delete {FILE}, and run this again."
                )
            else:
                findings = self._examine(before)
                self._console.show_plan(plan := self._plan(findings, changes))
            if dry_run:
                edits.undo()
                return {"dry_run": True, **plan}
            if findings:
                confirm()
                plan["notes"] += self._revoke_lost(edits, findings)
        try:
            with self._console.warn_if_stopped(STOPPED):
                if findings:
                    self._stop_and_choose(findings)
                    changes = self._survey()
                return {"dry_run": False, **plan, **self._carry_out(changes)}
        except CoordError as error:  # Other codes promise that nothing has changed.
            raise CoordError(error.message.removeprefix("nothing was changed, ")) from None

    # ---- before the confirmation ----

    def _survey(self) -> list[HostChanges]:
        site, config, code = self._site, load(self._path), package.build_package()
        self._surveys, problems = site.survey(list(site.load().hosts))
        refuse(problems, next=UNREACHABLE)
        refuse_older_units(site, self._surveys, ["agent"])  # The restore stops the nodes itself.
        self._installed, changes = {}, []
        for host, survey in self._surveys.items():
            expected, own = config.cluster.id, parse_cluster(survey.get("text", CLUSTER_FILE))
            if own and any(node.name == host.name for node in own.nodes):
                self._installed[host] = own
            if own and (own.cluster.id, self._record.stage) == (self._record.old_id, "chosen"):
                expected = own.cluster.id
            enabled = dict(survey.facts.get("enabled", {}))
            if enabled.get(_node_unit(host)) == "disabled":  # A deployment would refuse it.
                del enabled[_node_unit(host)]
            seen = replace(survey, facts={**survey.facts, "enabled": enabled})
            off = _turned_off(host, survey)
            rest = replace(host, units=tuple(one for one in host.units if one.name not in off))
            plan = plan_host(rest, seen, code, expected, SystemClock().wall_ms() // 1000)
            plan.host, plan.steps = host, [one for one in plan.steps if one.unit.name not in off]
            problems += [f"{host.name}: {problem}" for problem in plan.problems]
            changes.append(HostChanges(site.connect(host), plan, code, self._wheels))
        refuse(problems)
        return changes

    def _find_backups(self) -> list[NodeBackup]:
        """Newest first."""
        found: list[NodeBackup] = []
        for host in self._surveys:
            configs = (self._config, self._installed.get(host, self._config))
            folders = {backup_dir(config, host.name) for config in configs}
            found += find_backups(self._site.connect(host), folders)
        return sorted(found, reverse=True)

    def _fetch(self, name: str) -> StateSource:
        findings = RestoreFindings(set(), backups=self._find_backups())
        if not (named := [one for one in findings.backups if one.is_called(name)]):
            refuse([f"{name} is neither a file nor a backup on a host", *findings.list_backups()])
        host = next(host for host in self._surveys if host.name == named[0].host)
        return named[0].fetch(self._site.connect(host))

    def _continues_after_writing(self) -> bool:
        """Whether a written restore goes on. After a further lost host, a new one begins."""
        if self._record.stage == "written":
            nodes = load(self._path).nodes
            if sum(own.nodes == nodes for own in self._installed.values()) < len(nodes):
                self._record.stage = "done"
        return self._record.stage == "written"

    def _refuse_other_arguments(self) -> None:
        """Refuses arguments that ask for a new restore during this one."""
        known = self._record.lost
        other_hosts = any(
            n not in known or to not in ("", known[n]) for n, to in self._lost.items()
        )
        if other_hosts or (self._given and self._given.content != self._saved()[0].content):
            raise HostError(
                "nothing was changed, because an unfinished restore has another backup or other "
                f"lost hosts. To finish it, leave out --backup and --lost. For a new restore, "
                f"delete {FILE}"
            )

    def _examine(self, before: tuple[Host, ...]) -> RestoreFindings:
        """Surveys the hosts, and raises unless it may go on. `before`: old addresses."""
        record, continues = self._record, self._record.stage == "chosen"
        findings = RestoreFindings(
            {host.name for host in self._surveys}, backups=self._find_backups()
        )
        for host, survey in self._surveys.items():
            own = self._installed.get(host)
            if host.units and not survey.facts.get("file"):
                findings.blank.add(host.name)
            elif host.units and not (continues and (not own or own.cluster.id == record.id)):
                findings.survivors.add(host.name)
        findings.survivors.update(self._answering(before))
        for config in self._installed.values() or [self._config]:
            findings.old_nodes.update(node.name for node in config.nodes)
        for host, own in self._installed.items():
            connection, node = self._site.connect(host), own.node(host.name)
            found = from_disk(connection, str(own.data_dir(node.name)))
            if isinstance(found, str) and self._surveys[host].is_running(_node_unit(host)):
                refuse([WORKS] if isinstance(from_node(connection, node), StateSource) else [])
                found = from_node(connection, node, "--stale")
            if isinstance(found, str):
                findings.unreadable[host.name] = found
            else:
                findings.sources.append(found)
        problems = list(findings.check_lost(self._lost, self._given))
        if not continues:
            refuse([*problems, *findings.check_sources(self._given, self._config.cluster.id)])
            return findings
        chosen, *old = self._saved()
        if self._given and self._given.content != chosen.content:
            problems.append("the unfinished restore has another backup; leave out --backup")
        reached = max(one.rank for one in (chosen, *old))
        for one in findings.sources:
            if one.has_run if one.identity.id == record.id else one.rank > reached:
                problems.append(
                    f"{one} has run since this restore began; go on with that cluster, and "
                    f"delete {FILE}"
                )
        refuse(problems)
        self._given, findings.sources, findings.unreadable = chosen, old, {}
        return findings

    def _answering(self, before: tuple[Host, ...]) -> Iterator[str]:
        """The lost hosts that the workstation or any host finds at their old addresses."""
        for host in before:
            if all(host.ssh != other.ssh for other in self._surveys):
                self._console.log(f"checking the old address of {host.name} ({host.ssh})")
                try:
                    with closing(SshConnection(host, None)) as connection:
                        answers = bool(ask(connection, ()).units())
                except HostError as error:
                    answers = isinstance(error, NeedsPassword)
                if answers:
                    yield host.name
        configs = (self._config, *self._installed.values())
        peers = {(n.name, n.peer) for one in configs for n in one.nodes if n.name in self._lost}
        words = [str(word) for name, peer in peers for word in (name, *split_address(peer))]
        for host in self._surveys:
            lines = self._site.connect(host).call("try_ports", *words).splitlines()
            yield from (name for name in self._lost if f"{name} {OPEN}" in lines)

    def _plan(self, findings: RestoreFindings, changes: list[HostChanges]) -> dict[str, Any]:
        hosts = []
        for host in (one.plan.host for one in changes):
            steps = {
                "stop its node, and keep the old data": host in self._installed,
                f"install it on {host.ssh}": host.name in findings.blank,
                "restore and start its node": host.has_node,
                "start or reload its services": len(host.units) > host.has_node,
            }
            why = findings.unreadable.get(host.name)
            notes = [] if why is None else [f"its node's data cannot be read: {why}"]
            notes += [
                f"{name} is disabled or masked, and is left as it is"
                for name in _turned_off(host, self._surveys[host])
            ]
            hosts.append(
                {"name": host.name, "changes": [*filter(steps.get, steps)], "notes": notes}
            )
        chosen = findings.choose(self._given)
        assert chosen is not None
        old = self._judge(chosen, findings.sources)
        cluster = [
            f"restore from {chosen}, under a new id; later changes are lost",
            f"grant nothing for {_duration(old.quiet_ms)}",
            *(
                f"keep {g} waiting for {_duration(ms)} (failsafe)"
                for g, ms in old.failsafe_ms.items()
            ),
        ]
        notes = [f"{one} is more advanced" for one in findings.sources if one.rank > chosen.rank]
        notes += findings.note_backups(chosen)
        notes += [
            f"the backup does not show that {name} has data, so any member may become primary; "
            f"none is started. Let only the last primary's agent run until it serves"
            for name in sorted(self._unrecorded_databases(chosen))
        ]
        return {"hosts": hosts, "cluster": cluster, "notes": notes}

    def _judge(self, chosen: StateSource, old: list[StateSource]) -> OldAuthority:
        config = self._config
        return judge(chosen.state, config.settings, config.groups, [one.state for one in old])

    def _unrecorded_databases(self, chosen: StateSource) -> set[str]:
        groups = {unit.group for host in self._surveys for unit in host.units if unit.data}
        return groups - {name for name, group in chosen.state.groups.items() if group.data}

    def _saved(self) -> list[StateSource]:
        """The backups, chosen first."""
        files = self._record.backups(self._site.directory)
        return [StateSource.of(name, files[name]) for name in sorted(files, key=CHOSEN.__ne__)]

    # ---- after it ----

    def _revoke_lost(self, edits: Edits, findings: RestoreFindings) -> list[str]:
        """Members follow a restore, so those of a lost machine would join the new cluster too.
        Returns notes."""
        directory = self._site.directory
        for name in self._lost.keys() - findings.hosts:
            revoke(edits, directory, deployed_identities(directory, name))
            nodes = (node for config in self._installed.values() for node in config.nodes)
            replace_endpoints(edits, directory, {one.api for one in nodes if one.name == name})
        done = self._record.lost if self._record.stage == "chosen" else {}
        hosts = [name for name in self._lost if name in findings.blank or name not in done]
        own = [one for one in identities.in_use(directory) if one.host in hosts]
        replaced = sorted({*own, *identities.reused(directory)})
        notes = identities.replace_identities(edits, directory, replaced)
        for note in notes:
            self._console.show_note(note)
        return notes

    def _highest_epoch(self) -> int:
        """Of any earlier restore that the directory or a host has a trace of."""
        traces = list(directory_traces(self._site.directory))
        traces += (one.cluster_id for one in self._find_backups())
        for host in self._surveys:
            agents = [unit for unit in host.units if unit.kind == "agent"]
            configs = (self._config, self._installed.get(host, self._config))
            folders = {*(str(one.storage.dir) for one in configs), *(one.state for one in agents)}
            units = f"UNITS={' '.join(unit.name for unit in agents)}"
            command = ("env", units, "sh", "-c", HOST_TRACES, "sh", *filter(None, folders))
            traces.append(self._site.connect(host).call("run", *command))
        return max(self._record.epoch, highest_epoch(traces))

    def _stop_and_choose(self, findings: RestoreFindings) -> None:
        for host in self._installed:
            self._console.say(f"{host.name}: stopping {_node_unit(host)}")
            self._site.connect(host).call("stop", _node_unit(host))
        if self._record.stage == "chosen":
            return
        findings.sources = []  # A node may have received more since the plan.
        for host, own in self._installed.items():
            found = from_disk(self._site.connect(host), str(own.data_dir(own.node(host.name).name)))
            if isinstance(found, StateSource):
                findings.sources.append(found)
            elif host.name not in findings.unreadable:
                raise HostError(f"{host.name}: its node's data cannot be read any more: {found}")
        refuse(list(findings.check_sources(self._given, self._config.cluster.id)))
        chosen, cluster = findings.choose(self._given), self._config.cluster
        assert chosen is not None
        authority = self._judge(chosen, findings.sources)
        try:
            epoch = epoch_at(SystemClock().wall_ms(), max(self._highest_epoch(), authority.epoch))
        except ValueError as error:
            raise ConfigError(f"{error}; is the clock right?") from None
        self._record = RestoreRecord(cluster.id, restored_id(cluster.id, epoch), epoch, "chosen")
        self._record.lost.update(self._lost)
        old = {f"old-{one.name}.backup": one.content for one in findings.sources}
        self._record.save(self._site.directory, {CHOSEN: chosen.content, **old})
        rename_cluster(self._site.directory, self._record.id, authority.ancestors)

    def _carry_out(self, changes: list[HostChanges]) -> dict[str, Any]:
        site, record = self._site, self._record
        chosen, *old = self._saved()
        record_deployment(site, self._surveys, changes)
        with closing(site.gate(self._config.timing.timeout_factor)) as gate:
            rollout = RestoreRollout(TaskRunner(self._console, changes, gate))
            if record.stage == "chosen":
                rollout.write_nodes(self._write_data)
                for host in self._surveys:
                    if not host.has_node:  # A former node's file has the old id.
                        site.connect(host).call("remove", CLUSTER_FILE)
                record.stage = "written"
                record.lost.update(self._lost)
                record.save(site.directory)
            rollout.start_nodes()
            rollout.start_services(self._unrecorded_databases(chosen))
            gate.timeout_s += self._judge(chosen, old).quiet_ms / 1000
            rollout.await_old_leases()
            behind = rollout.mark_those_behind()
            warnings = lock_out(site, gate, self._lost_members(gate))
            assert gate.status is not None
            groups = [one for one in gate.status.groups if one.condition == "no_primary"]
        newest = max((chosen, *old), key=lambda one: one.rank).state
        waiting = []
        for group in groups:
            members = [one._asdict() for one in describe_members(site, group, newest, record.lost)]
            waiting.append({"group": group.name, "warnings": [*group.warnings], "members": members})
        record.stage = "done"
        record.save(site.directory)
        return {
            "cluster_id": record.id,
            "epoch": record.epoch,
            "waiting": waiting,
            "need_deploy": behind,
            "warnings": warnings,
        }

    def _lost_members(self, gate: HealthGate) -> set[MemberName]:
        """The directory no longer has those of a host without a new machine."""
        lost, groups = self._record.lost, gate.last.groups
        units = (unit for host in self._surveys if host.name in lost for unit in host.units)
        listed = {(group.name, one.id) for group in groups for one in group.members}
        return {(u.group, u.member) for u in units} | {one for one in listed if one[1] in lost}

    def _write_data(self, host: Host) -> None:
        """Restores a host's data, unless its new cluster has already run."""
        create = '[ -e "$0" ] || install -d -o coord -g coord -m 0700 "$0"'  # It decides the owner.
        self._site.connect(host).call("run", "sh", "-c", create, str(self._config.storage.dir))
        files = self._record.backups(self._site.directory)
        command = [COORDCTL, "backup", "restore", CHOSEN, "--config", CLUSTER_FILE, "-o", "json"]
        command += [f"--node={host.name}", f"--epoch={self._record.epoch}", "--move-aside", "--yes"]
        command += [f"--old-data={name}" for name in sorted(files) if name != CHOSEN]
        moved = json.loads(self._site.connect(host).call("run", *command, payload=files))["moved"]
        kept = "".join(f"; what it had is in {path}" for path in moved.values())
        self._console.say(f"{host.name}: restored its node's data{kept}")


def _turned_off(host: Host, survey: Survey) -> list[str]:
    return [u.name for u in host.units if u.kind != "node" and is_turned_off(host, u, survey)]


def _node_unit(host: Host) -> str:
    return f"coordd@{host.name}.service"


def _duration(ms: int) -> str:
    return format_duration(-(-ms // 1000) * 1000)

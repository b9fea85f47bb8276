"""One run of `coordctl deploy`: it checks all hosts, shows the plan, and carries it out."""

from contextlib import ExitStack, closing, suppress
from typing import Any

from coord.api.v1 import admin_pb2
from coord.config import load
from coord.config.diff import Action
from coord.deployment import package
from coord.deployment.databases.defaults import missing_options
from coord.deployment.directory import dashboard, history, identities, inventory
from coord.deployment.directory.edits import Edits, all_or_nothing
from coord.deployment.directory.git import exposed_secrets
from coord.deployment.directory.restore_record import end_restore, refuse_during_restore
from coord.deployment.directory.webhook import ignore_url_file
from coord.deployment.editing.certificate_extension import extend_certificates
from coord.deployment.editing.recovery import describe_origin
from coord.deployment.layout import CLUSTER_FILE, DASHBOARD_TOKEN_FILE, DEPLOY_FILE, REPLACING_FILE
from coord.deployment.model import Host, unit_notes
from coord.deployment.planning import versions
from coord.deployment.planning.plan import plan_host
from coord.deployment.planning.refusals import refuse_excess
from coord.deployment.remote.ports import blocked_ports
from coord.deployment.remote.ssh import HostError
from coord.deployment.remote.survey import Survey
from coord.deployment.remote.timing import Proposal, measure, propose
from coord.deployment.rollout.changes import HostChanges
from coord.deployment.rollout.former_members import find_former_members
from coord.deployment.rollout.gate import HealthGate
from coord.deployment.rollout.interfaces import RunningCluster
from coord.deployment.rollout.last_primary import check_data, first_members, forget_started
from coord.deployment.rollout.lost_hosts import find_rebuilt, has_node_data, refuse_rebuilt
from coord.deployment.rollout.older_releases import refuse_older_cluster, refuse_older_units
from coord.deployment.rollout.password_changes import PasswordChanges
from coord.deployment.rollout.site import DEPLOY, LEAVE_OUT, Site, refuse, select_hosts
from coord.deployment.rollout.stages.tasks import TaskRunner
from coord.deployment.rollout.steps import Rollout
from coord.deployment.rollout.strays import left_rules, misplaced_members
from coord.errors import ConfigError, CoordError, Unavailable
from coord.system import SystemClock

STOPPED = "The deployment has stopped. Once the cause is removed, run the command again."


def deploy_hosts(
    site: Site,
    names: tuple[str, ...] = (),
    wheels: dict[str, bytes] | None = None,
    *,
    dry_run: bool = False,
    yes: bool = False,
    force: bool = False,
    replaced: str = "",
) -> dict[str, Any]:
    """Returns the plan, for JSON. Without `names`, it deploys all hosts. `replaced` is the host
    whose new machine `replace-host` is installing."""
    console, path = site.console, site.directory / CLUSTER_FILE
    config = load(path)
    refuse_during_restore(site.directory, config.cluster.id)
    with console.progress_only(), ExitStack() as stack:
        checks = stack.enter_context(ExitStack())
        edits = checks.enter_context(all_or_nothing())  # A refusal below undoes them.
        notes = _replace_revoked(site, edits)
        # Before further edits: a pipeline commits nothing, and relies on the line's commit.
        line = history.new_deployment(site.directory)
        notes += extend_certificates(edits, site.directory)
        if not names:  # Every node has to learn it.
            notes += _add_dashboard_token(site, edits)
        notes += ignore_url_file(edits, site.directory, config)
        surveys, changes = plan_hosts(site, names, wheels or {})
        if not force:
            refuse_to_undo(site, surveys, changes)
        refuse_excess(site.directory, config, surveys)
        pins, timing = versions.choose(surveys), None
        notes += [f'{name} gets version = "{one}" in deploy.toml' for name, one in pins.items()]
        notes += [
            f"{file} has a key or a password, and git does not ignore it; add it to .gitignore"
            for file in exposed_secrets(site.directory)
        ]
        notes += inventory.former_key_notes(site.directory)
        notes += missing_options(surveys)
        notes += unit_notes(surveys)
        notes += blocked_ports({host: site.connect(host) for host in surveys}, config)
        if sum(host.plan.new_node for host in changes) == len(config.nodes):
            console.log("measuring the hosts")
            hosts = [*map(site.connect, surveys)]
            units = max(len(one.host.units) for one in hosts)
            if timing := propose(path, measure(hosts, config), units):
                notes.append(_describe_proposal(timing))
        if not dry_run and (pins or (timing and not timing.obstacle)):
            versions.pin(edits, site.directory, pins)
            if timing and not timing.obstacle:
                edits.append(path, timing.section)
            line = history.new_deployment(site.directory)
            surveys, changes = plan_hosts(site, names, wheels or {})
        gate = stack.enter_context(closing(site.gate(load(path).timing.timeout_factor)))
        steps = [step for host in changes for step in host.plan.steps]
        new = sum(s.unit.kind == "node" and not s.running for s in steps) == len(config.nodes)
        if not new:
            gate.begin(name for step in steps for name in step.members)
        refuse_rebuilt([h for h in find_rebuilt(site, surveys, gate) if h.name != replaced], gate)
        if not new:
            _refuse_partial_installation(site, surveys, changes, gate)
        refuse(list(check_data(deployment := site.load(), surveys, gate)))
        notes += left_rules(deployment, load(path), surveys, gate)
        passwords = PasswordChanges(
            deployment, reaches_all_hosts=len(surveys) == len(deployment.hosts)
        )
        notes += passwords.notes()
        for host in changes:
            host.plan.notes += misplaced_members(host.plan, gate)
        plan: dict[str, Any] = {
            "hosts": [host.describe() for host in changes],
            "cluster": _compare_settings(site.cluster) if gate.status else [],
            "notes": [*notes, *gate.last.timing.broken],
        }
        former = list(find_former_members(deployment, surveys, gate))
        if former and not force:
            site.refuse_if_outdated(surveys)
        plan["cluster"] += [f"remove the member {member} from {group}" for group, member in former]
        plan["cluster"] += passwords.describe()
        needed = bool(plan["cluster"]) or any(host["changes"] for host in plan["hosts"])
        console.show_plan(plan)
        if not new and not gate.status:
            console.show_note(f"the cluster's state is unknown: {gate.why_unknown}")
            if not needed:
                raise Unavailable("the hosts match the directory, but the cluster does not work")
        if dry_run:
            edits.undo()
        checks.close()
        if not dry_run:
            for group, member in former:  # First, because the new record no longer names them.
                request = admin_pb2.RemoveMemberRequest(group=group, member=member)
                gate.client().call(request, admin_pb2.RemoveMemberResponse)
            record_deployment(site, surveys, changes, line)
        if needed and not dry_run:
            console.say("")
            runner = TaskRunner(console, changes, gate)
            rollout = Rollout(runner, site.cluster, passwords.databases, yes=yes)
            try:
                with console.warn_if_stopped(STOPPED):
                    rollout.run(first_members(site.directory))
                    passwords.end(site)
            except CoordError as error:  # Other codes promise that nothing has changed.
                _try_ports_again(site, surveys, plan["notes"])
                raise CoordError(error.message, next=DEPLOY) from None
            _try_ports_again(site, surveys, plan["notes"])
        elif not dry_run:
            passwords.end(site)
        if not dry_run:
            forget_started(site.directory, gate)
        if not (dry_run or names):
            end_restore(site.directory)
        if not (dry_run or names or replaced):
            with suppress(OSError):
                (site.directory / REPLACING_FILE).unlink()
        result = "The hosts match the directory." if needed else "Nothing to change."
        console.show_success("Dry run, nothing changed." if dry_run and needed else result)
    return {"dry_run": dry_run, "changed": needed and not dry_run, **plan}


def plan_hosts(
    site: Site, names: tuple[str, ...], wheels: dict[str, bytes]
) -> tuple[dict[Host, Survey], list[HostChanges]]:
    """Changes nothing. Raises HostError with the problems of all hosts."""
    surveys, problems = site.survey(select_hosts(site.load(), names))
    refuse_older_units(site, surveys)
    changes, code, config = [], package.build_package(), load(site.directory / CLUSTER_FILE)
    for host, survey in surveys.items():
        plan = plan_host(host, survey, code, config.cluster.id, SystemClock().wall_ms() // 1000)
        problems += [f"{host.name}: {problem}" for problem in plan.problems]
        changes.append(HostChanges(site.connect(host), plan, code, wheels))
    refuse(problems, next=LEAVE_OUT)
    if site.cluster.needs_ssh_prompt(site.directory / DEPLOY_FILE, config):
        raise HostError(
            "nothing was changed, because only ssh reaches the nodes, and it cannot log in again "
            "without a prompt: use ssh-agent or ssh's ControlMaster, or open the nodes' gRPC port"
        )
    if any(host.plan.install for host in changes):
        refuse_older_cluster(site, surveys, config, code.version)
    return surveys, changes


def _replace_revoked(site: Site, edits: Edits) -> list[str]:
    """Gives new identities to the hosts that were added under revoked ones. Returns notes."""
    if not (reused := identities.reused(site.directory)):
        return []
    with closing(site.gate()) as gate:
        gate.look()
        live = [one for one in reused if gate.session((one.service, one.host))]
    others = [one for one in reused if one not in live]
    notes = identities.replace_identities(edits, site.directory, others)
    kept = identities.in_use(site.directory)
    notes += [f"{one} is revoked, and gets a new name" for one in others if one not in kept]
    # A live member would lose its session together with its rule.
    return notes + [
        f"{one} is revoked, but in use, so an earlier machine can join too; add an access rule and "
        f"a certificate whose name ends in a higher @NUMBER, and deploy again"
        for one in live
    ]


def _add_dashboard_token(site: Site, edits: Edits) -> list[str]:
    """Returns notes. A read-only directory is deployed without the token."""
    try:
        with all_or_nothing() as own:
            added = dashboard.add_token(own, site.directory)
            edits.adopt(own)
    except ConfigError as error:
        return [f"the dashboard gets no token: {error.message}"]
    note = (
        f"{CLUSTER_FILE} gets a viewer for the dashboard, with a token in {DASHBOARD_TOKEN_FILE}. "
        f"If you use git, commit {CLUSTER_FILE}, or the next checkout replaces the token."
    )
    return [note] if added else []


def _try_ports_again(site: Site, surveys: dict[Host, Survey], notes: list[str]) -> None:
    """Reports blocked ports that looked like unused ones before the rollout."""
    with suppress(CoordError):  # The rollout may have lost a host.
        connections = {host: site.connect(host) for host in surveys}
        for note in blocked_ports(connections, load(site.directory / CLUSTER_FILE)):
            if note not in notes:
                notes.append(note)
                site.console.show_note(note)


def refuse_to_undo(site: Site, surveys: dict[Host, Survey], changes: list[HostChanges]) -> None:
    if any(host.plan.changes_files for host in changes):
        site.refuse_if_outdated(surveys)
    refuse(
        [
            f"{host.name}: {file.source} has an earlier password; git does not bring the new one"
            for host, survey in surveys.items()
            for file in {file for unit in host.units for file in unit.files}
            if survey.had(file)
        ],
        next="get that file from whoever changed it, or go back to it: coordctl deploy --force",
    )
    # Hosts that 0.2.0 has deployed have no record, and a section may be deleted by hand.
    revoked = {(one.service, one.host) for one in _revoked(changes)}
    refuse(
        [
            f"{host.name}: {step.unit.name} runs, and would lose its access rule. Stop it, fetch "
            f"the current directory, or run: coordctl service remove {step.unit.instance}"
            for host in changes
            for step in host.plan.steps
            if not step.unit.files and (step.unit.instance, host.name) in revoked
        ],
        next="to remove the rule anyway: coordctl deploy --force",
    )


def _revoked(changes: list[HostChanges]) -> list[identities.ServiceIdentity]:
    return identities.parse_identities(name for host in changes for name in host.plan.revoked)


def record_deployment(
    site: Site, surveys: dict[Host, Survey], changes: list[HostChanges], new_line: str = ""
) -> None:
    """Before the first change, because a deployment that has stopped must not be undone either.
    `new_line` is from `history.new_deployment`; by default it describes the directory as it is."""
    deployment, unknown = site.load(), site.unknown_deployments(surveys)
    new_line = new_line or history.new_deployment(site.directory)
    new = [new_line] * any(host.plan.changes_files for host in changes)
    # Only now, because the line of a directory with uncommitted changes names no commit.
    with suppress(ConfigError):  # A read-only directory works with the key too.
        inventory.remove_former_key(site.directory)
    if unknown and not new and len(surveys) < len(deployment.hosts):
        return  # It may differ on the other hosts.
    try:
        for line in (*unknown, *new):
            history.remember(site.directory, line)
        # `service remove` deletes the keys on the hosts, so their names can be used again.
        hosts = {host.name for host in deployment.hosts}
        with all_or_nothing() as edits:
            gone = (
                one
                for one in _revoked(changes)
                if one.host not in hosts or deployment.units(one.service, "agent")
            )
            identities.record_revoked(edits, site.directory, gone)
    except ConfigError as error:
        site.console.show_note(f"{error.message}; the next deployment may need --force")
    for host, survey in surveys.items():
        if new:
            site.connect(host).call("record", "deployment", *new)
        if (origin := describe_origin(deployment, host)) != survey.get("host", "origin"):
            site.connect(host).call("record", "origin", origin)


def _describe_proposal(timing: Proposal) -> str:
    values = ", ".join(timing.lines)
    if timing.obstacle:
        return (
            f"{timing.reason}, so healthy primaries may lose their roles. This [timing] would suit "
            f"them, but is not added to cluster.toml, because {timing.obstacle}: {values}"
        )
    return (
        f"{timing.reason}, so cluster.toml gets a [timing] section with {values}. A failover after "
        f"the loss of a host takes as long as the lease."
    )


def _refuse_partial_installation(
    site: Site, surveys: dict[Host, Survey], changes: list[HostChanges], gate: HealthGate
) -> None:
    """For a deployment that leaves out a node, or finds one running."""
    plans = [host.plan for host in changes if host.plan.host.has_node]
    is_new = (p.new_node and not has_node_data(site, p.host, surveys[p.host]) for p in plans)
    if plans and all(is_new) and not gate.any_node_answers():
        raise HostError(
            "nothing was changed, because no node answers, and a new cluster starts only when all "
            "of its nodes run",
            next="coordctl deploy, without --host",
        )


def _compare_settings(cluster: RunningCluster) -> list[str]:
    """What `config apply` will do. Raises if the list of nodes differs, which takes an operator."""
    try:
        differences = cluster.compare_settings()
    except Unavailable:
        return []  # The rollout asks again.
    if manual := [one for one in differences if one.action is Action.MANUAL]:
        raise CoordError(f"nothing was changed, because {manual[0]}")
    return [
        f"{one.key}: {one.cluster} -> {one.file}"
        for one in differences
        if one.action is Action.APPLY
    ]

"""One run of `coordctl deploy`: it checks all hosts, shows the plan, and carries it out."""

import sys
from collections.abc import Iterator
from contextlib import ExitStack, closing, redirect_stdout
from pathlib import Path
from typing import Any

import click

from coord.cli.commands.config_sync import Comparison
from coord.cli.options import CliSettings
from coord.cli.output.render import GOOD, WARN, colorize, printable, wrap
from coord.cli.rollout.gate import HealthGate
from coord.cli.rollout.steps import Rollout
from coord.config import load
from coord.config.diff import Action
from coord.deployment import directory
from coord.deployment.changes import HostChanges
from coord.deployment.edits import all_or_nothing
from coord.deployment.model import Host
from coord.deployment.package import Package
from coord.deployment.plan import plan_host
from coord.deployment.ssh import Connection, HostError
from coord.deployment.survey import Survey, take_survey
from coord.deployment.timing import Proposal, measure, propose
from coord.errors import CoordError, Unavailable
from coord.system import SystemClock

STOPPED = "The deployment has stopped. Run it again to continue, once the cause is removed."


def deploy_hosts(
    settings: CliSettings,
    hosts: list[Host],
    package: Package,
    wheels: dict[str, bytes],
    *,
    dry_run: bool,
    yes: bool,
    ask: bool,
) -> None:
    """`ask`: someone is there to confirm a host's key, and to type a password."""
    as_json, settings.output = settings.as_json, "table"
    path = Path(str(settings.config))
    config = load(path)
    with ExitStack() as stack:
        if as_json:
            stack.enter_context(redirect_stdout(sys.stderr))
        surveys, unreachable = _survey_hosts(stack, hosts, ask=ask)
        changes = _plan_hosts(surveys, unreachable, config.cluster.id, hosts, package, wheels)
        notes = []
        if sum(host.plan.new_node for host in changes) == len(config.nodes):
            click.echo("measuring the hosts", err=True)
            if timing := propose(path, measure(list(surveys), config)):
                notes.append(_describe_proposal(timing))
                if not (dry_run or timing.obstacle):
                    with all_or_nothing() as edits:
                        edits.append(path, timing.section)
                        hosts = list(directory.load(path.parent).hosts)
                        changes = _plan_hosts(
                            surveys, [], config.cluster.id, hosts, package, wheels
                        )
        gate = stack.enter_context(closing(HealthGate(settings, load(path).timing.timeout_factor)))
        steps = [step for host in changes for step in host.plan.steps]
        new = sum(s.unit.kind == "node" and not s.running for s in steps) == len(config.nodes)
        if not new:
            gate.begin(name for step in steps for name in step.members)
            _refuse_partial_installation(changes, gate)
        plan: dict[str, Any] = {
            "hosts": [
                {
                    "name": host.name,
                    "changes": list(dict.fromkeys(host.plan.describe(package.version))),
                    "notes": host.plan.notes,
                }
                for host in changes
            ],
            "cluster": _compare_settings(settings) if gate.status else [],
            "notes": [*notes, *(gate.status.timing.broken if gate.status else ())],
        }
        needed = bool(plan["cluster"]) or any(host["changes"] for host in plan["hosts"])
        for line in _format_plan(plan):
            click.echo(line)
        if not new and not gate.status:
            click.echo(_note(f"the cluster's state is unknown: {gate.why_unknown}"))
            if not needed:
                raise Unavailable("the hosts match the directory, but the cluster does not work")
        if needed and not dry_run:
            click.echo()
            try:
                Rollout(settings, changes, gate, yes=yes).run()
            except (CoordError, KeyboardInterrupt, click.exceptions.Exit) as error:
                click.echo(colorize(STOPPED, WARN), err=True)
                if isinstance(error, CoordError):  # Other codes promise that nothing has changed.
                    raise CoordError(error.message, next="coordctl deploy") from None
                raise
        result = "The hosts match the directory." if needed else "Nothing to change."
        click.echo(colorize("Dry run, nothing changed." if dry_run and needed else result, GOOD))
    if as_json:
        settings.show_json({"dry_run": dry_run, "changed": needed and not dry_run, **plan})


def _survey_hosts(
    stack: ExitStack, hosts: list[Host], *, ask: bool
) -> tuple[dict[Connection, Survey], list[str]]:
    """Also returns the errors of the hosts that could not be surveyed."""
    surveys, problems = {}, []
    for host in hosts:
        click.echo(f"checking {host.name} ({printable(host.ssh)})", err=True)
        try:
            connection = Connection(host, _ask_password if ask else None)
            stack.callback(connection.close)
            surveys[connection] = take_survey(connection, host)
        except HostError as error:
            problems.append(error.message)
    return surveys, problems


def _plan_hosts(
    surveys: dict[Connection, Survey],
    unreachable: list[str],
    cluster_id: str,
    hosts: list[Host],
    package: Package,
    wheels: dict[str, bytes],
) -> list[HostChanges]:
    """Raises HostError with the problems of all hosts."""
    changes, problems = [], list(unreachable)
    for connection, survey in surveys.items():
        host = next(host for host in hosts if host.name == connection.host.name)
        plan = plan_host(host, survey, package, cluster_id, SystemClock().wall_ms() // 1000)
        problems += [f"{host.name}: {problem}" for problem in plan.problems]
        changes.append(HostChanges(connection, plan, package, wheels))
    if problems:
        lines = ["nothing was changed, because of these problems:", *problems]
        raise HostError("\n  ".join(lines), next="coordctl deploy, with --host to leave a host out")
    return changes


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


def _refuse_partial_installation(changes: list[HostChanges], gate: HealthGate) -> None:
    """For a deployment that leaves out a node, or finds one running."""
    plans = [host.plan for host in changes if any(u.kind == "node" for u in host.plan.host.units)]
    if plans and all(plan.new_node for plan in plans) and not gate.any_node_answers():
        raise HostError(
            "nothing was changed, because no node answers, and a new cluster starts only when all "
            "of its nodes run",
            next="coordctl deploy, without --host",
        )


def _ask_password(prompt: str) -> str:
    return str(click.prompt(prompt, hide_input=True, err=True))


def _compare_settings(settings: CliSettings) -> list[str]:
    """What `config apply` will do. Raises if the list of nodes differs, which takes an operator."""
    try:
        comparison = Comparison(settings, None)
    except Unavailable:
        return []  # Nodes of the first release cannot tell. The rollout asks again.
    if manual := comparison.select(Action.MANUAL):
        raise CoordError(f"nothing was changed, because {manual[0]}")
    return [f"{one.key}: {one.cluster} -> {one.file}" for one in comparison.select(Action.APPLY)]


def _format_plan(plan: dict[str, Any]) -> Iterator[str]:
    cluster = {"name": "cluster", "changes": plan["cluster"], "notes": plan["notes"]}
    for part in (*plan["hosts"], cluster):
        if part["changes"] or part["notes"]:
            yield f"{part['name']}:"
            yield from (wrap(f"  {printable(text)}", indent="    ") for text in part["changes"])
            yield from map(_note, part["notes"])


def _note(text: str) -> str:
    return colorize(wrap(f"  ! {printable(text)}", indent="    "), WARN)

"""`coordctl config diff` and `config apply`: compare a file with the cluster, and apply it."""

from collections.abc import Iterator, Sequence
from dataclasses import asdict, replace
from pathlib import Path
from shlex import quote
from typing import Any

import click

from coord.api.v1 import admin_pb2
from coord.cli.commands.group import check_support
from coord.cli.options import ChangeOptions, CliSettings, Command, mutating
from coord.cli.output.errors import DIFFERS
from coord.cli.output.prompts import confirm_or_exit
from coord.cli.output.render import GOOD, WARN, colorize, pluralize, printable, records, wrap
from coord.cli.paths import STDIN, PathType
from coord.cli.rpc.client import ClusterClient
from coord.cli.rpc.endpoints import DEFAULT_CONFIG, connect
from coord.config.diff import (
    Action,
    ClusterConfig,
    ConfigDiff,
    Difference,
    compare,
    compare_running,
)
from coord.config.document import read_file
from coord.core.spec import Failback
from coord.system.files import is_special
from coord.wire.api import duration_from_proto
from coord.wire.configuration import (
    group_from_proto,
    group_to_proto,
    settings_from_proto,
    settings_to_proto,
)


class Comparison:
    """A file, and how the cluster differs from it."""

    def __init__(self, settings: CliSettings, path: Path | None) -> None:
        self.path = path or settings.config or DEFAULT_CONFIG
        # FILE also names the nodes, unless an option or a variable does.
        config: Path | None = settings.config or self.path
        if config == self.path and is_special(self.path):  # It can be read only once.
            if not settings.endpoints or (settings.config and "endpoints" not in settings.explicit):
                raise click.UsageError(
                    f"{self.path} is not a regular file: name the nodes with -e or another file."
                )
            config = None
        file = read_file(self.path)
        self.client: ClusterClient = connect(replace(settings, config=config))
        response = self.client.call(admin_pb2.GetConfigRequest(), admin_pb2.GetConfigResponse)
        groups = map(group_from_proto, response.groups)
        self.cluster = ClusterConfig(
            settings=settings_from_proto(response.settings),
            groups={group.name: group for group in groups},
            deleting=list(response.deleting),
            nodes=[node.name for node in response.nodes],
            longest_lease_ms=duration_from_proto(response.longest_lease),
            longest_lease_member=response.longest_lease_member,
        )
        self.plan: ConfigDiff = compare(file, self.cluster)
        self.plan.differences += compare_running(file, {n.name: n.values for n in response.nodes})
        self.unchecked = [node.name for node in response.nodes if not node.values]

    def select(self, *actions: Action) -> list[Difference]:
        return [one for one in self.plan.differences if one.action in actions]

    def to_json(self, differences: Sequence[Difference]) -> dict[str, Any]:
        return {
            "file": str(self.path),
            "differences": [asdict(one) for one in differences],
            "kept": [asdict(one) for one in self.select(Action.KEEP)],
            "unchecked_nodes": self.unchecked,
        }

    def format_remarks(self) -> Iterator[str]:
        if kept := self.select(Action.KEEP):
            yield ""
            yield "Not in the file, and left as it is:"
            yield from format_differences(kept)
        if self.unchecked:
            nodes = printable(", ".join(self.unchecked))
            yield wrap(f"Not compared: the own settings of {nodes} (down).")

    def consequences(self) -> Iterator[str]:
        """What an operator should know before applying."""
        old, new = self.cluster.settings, self.plan.settings
        leases = (old.lease_default_ms, old.drift_ppm) != (new.lease_default_ms, new.drift_ppm)
        for group in self.plan.groups:
            if not group.generation:
                continue
            before = self.cluster.groups[group.name].spec
            leases |= before.lease_ms != group.spec.lease_ms
            if before.slots != group.spec.slots:
                yield f"Changing the number of slots moves slots in {group.name}."
            if before.failback is Failback.NEVER and group.spec.failback is Failback.WHEN_HEALTHY:
                yield f"Failback may move the primary of {group.name} to a preferred member."
        if leases and self.cluster.longest_lease_ms:
            yield "Running members keep their lease and drift margin until they restart."
        if new.lease_max_ms > old.lease_max_ms or new.drift_ppm > old.drift_ppm:
            yield "Save a new backup afterwards: older ones do not know that leases may be longer."


def format_differences(differences: Sequence[Difference]) -> Iterator[str]:
    rows = [
        (
            [printable(text) for text in (one.key, one.cluster, one.file, one.action)],
            "" if one.action is Action.APPLY else printable(one.remedy),
        )
        for one in differences
    ]
    return (line for line in records(["KEY", "CLUSTER", "FILE", "ACTION"], rows) if line.strip())


def _echo(lines: Iterator[str], *, err: bool = False) -> None:
    for line in lines:
        click.echo(line, err=err)


@click.command(cls=Command)
@click.argument("file", required=False, type=PathType(STDIN))
def diff(settings: CliSettings, file: Path | None) -> None:
    """Show the settings in a cluster.toml that are not in effect in the cluster.

    Each difference names what puts it into effect: `config apply`, a reload, a restart, or a manual
    step. Exits with 6 if there is a difference. Groups and group settings that were created by a
    command and are not in the file are listed, but are not differences.

    \b
    Examples:
      coordctl config diff
      coordctl config diff cluster.toml -o json | jq .differences
    """
    comparison = Comparison(settings, file)
    differences = comparison.select(Action.APPLY, Action.RELOAD, Action.RESTART, Action.MANUAL)
    if settings.as_json:
        settings.show_json({"differs": bool(differences), **comparison.to_json(differences)})
    else:
        if differences:
            _echo(format_differences(differences))
        else:
            click.echo(colorize(f"The cluster matches {comparison.path}.", GOOD))
        _echo(comparison.format_remarks())
        if comparison.select(Action.APPLY):
            click.echo(f"\nnext: coordctl config apply {quote(str(comparison.path))}")
    click.get_current_context().exit(DIFFERS if differences else 0)


@click.command(cls=Command)
@click.argument("file", required=False, type=PathType(STDIN))
@click.option("--yes", "-y", is_flag=True, help="Do not ask for confirmation.")
@mutating
def apply(settings: CliSettings, file: Path | None, yes: bool, change: ChangeOptions) -> None:
    """Put the leases, clock drift, name and groups of a cluster.toml into effect.

    The changes are made together or not at all, and need the admin role. Groups are created and
    changed, but never deleted. Running members keep their leases until they restart. Exits with 6
    if a difference remains that needs a manual step, such as another list of nodes.

    \b
    Examples:
      coordctl config apply --dry-run
      coordctl config apply cluster.toml --yes
    """
    comparison = Comparison(settings, file)
    changes, notes = comparison.select(Action.APPLY), list(comparison.consequences())
    warnings: dict[str, str] = {}
    if changes:
        check_support(comparison.client, comparison.plan.settings, *comparison.plan.groups)
        warnings = _confirm_and_apply(settings, comparison, notes, change, ask=not yes)
    remaining = comparison.select(Action.RELOAD, Action.RESTART, Action.MANUAL)
    if settings.as_json:
        result = {"dry_run": change.dry_run, "applied": list(map(asdict, changes)), "notes": notes}
        settings.show_json(
            result | {"successor_warnings": warnings} | comparison.to_json(remaining)
        )
    else:
        done = change.format_result(f"Applied {pluralize(len(changes), 'change')}.")
        click.echo(done[0] if changes else "Nothing to apply.")
        if remaining:
            click.echo(colorize("\nThese differences need another step:", WARN))
            _echo(format_differences(remaining))
        _echo(comparison.format_remarks())
    click.get_current_context().exit(DIFFERS if comparison.select(Action.MANUAL) else 0)


def _confirm_and_apply(
    settings: CliSettings,
    comparison: Comparison,
    notes: Sequence[str],
    change: ChangeOptions,
    *,
    ask: bool,
) -> dict[str, str]:
    """Returns the response's `successor_warnings`."""

    def send(*, dry_run: bool) -> admin_pb2.ApplyConfigResponse:
        request = admin_pb2.ApplyConfigRequest(
            settings=settings_to_proto(comparison.plan.settings),
            previous=settings_to_proto(comparison.cluster.settings),
            groups=map(group_to_proto, comparison.plan.groups),
            request_id=change.request_id,
            dry_run=dry_run,
        )
        return comparison.client.call(request, admin_pb2.ApplyConfigResponse)

    ask = ask and not change.dry_run
    if ask or not settings.as_json:
        _echo(format_differences(comparison.select(Action.APPLY)), err=settings.as_json)
        _echo(map(wrap, notes), err=settings.as_json)
    if ask:
        send(dry_run=True)  # A refusal comes before the question.
        confirm_or_exit(f"Apply this to cluster '{comparison.cluster.settings.cluster_id}'?")
    return dict(send(dry_run=change.dry_run).successor_warnings)

"""`coordctl config check`: is this file right, and do its times fit together?"""

from collections.abc import Iterator
from dataclasses import asdict
from pathlib import Path
from typing import Any

import click

from coord.cli.options import Noun, Settings
from coord.cli.output.errors import WRONG_USAGE
from coord.cli.output.render import GOOD, WARN, count, paint, records, span_ms, table, wrapped
from coord.cli.rpc.endpoints import HERE
from coord.config import Config, TimingReport, analyze_timing, format_finding, load
from coord.errors import ConfigError


@click.group(cls=Noun)
def config() -> None:
    """Configuration files: check."""


@config.command()
@click.argument("file", required=False, type=click.Path(path_type=Path))
@click.pass_obj
def check(settings: Settings, file: Path | None) -> None:
    """Check a cluster.toml: every error at once, with its line.

    Then shows the inequalities that coord's promises rest on, with this file's numbers, and the
    longest failover delay that follows from them. Asks no node.

    \b
    Examples:
      coordctl config check cluster.toml
      coordctl config check cluster.toml -o json | jq .delays
    """
    file = file or settings.config or HERE
    try:
        found = load(file)
    except ConfigError as error:
        if not settings.as_json:
            raise
        findings = [finding._asdict() for finding in error.findings]
        settings.show_json({"ok": False, "message": error.message, "findings": findings})
        click.get_current_context().exit(WRONG_USAGE)
    certificate = analyze_timing(found, found.groups)
    if settings.as_json:
        settings.show_json(told(found, certificate))
        return
    for line in lines(file, found, certificate):
        click.echo(line)


def told(found: Config, certificate: TimingReport) -> dict[str, Any]:
    return {
        "ok": True,
        "cluster": found.cluster.name,
        "warnings": [warning._asdict() for warning in found.warnings],
        "certificate": [asdict(line) for line in certificate.lines],
        "overlap_ms": certificate.overlap_ms,
        "delays": [asdict(delay) for delay in certificate.delays],
        "process_died_ms": certificate.process_died_ms,
        "host_died_ms": certificate.host_died_ms,
    }


def lines(file: Path, found: Config, certificate: TimingReport) -> Iterator[str]:
    for warning in found.warnings:
        yield paint(wrapped(f" ! {format_finding(warning)}", indent="   "), WARN)
    nodes, groups = count(len(found.nodes), "node"), count(len(found.groups), "group")
    yield paint(f"{file} is good", GOOD) + f": {nodes}, {groups}"
    yield ""
    rows = [
        ([line.name, f"{line.left} {line.relation} {line.right}"], f"so that {line.sentence}")
        for line in certificate.lines
    ]
    yield from records(["TIMES", "WITH THE NUMBERS OF THIS FILE"], rows)
    yield ""
    yield f"Two primaries at once: for {certificate.overlap_ms} ms at worst."
    yield "Without a primary, from a crash until the next one is told:"
    yield from table(
        ["GROUP", ">LEASE", ">AT WORST", ">IF THE LEADING NODE DIES TOO"],
        [
            [
                delay.group or "all others" * (len(certificate.delays) > 1) or "all",
                span_ms(delay.lease_ms),
                f"{delay.crash_ms} ms",
                f"{delay.crash_with_leader_ms} ms",
            ]
            for delay in certificate.delays
        ],
    )
    yield ""
    yield "Until leases are renewed again when the leading node dies, and no primary does:"
    yield (
        f"{certificate.process_died_ms} ms after its process ends, {certificate.host_died_ms} ms "
        f"after its machine goes without a word."
    )

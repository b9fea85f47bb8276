"""`coordctl audit`: show the audit log and verify its hash chain."""

from collections.abc import Iterator

import click

from coord.api.v1 import admin_pb2
from coord.cli.options import CliSettings, Command
from coord.cli.output.errors import FAILED
from coord.cli.output.render import format_time, pluralize, table, timezone_name
from coord.cli.output.staleness import format_stale_notice
from coord.cli.rpc.endpoints import connect
from coord.core.audit import digest_of, find_broken_link
from coord.core.state import AUDIT_KEPT
from coord.wire.api import audit_from_proto


@click.command(cls=Command)
@click.option(
    "-n",
    "--limit",
    default=20,
    show_default=True,
    type=click.IntRange(1, AUDIT_KEPT),
    help="Number of most recent entries to show.",
)
@click.option("--verify", is_flag=True, help="Verify the hash chain of all retained entries.")
def audit(settings: CliSettings, limit: int, verify: bool) -> None:
    """Show the audit log of operator actions.

    Each entry contains the digest of the previous one. --verify checks the chain and prints the
    latest digest. Store that digest elsewhere to detect later changes to earlier entries.

    \b
    Examples:
      coordctl audit
      coordctl audit --verify
    """
    request = admin_pb2.ListAuditRequest(limit=AUDIT_KEPT if verify else limit)
    response = connect(settings).call(request, admin_pb2.ListAuditResponse)
    if not verify:
        settings.show(response, format_entries)
        return
    log = [audit_from_proto(entry) for entry in reversed(response.entries)]
    broken = find_broken_link(log)
    newest = digest_of(log[-1]).hex() if log else ""
    if settings.as_json:
        broken_index = None if broken is None else str(broken.index)
        result = {"entries": len(log), "broken_at": broken_index, "digest": newest}
        settings.show_json({**result, "staleness": response.header.staleness.message})
    elif broken is None:
        for line in format_stale_notice(response):
            click.echo(line)
        entries = pluralize(len(log), "entry", "entries")
        click.echo(f"{entries}, none modified or missing. Latest digest: {newest}")
    else:
        click.echo(f"BROKEN: entry {broken.index} does not match the digest of the previous entry.")
        click.echo("Compare with another node: coordctl audit --verify -e HOST:PORT")
    if broken is not None:
        click.get_current_context().exit(FAILED)


def format_entries(response: admin_pb2.ListAuditResponse) -> Iterator[str]:
    if not response.entries:
        yield "The audit log is empty."
        return
    rows = [
        [format_time(entry.at), entry.actor or "coord", entry.action, entry.target, entry.outcome]
        for entry in response.entries
    ]
    yield from table(
        [timezone_name(response.entries[0].at), "ACTOR", "ACTION", "TARGET", "OUTCOME"], rows
    )

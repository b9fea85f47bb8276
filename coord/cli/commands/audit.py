"""`coordctl audit`: who changed what, and whether anybody tampered with that."""

from collections.abc import Iterator

import click

from coord.api.v1 import admin_pb2
from coord.cli.options import Settings, Verb
from coord.cli.output.errors import FAILED
from coord.cli.output.render import count, moment, table, timezone
from coord.cli.rpc.endpoints import connect
from coord.core.audit import digest_of, find_broken_link
from coord.core.state import AUDIT_KEPT
from coord.wire.api import audit_from_proto


@click.command(cls=Verb)
@click.option(
    "-n",
    "--limit",
    default=20,
    show_default=True,
    type=click.IntRange(1, AUDIT_KEPT),
    help="Show so many, the newest.",
)
@click.option("--verify", is_flag=True, help="Check the chain that holds all entries together.")
@click.pass_obj
def audit(settings: Settings, limit: int, verify: bool) -> None:
    """What operators did: when, who, what, to what end.

    Each entry holds the digest of the one before. --verify checks them all and tells the newest
    digest: write it down elsewhere, and nobody can ever change what came before it unseen.

    \b
    Examples:
      coordctl audit
      coordctl audit --verify
    """
    request = admin_pb2.ListAuditRequest(limit=AUDIT_KEPT if verify else limit)
    told = connect(settings).ask(request, admin_pb2.ListAuditResponse)
    if not verify:
        settings.show(told, lines)
        return
    log = [audit_from_proto(entry) for entry in reversed(told.entries)]
    broken = find_broken_link(log)
    newest = digest_of(log[-1]).hex() if log else ""
    if settings.as_json:
        where = None if broken is None else str(broken.index)
        settings.show_json({"entries": len(log), "broken_at": where, "digest": newest})
    elif broken is None:
        entries = count(len(log), "entry", "entries")
        click.echo(f"{entries}, none changed or left out. Digest of the newest: {newest}")
    else:
        click.echo(f"BROKEN: entry {broken.index} does not follow the one before it.")
        click.echo("Compare with another node: coordctl audit --verify -e HOST:PORT")
    if broken is not None:
        click.get_current_context().exit(FAILED)


def lines(told: admin_pb2.ListAuditResponse) -> Iterator[str]:
    if not told.entries:
        yield "Nobody has changed anything yet."
        return
    rows = [
        [moment(entry.at), entry.actor or "coord", entry.action, entry.target, entry.outcome]
        for entry in told.entries
    ]
    yield from table([timezone(told.entries[0].at), "WHO", "DID", "TO", "OUTCOME"], rows)

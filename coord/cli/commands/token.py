"""`coordctl token`: generate an access token for a client without a certificate."""

import json
import sys

import click

from coord.cli.options import CliSettings, Command
from coord.cli.output.pipes import echo_verbatim
from coord.config.access import GROUP_ROLES, TOKEN_BYTES, Role, token_digest
from coord.core.ids import NAME, NAME_RULE
from coord.system import SystemRandomSource

ROLES = [role.name.lower() for role in Role]


@click.command(cls=Command)
@click.argument("name")
@click.option(
    "--role",
    type=click.Choice(ROLES),
    default="viewer",
    show_default=True,
    help="Role that the token grants.",
)
@click.option(
    "--group", "groups", multiple=True, help="Group of a member or router token; repeatable."
)
def token(settings: CliSettings, name: str, role: str, groups: tuple[str, ...]) -> None:
    """Generate an access token for NAME and its [[access]] section. Works offline.

    The token is printed only once; the configuration stores its digest. Use it in the SDK, in
    COORD_TOKEN for scripts, or to sign in to the dashboard.

    \b
    Example:
      coordctl token anna --role operator
    """
    if not NAME.fullmatch(name):
        raise click.BadParameter(f"{name!r} is not a valid name: {NAME_RULE}")
    if groups and Role[role.upper()] not in GROUP_ROLES:
        raise click.UsageError("--group requires --role member or router.")
    secret = SystemRandomSource().token(TOKEN_BYTES).hex()
    digest = f"sha256:{token_digest(secret)}"
    if settings.as_json:
        grant = {"name": name, "role": role, "groups": [*groups]}
        settings.show_json({**grant, "token": secret, "digest": digest})
        return
    quoted = ", ".join(json.dumps(group, ensure_ascii=False) for group in groups)
    click.echo(f"Token for {name} (shown only once): {secret}")
    click.echo("Add this to cluster.toml on every node, and reload them (SIGHUP):\n")
    echo_verbatim(f'[[access]]\nname = "{name}"\nrole = "{role}"')
    if groups:
        echo_verbatim(f"groups = [{quoted}]")
    # With the spaces the line takes 81 columns, and TOML cannot break it.
    equals = "=" if sys.stdout.isatty() else " = "
    echo_verbatim(f'token{equals}"{digest}"')

"""`coordctl token`: a secret for those who show no certificate."""

import click

from coord.cli.options import Settings, Verb
from coord.config.access import TOKEN_BYTES, Role, token_digest
from coord.core.ids import NAME, NAME_RULE
from coord.system import SystemRandomSource

ROLES = [role.name.lower() for role in Role]


@click.command(cls=Verb)
@click.argument("name")
@click.option("--role", type=click.Choice(ROLES), default="viewer", show_default=True)
@click.option("--group", "groups", multiple=True, help="For a member; may be repeated.")
@click.pass_obj
def token(settings: Settings, name: str, role: str, groups: tuple[str, ...]) -> None:
    """Make a token for NAME, and the section that lets it in. Asks no node.

    The configuration gets a digest only: the token itself is shown once, here. Programs show it,
    scripts with COORD_TOKEN, and operators when they sign in on the dashboard.

    \b
    Example:
      coordctl token anna --role operator
    """
    if not NAME.fullmatch(name):
        raise click.BadParameter(f"{name!r} is no name: {NAME_RULE}")
    if groups and role != "member":
        raise click.UsageError("--group is for --role member.")
    made = SystemRandomSource().token(TOKEN_BYTES).hex()
    digest = f"sha256:{token_digest(made)}"
    if settings.as_json:
        told = {"name": name, "role": role, "groups": [*groups]}
        settings.show_json({**told, "token": made, "digest": digest})
        return
    quoted = ", ".join(f'"{group}"' for group in groups)
    click.echo(f"Token of {name}, shown only now: {made}")
    click.echo("Add this to cluster.toml on every node, and reload them (SIGHUP):\n")
    click.echo(f'[[access]]\nname = "{name}"\nrole = "{role}"')
    if groups:
        click.echo(f"groups = [{quoted}]")
    click.echo(f'token = "{digest}"')

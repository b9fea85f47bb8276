"""`coordctl service connection`: the settings with which applications reach a database."""

from dataclasses import asdict
from typing import TYPE_CHECKING

import click

from coord.cli.options import CliSettings, Command
from coord.errors import CoordError

if TYPE_CHECKING:
    from coord.deployment.databases.driver_settings import DriverSettings


@click.command(cls=Command)
@click.argument("name")
@click.argument("driver", required=False)
@click.option("--read", is_flag=True, help="Print the settings of the read port only.")
def connection(settings: CliSettings, name: str, driver: str | None, read: bool) -> None:
    """Print the settings with which an application connects to a service's database.

    It lists common drivers, for the write and the read port. With DRIVER, it prints that one's
    settings alone, for use in a script. It prints no password, and connects to no host.

    \b
    Examples:
      coordctl service connection orders
      coordctl service connection orders django --read
    """
    from coord.cli.site import open_site
    from coord.deployment.databases.connection_strings import connection_settings
    from coord.deployment.databases.tls import outdated_certificates
    from coord.deployment.layout import APP_PASSWORD

    deployment = open_site(settings).load()
    agents = deployment.units(name, "agent").values()
    if not any(agent.database for agent in agents):
        raise CoordError(f"deploy.toml has no service '{name}' with a database")
    wanted = ["read"] if read else ["write"] if driver else ["write", "read"]
    ports = {port: connection_settings(deployment, name, read=port == "read") for port in wanted}
    if not (drivers := ports[wanted[0]]):
        missing = "read router" if read else "router or virtual IP"
        raise CoordError(f"{name} has no {missing}: add one, as the manual says")
    if driver:
        if (driver := driver.lower()) not in drivers:
            raise CoordError(
                f"{name} has no settings for '{driver}', only for {', '.join(drivers)}; a driver "
                f"that takes one host needs a router or a virtual IP"
            )
        ports = {wanted[0]: {driver: drivers[driver]}}
    for warning in outdated_certificates(agents):
        click.echo(f"warning: {warning}", err=True)
    password = f"services/{name}/{APP_PASSWORD}"
    if settings.as_json:
        found = {port: {key: asdict(one) for key, one in ports[port].items()} for port in ports}
        settings.show_json({"password_file": password, **found})
    elif driver:
        click.echo(drivers[driver].text)
        for note in drivers[driver].notes:
            click.echo(f"note: {note}", err=True)
    else:
        click.echo(f"Add the password, which is in {password}.")
        for port in filter(ports.get, ports):
            click.echo(f"\nThe {port} port:")
            show_drivers(ports[port])


def show_drivers(drivers: "dict[str, DriverSettings]") -> None:
    """Drivers with the same settings share an entry, and those with the same note share that."""
    for text in dict.fromkeys(one.text for one in drivers.values()):
        names = ", ".join(name for name, one in drivers.items() if one.text == text)
        click.echo(f"  {names}:\n    {text}")
    for note in dict.fromkeys(note for one in drivers.values() for note in one.notes):
        names = ", ".join(name for name, one in drivers.items() if note in one.notes)
        click.echo(f"  Note on {names}: {note}")

"""`coordctl service`: the programs and databases of a cluster's directory."""

import io
import shutil
import sys
from contextlib import ExitStack
from functools import partial
from itertools import count
from pathlib import Path
from typing import Any

import click

from coord.cli.commands.connection import connection
from coord.cli.commands.deploy import delete_data_option, yes_option
from coord.cli.commands.logs import logs
from coord.cli.options import CliSettings, CommandGroup, ProgramCommand
from coord.cli.output.prompts import confirm_or_exit
from coord.cli.paths import PathType
from coord.net.addresses import join_address

port_option = partial(click.option, type=click.IntRange(1, 65_535), metavar="PORT")
dbname_option = click.option(
    "--dbname", default="", metavar="NAME", help="Which database. Default: the application's."
)


@click.group(cls=CommandGroup)
def service() -> None:
    """Add, remove and maintain the programs and databases of a cluster's directory."""


service.add_command(connection)
service.add_command(logs)


@service.command(cls=ProgramCommand)
@click.argument("name")
@click.argument("command", metavar="[-- PROGRAM [ARGS]...]", nargs=-1)
@click.option(
    "--sdk",
    is_flag=True,
    help="The program uses an SDK of coord, and holds the role itself. It runs on all of the hosts,"
    " gets its settings in COORD_* variables, and may take the locks NAME/*.",
)
@click.option(
    "--database",
    type=click.Choice(["postgres", "mariadb", "mysql"]),
    help="Run a new database instead of a program. Debian has no MySQL package, so install that"
    " yourself.",
)
@click.option(
    "--host",
    "hosts",
    multiple=True,
    metavar="HOST",
    help="A host's name in deploy.toml, or a new host without a node as [NAME=][USER@]ADDRESS;"
    " repeatable. Default: all hosts.",
)
@port_option(
    "--port",
    help="The port on which it listens. Without --sdk, a program is healthy while that accepts"
    " connections. Default for a database: 5432 or 3306.",
)
@click.option(
    "--http-check",
    metavar="PATH",
    help="The program speaks HTTP, and is healthy while a request for this path succeeds.",
)
@click.option(
    "--virtual-ip", metavar="ADDRESS/PREFIX", help="Keep this address on the primary's host."
)
@port_option(
    "--router",
    help="Run a router on each of the hosts, which leads callers from this port to the primary.",
)
@port_option(
    "--read-router",
    help="For a database: run a router on each of the hosts, which spreads callers from this port"
    " over the standbys. They may not see the latest commits.",
)
@click.option(
    "--protocol",
    type=click.Choice(["http", "grpc", "tcp"]),
    help="What a program's callers speak to its router. Default: http with --http-check, and"
    " otherwise tcp.",
)
@click.option(
    "--pool-transactions",
    is_flag=True,
    help="For postgres: the callers of --router share server connections through PgBouncer, and"
    " stay connected in a switchover. After each transaction, they lose SET, advisory locks,"
    " temporary tables, LISTEN and, on Debian 12, prepared statements.",
)
def add(settings: CliSettings, /, name: str, hosts: tuple[str, ...], **options: Any) -> None:
    """Write the files of a service that has one primary at a time.

    Run it in the directory from `coordctl init`. It adds a group and access rules to cluster.toml,
    and writes services/NAME/ and a certificate for each host. A database gets TLS, synchronous
    replication, and a user and a database for the application. For other settings, edit the files.
    The command connects to no host, and overwrites nothing.

    \b
    Examples:
      coordctl service add web --port 8000 --virtual-ip 10.0.0.100/24 -- python3 -m http.server
      coordctl service add orders --database postgres --router 6432 --read-router 6433
    """
    from coord.deployment.editing.new_service import add_service
    from coord.deployment.editing.service_texts import NewService
    from coord.deployment.layout import APP_PASSWORD

    new = NewService(name=name, **{key: value for key, value in options.items() if value})
    addresses, warnings = add_service(Path(), new, hosts)
    folder = new.paths.source
    login = {"user": new.paths.application, "password_file": f"{folder}/{APP_PASSWORD}"}
    ports = {
        "hosts": [new.member_port] if new.database or new.routers else [],
        "callers": [*new.routers.values()],
    }
    if new.member_port and (new.virtual_ip or not new.router):
        ports["callers"].insert(0, new.member_port)
    if settings.as_json:
        result = {"directory": folder, "hosts": list(addresses), "warnings": warnings}
        settings.show_json(result | {"ports": ports} | (login if new.database else {}))
        return
    for warning in warnings:
        click.echo(f"warning: {warning}", err=True)
    click.echo(f"Added {name} on {', '.join(addresses)}. Its files are in {folder}/.")
    for callers, listen in (("Callers", new.router), ("Callers that only read", new.read_router)):
        if listen:
            routers = ", ".join(join_address(address, listen) for address in addresses.values())
            click.echo(f"{callers} connect to any of {routers}.")
    if new.sdk:
        click.echo(
            f"The program must join the group $COORD_GROUP as $COORD_MEMBER. It may take the locks "
            f"whose names begin with {name}/."
        )
    if new.database:
        click.echo(
            f"The application's user and database are called {login['user']}, and its password is "
            f"in {login['password_file']}."
        )
        click.echo(
            "The primary takes a backup every night. To keep copies beyond these hosts, set "
            f"copy_command in {folder}/agent.toml."
        )
    if new.database in ("mariadb", "mysql"):
        click.echo(
            "Standbys sync each statement, which limits the rate of writes. sync_relay_log = false "
            f"under [{new.database}] in {folder}/agent.toml is much faster, but the last commits "
            "are then lost if a standby loses power and the primary's disk is lost too."
        )
    whom = {"hosts": "between these hosts", "callers": "for callers"}
    if parts := [f"{' and '.join(map(str, ports[key]))} {whom[key]}" for key in whom if ports[key]]:
        click.echo(f"TCP ports to open in firewalls: {', and '.join(parts)}.")
    click.echo("Next:")
    click.echo("  coordctl deploy")
    click.echo(f"  coordctl drill run {name}")


@service.command()
@click.argument("name")
@delete_data_option
@yes_option
def remove(settings: CliSettings, name: str, delete_data: bool, yes: bool) -> None:
    """Stop a service, and remove it from the hosts, the cluster and the directory.

    Its data stay on the hosts, and its files move to removed/. The directory is then deployed.

    \b
    Example:
      coordctl service remove web
    """
    from coord.cli.site import open_site
    from coord.deployment.rollout.removal import remove_service

    lines = remove_service(open_site(settings), name, delete_data=delete_data, yes=yes)
    settings.show_result({"service": name}, lines)


@service.command()
@click.argument("name")
@yes_option
def secure(settings: CliSettings, name: str, yes: bool) -> None:
    """Give an existing service the security settings of a new one, and deploy them.

    A database gets TLS from the cluster's CA and a fixed major version, and from then on refuses
    clients without TLS.

    \b
    Example:
      coordctl service secure orders
    """
    from coord.cli.site import open_site
    from coord.deployment.rollout.databases import secure_service

    secure_service(open_site(settings), name, yes=yes)
    settings.show_result({"service": name}, [f"{name} has the security settings of a new service."])


@service.command()
@click.argument("name")
@click.argument("account", type=click.Choice(["agents", "application"]))
def password(settings: CliSettings, name: str, account: str) -> None:
    """Give an account of a database a new random password, and deploy it.

    No server restarts, and open sessions continue. The application needs its new password for its
    next login. A service that gets it from `deploy` is restarted with it.

    \b
    Example:
      coordctl service password orders agents
    """
    from coord.cli.site import open_site
    from coord.deployment.rollout.agents_password import change_agents_password
    from coord.deployment.rollout.databases import change_application_password

    is_own = account == "agents"
    change = change_agents_password if is_own else change_application_password
    site = open_site(settings)
    with site.console.progress_only():
        is_new = change(site, name)
    file = f"services/{name}/{'password' if is_own else 'app-password'}"
    done = f"The new password is in {file}. Git ignores it, so pass it on to your colleagues."
    earlier = "Finished an earlier change, with its password. For another, run this command again."
    settings.show_result({"password_file": file}, [done] if is_new else [earlier, done])


@service.command()
@click.argument("name")
@click.argument("statements", required=False)
@dbname_option
def sql(settings: CliSettings, name: str, statements: str | None, dbname: str) -> None:
    """Run SQL as the superuser on the primary of a service's database.

    Without STATEMENTS, it reads them from standard input, or in a terminal opens the server's own
    client. A script stops at its first error. In a pipe, results are tab-separated rows.

    \b
    Examples:
      coordctl service sql orders
      coordctl service sql orders 'CREATE EXTENSION postgres_fdw'
    """
    from tempfile import TemporaryFile

    from coord.cli.site import open_site
    from coord.deployment.rollout.database_access import open_database

    database = open_database(open_site(settings), name, dbname, lock=False)
    if statements is None and sys.stdin.isatty() and not settings.as_json:
        raise click.exceptions.Exit(1 if database.open_prompt() else 0)
    collected = io.BytesIO()
    results = collected if settings.as_json else sys.stdout.buffer
    with TemporaryFile() as script:
        if statements is None:
            shutil.copyfileobj(sys.stdin.buffer, script)
        else:
            script.write(statements.encode(errors="surrogateescape"))
        notices = database.run_script(script, results, as_tables=results.isatty())
    results.flush()
    click.echo(notices, err=True, nl=False)
    output = collected.getvalue().decode(errors="replace")
    settings.show_result({"database": database.name, "output": output}, [])


@service.command()
@click.argument("name")
@click.argument("file", type=PathType(regular=True, dir_okay=False))
@dbname_option
def backup(settings: CliSettings, name: str, file: Path, dbname: str) -> None:
    """Save a consistent dump of a service's database to a new file.

    It holds one database, without the server's users. If the primary moves, it begins again.

    \b
    Example:
      coordctl service backup orders monday.dump
    """
    from coord.cli.site import open_site
    from coord.deployment.rollout.databases import back_up

    database = back_up(open_site(settings), name, dbname, file)
    result = {"database": database.name, "file": str(file)}
    settings.show_result(result, [f"Saved the database {database.name} to {file}."])


@service.command()
@click.argument("name")
def backups(settings: CliSettings, name: str) -> None:
    """List the nightly backups of a service's database on its hosts.

    \b
    Example:
      coordctl service backups orders
    """
    from coord.cli.output.render import format_size, table
    from coord.cli.site import open_site
    from coord.deployment.rollout.stored_backups import list_dumps

    dumps = list_dumps(open_site(settings), name)
    records = [
        {"backup": one.backup, "host": one.host.name, "path": one.path, "bytes": one.size}
        for one in dumps
    ]
    rows = [[one.backup, one.host.name, format_size(one.size), one.file] for one in dumps]
    lines = table(["BACKUP", "HOST", ">SIZE", "FILE"], rows) if rows else ["No backups were found."]
    settings.show_result({"backups": records}, [*lines])


@service.command()
@click.argument("name")
@click.argument("file", type=PathType(regular=True, dir_okay=False))
@dbname_option
@yes_option
@click.option(
    "--discard",
    is_flag=True,
    help="Do not save the present content, as when it is damaged or missing.",
)
def restore(
    settings: CliSettings, name: str, file: Path, dbname: str, yes: bool, discard: bool
) -> None:
    """Replace the content of a service's database with that of a backup.

    FILE is a file, the name of a nightly backup, or `latest`. The deployed services that use the
    database are stopped meanwhile. Stop other clients yourself. The present content is first saved
    to the current directory.

    \b
    Example:
      coordctl service restore orders latest
    """
    from coord.cli.output.render import format_size
    from coord.cli.site import open_site
    from coord.deployment.rollout import stored_backups
    from coord.deployment.rollout.database_access import open_database
    from coord.deployment.rollout.database_users import running_users, stopped

    is_local = file.exists()
    if not (is_local or stored_backups.REFERENCE.fullmatch(str(file))):
        message = f"{file} does not exist, and is not the name of a nightly backup."
        raise click.BadParameter(message, param_hint="FILE")
    site = open_site(settings)
    database, source, size = open_database(site, name, dbname), str(file), ""
    with ExitStack() as stack:
        if not is_local:
            dump = stored_backups.find_dump(site, name, source, database.name)
            file = stack.enter_context(stored_backups.fetched(site, dump))
            source, size = str(dump), f" ({format_size(dump.size)})"
        database.check(file)
        users = running_users(site, name) if database.is_applications else []
        if not yes:
            groups = ", ".join(dict.fromkeys(unit.group for _, unit in users))
            stop = f", and stop {groups} meanwhile" if users else ""
            confirm_or_exit(
                f"Replace all of the database {database.name} with {source}{size}{stop}?"
            )
        names = (Path(f"{database.name}-before-restore-{number}.dump") for number in count(1))
        with stopped(site, users):
            if previous := None if discard else next(one for one in names if not one.exists()):
                click.echo(
                    f"saving the present content to {previous}; --discard skips that", err=True
                )
                database.save(previous)
            click.echo(database.restore(file), err=True, nl=False)
    result = {"database": database.name, "previous": str(previous or ""), "source": source}
    settings.show_result(result, [f"Restored the database {database.name} from {source}."])

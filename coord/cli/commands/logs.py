"""`coordctl service logs`: a service's log from all of its hosts."""

import json
from collections.abc import Iterable
from contextlib import closing, suppress
from datetime import UTC, datetime, timedelta
from typing import TYPE_CHECKING, Any

import click

from coord.cli.commands.deploy import hosts_option
from coord.cli.options import CliSettings, Command
from coord.cli.output.pipes import echo_verbatim, is_stdout_broken
from coord.cli.output.render import printable
from coord.cli.parsing.times import parse_past_time
from coord.errors import CoordError

if TYPE_CHECKING:
    from coord.deployment.remote.service_log import ServiceLogEntry

LINES = 200
LINES_MAX = 50_000


@click.command(cls=Command)
@click.argument("name")
@click.option(
    "-n",
    "--lines",
    type=click.IntRange(0, LINES_MAX),
    metavar="N",
    help=f"Entries per host. Default without --since: {LINES}.",
)
@click.option("--since", type=parse_past_time, metavar="TIME", help="Such as 2h or 02:00.")
@click.option("-f", "--follow", is_flag=True, help="Keep printing new entries.")
@hosts_option
def logs(
    settings: CliSettings,
    name: str,
    lines: int | None,
    since: datetime | None,
    follow: bool,
    names: tuple[str, ...],
) -> None:
    """Show a service's log from all hosts and boots.

    \b
    Example:
      coordctl service logs orders --since 2h
    """
    from coord.cli.site import open_site
    from coord.deployment.remote import service_log
    from coord.deployment.remote.logins import SshLogins
    from coord.deployment.remote.ssh import HostError
    from coord.deployment.rollout.site import select_hosts

    site = open_site(settings)
    hosts = select_hosts(deployment := site.load(), names)
    own = [host for host in deployment.hosts if any(unit.group == name for unit in host.units)]
    if not (name and own):
        known = sorted({unit.group for host in deployment.hosts for unit in host.units} - {""})
        raise CoordError(
            f"deploy.toml has no service '{name}'; it has: {', '.join(known) or 'none'}"
        )
    count = (LINES_MAX if since else LINES) if lines is None else lines
    since_s = int(since.timestamp()) if since else None
    sources = [
        service_log.HostLog(host, name, since_s, count) for host in (hosts if names else own)
    ]
    found, silent = [], {}
    warnings: list[str] = []
    with closing(SshLogins(site.console.password_prompt())) as logins:
        for log in sources:  # One login at a time, because it may prompt.
            try:
                found.append(log.read(connection := logins.connect(log.host)))
                warnings += log.gaps(connection)
            except HostError as error:
                silent[log.host.name] = error.message
                continue
            if since and lines is None and len(found[-1]) == count:
                warnings.append(f"{log.host.name} has earlier entries than these {count}")
        if not (found or follow):
            raise HostError("\n  ".join(["no host has answered:", *silent.values()]))
        printer = _Printer([log.host.name for log in sources], as_json=settings.as_json)
        if settings.as_json and not follow:
            entries = [*map(_to_json, service_log.in_order(found))]
            settings.show_json({"entries": entries, "unreachable": silent, "warnings": warnings})
            return
        printer.print(service_log.in_order(found))
        for text in (*warnings, *(f"the log is missing from {one}" for one in silent.values())):
            _warn(text)
        if follow and not is_stdout_broken():
            rounds = service_log.follow(sources, logins, set(silent), _warn)
            with suppress(KeyboardInterrupt), closing(rounds):
                for new in rounds:
                    printer.print(new)
                    if is_stdout_broken():
                        return
                raise HostError("no host is left to follow")


class _Printer:
    """Begins each line with the time and the host, so that no message can pass for another's."""

    def __init__(self, hosts: list[str], *, as_json: bool) -> None:
        self._width = max(map(len, hosts))
        self._as_json = as_json
        self._boot_ids: dict[str, str] = {}

    def print(self, entries: Iterable["ServiceLogEntry"]) -> None:
        for entry in entries:
            if is_stdout_broken():
                return
            echo_verbatim(json.dumps(_to_json(entry)) if self._as_json else self._format(entry))

    def _format(self, entry: "ServiceLogEntry") -> str:
        time = _time(entry).astimezone().strftime("%Y-%m-%d %H:%M:%S.%f")[:-3]
        start = f"{time} {entry.host:{self._width}}"
        has_booted = self._boot_ids.get(entry.host, entry.boot_id) != entry.boot_id
        self._boot_ids[entry.host] = entry.boot_id
        source = entry.source and f" {entry.source}"
        lines = entry.message.rstrip("\r\n").split("\n")
        texts = (f"{start}{source} | {printable(line.expandtabs())}" for line in lines)
        return "\n".join([*[f"{start} has rebooted"] * has_booted, *texts])


def _time(entry: "ServiceLogEntry") -> datetime:
    return datetime.fromtimestamp(0, UTC) + timedelta(microseconds=entry.time_us)


def _to_json(entry: "ServiceLogEntry") -> dict[str, Any]:
    fields = {key: value for key, value in entry._asdict().items() if key != "time_us"}
    return {"time": _time(entry).isoformat(timespec="microseconds"), **fields}


def _warn(text: str) -> None:
    click.echo("\n".join(map(printable, f"warning: {text}".splitlines())), err=True)

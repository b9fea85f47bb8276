"""Reads a service's entries from the journals of its hosts.

Every read is a short operation that continues at the last entry. So no process stays on a host,
and following goes on after a reboot without a gap.
"""

import json
import re
from collections.abc import Callable, Generator, Iterable, Iterator
from contextlib import suppress
from functools import partial
from heapq import merge
from operator import attrgetter
from queue import Empty, Full, Queue
from threading import Event
from typing import Any, NamedTuple

from coord.deployment.layout import ROUTER_KEYS, ServicePaths
from coord.deployment.model import Host, Unit, database_settings
from coord.deployment.remote.logins import RETRY_S, SshLogins
from coord.deployment.remote.ssh import HostError, NeedsPassword, SshConnection
from coord.system.clock import sleep
from coord.system.threads import start_thread

PAGE = 2000
"""Entries in one read while following."""
POLL_S = 1.0
_FIELDS = "--output-fields=MESSAGE,UNIT,_SYSTEMD_UNIT"
_PLACES = """
for file in /run/log/journal/*/system.journal; do [ ! -e "$file" ] || echo volatile; done
[ ! -f "$0" ] || head -c 4096 "$0"
"""
"""journald uses /run only until it may write to /var/log/journal."""


class ServiceLogEntry(NamedTuple):
    time_us: int
    """By its host's clock."""
    host: str
    source: str
    """Empty for the agent and its program. Otherwise "router" or "read-router"."""
    boot_id: str
    message: str


class HostLog:
    """A service's log on one host. Raises HostError."""

    def __init__(self, host: Host, service: str, since_s: int | None, count: int) -> None:
        self.host, self._service, self._count = host, service, count
        self._since = () if since_s is None else (f"--since=@{max(since_s, 0)}",)
        self._sources = {Unit("agent", service, ()).name: ""}
        for key, file in ROUTER_KEYS.items():
            router = Unit("router", ServicePaths(service).router_instance(file), ())
            self._sources[router.name] = key.replace("_", "-")
        self._cursor = ""
        """Of the newest entry that was read."""
        self._has_begun = False

    def read(self, connection: SshConnection) -> list[ServiceLogEntry]:
        """At first the last `count` entries, and from then on those that have been added."""
        wanted = PAGE if self._has_begun else self._count
        if self._cursor:
            # --after-cursor would skip an entry if the cursor's own is gone.
            rows = self._query(connection, f"--cursor={self._cursor}", f"--lines={PAGE}")
            rows = [row for row in rows if row["__CURSOR"] != self._cursor]
        else:
            # Without --reverse, systemd 252 prints the first entries after --since, not the last.
            options = (*self._since, "--reverse", f"--lines={max(wanted, 1)}")
            rows = self._query(connection, *options)[::-1]
        self._has_begun = True
        self._cursor = rows[-1]["__CURSOR"] if rows else self._cursor
        return [*map(self._entry, rows)] if wanted else []

    def gaps(self, connection: SshConnection) -> Iterator[str]:
        """What the journal lacks."""
        agents = (one for one in self.host.units if one.kind == "agent" and one.database)
        agent = next((one for one in agents if one.instance == self._service), None)
        logfiles = f"{agent.data}/current_logfiles" if agent else ""  # PostgreSQL writes it.
        found = connection.call("run", "sh", "-c", _PLACES, logfiles)
        if "volatile" in found.splitlines():
            yield (
                f"{self.host.name} keeps its journal in memory, so earlier boots are missing; set "
                f"Storage=persistent in its /etc/systemd/journald.conf"
            )
        if agent:
            options = "\n".join(database_settings(agent).get("options", ()))
            pattern = r"(?m)^(?:(?:stderr|csvlog|jsonlog) |(?:--)?log[-_]error ?= ?)(.+)"
            for file in re.findall(pattern, f"{found}\n{options}"):
                path = file if file.startswith("/") else f"{agent.data}/{file}"
                yield f"the server on {self.host.name} writes its own log to {path}"

    def _query(self, connection: SshConnection, *options: str) -> list[dict[str, Any]]:
        units = (f"--unit={name}" for name in self._sources)
        form = ("--output=json", _FIELDS, "--all", "--quiet", "--no-pager")
        output = connection.call("run", "journalctl", *units, *form, *options)
        try:
            return [json.loads(line, strict=False) for line in output.split("\n") if line]
        except ValueError:
            raise HostError(f"{self.host.name}: journalctl has printed invalid JSON") from None

    def _entry(self, row: dict[str, Any]) -> ServiceLogEntry:
        unit = _text(row.get("UNIT") or row.get("_SYSTEMD_UNIT"))
        time_us, boot_id = int(row["__REALTIME_TIMESTAMP"]), _text(row.get("_BOOT_ID"))
        source = self._sources.get(unit, "")
        return ServiceLogEntry(time_us, self.host.name, source, boot_id, _text(row.get("MESSAGE")))


def _text(value: Any) -> str:
    """A field is a list of bytes unless it is printable, and a list of values if it is repeated."""
    if not isinstance(value, list):
        return str(value or "")
    if all(isinstance(one, int) for one in value):
        return bytes(value).decode(errors="backslashreplace")
    return "\n".join(map(_text, value))


def in_order(logs: Iterable[list[ServiceLogEntry]]) -> Iterator[ServiceLogEntry]:
    """By time. A host's entries keep their order even where its clock was set back."""
    return merge(*logs, key=attrgetter("time_us"))


def follow(
    logs: list[HostLog], logins: SshLogins, silent: set[str], report: Callable[[str], None]
) -> Generator[list[ServiceLogEntry], None, None]:
    """Yields the new entries at each interval, while any host can be followed. `silent` names the
    hosts that are known not to answer. Each has a thread, so that none delays another."""
    stop = Event()
    pages: dict[HostLog, Queue[list[ServiceLogEntry]]] = {log: Queue(8) for log in logs}

    def poll(log: HostLog) -> None:
        name, pause_s = log.host.name, RETRY_S if log.host.name in silent else 0.0
        while not stop.wait(pause_s):
            try:
                entries = log.read(logins.connect(log.host, may_ask=False))
            except HostError as error:
                # Repeated failures to log in could lock the user out.
                if isinstance(error, NeedsPassword) or "Permission denied" in error.message:
                    report(f"{name} is no longer followed: {error.message}")
                    return
                if name not in silent and not stop.is_set():
                    report(f"{name} does not answer; its log continues when it is back")
                silent.add(name)
                pause_s = RETRY_S
                continue
            if name in silent:
                silent.remove(name)
                report(f"{name} answers again")
            pause_s = POLL_S if len(entries) < PAGE - 1 else 0
            while entries and not stop.is_set():
                with suppress(Full):
                    pages[log].put(entries, timeout=POLL_S)
                    break

    threads = [start_thread(partial(poll, log), "log") for log in logs]
    held: dict[HostLog, list[ServiceLogEntry]] = {log: [] for log in logs}
    try:
        while any(thread.is_alive() for thread in threads) or any(held.values()):
            # These wait for one round, in which the other hosts' earlier entries arrive.
            due = {log: len(entries) for log, entries in held.items()}
            until_us = max((one.time_us for some in held.values() for one in some), default=0)
            sleep(1.5 * POLL_S)
            for log, entries in held.items():
                with suppress(Empty):
                    for _ in range(pages[log].maxsize):
                        entries += pages[log].get_nowait()
                while due[log] < len(entries) and entries[due[log]].time_us <= until_us:
                    due[log] += 1
            yield [*in_order(held[log][:count] for log, count in due.items())]
            held = {log: held[log][count:] for log, count in due.items()}
    finally:
        stop.set()
        logins.interrupt()
        for thread in threads:
            thread.join(POLL_S)

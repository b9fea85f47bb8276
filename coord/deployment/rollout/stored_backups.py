"""Finds a database's nightly backups on its hosts, and fetches one."""

import io
import os
import re
import tomllib
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from tempfile import NamedTemporaryFile
from typing import Any, Final, NamedTuple

from coord.core import backup_names
from coord.deployment.layout import ServicePaths
from coord.deployment.model import Host, Unit
from coord.deployment.remote.database import as_user
from coord.deployment.remote.ssh import HostError
from coord.deployment.rollout.database_access import database_agents
from coord.deployment.rollout.site import Site
from coord.errors import ConfigError, NotFound
from coord.system import SystemClock

LATEST: Final = "latest"
REFERENCE: Final = re.compile(
    rf"(?:(?P<host>[\w.-]+):(?:/.*/)?)?(?P<name>{LATEST}|{backup_names.PATTERN})"
    r"(?:/(?P<file>[^/]*))?"
)
"""A backup's name or its place as `status` shows it, and perhaps one of its files."""
_LIST: Final = f"""[ -e "$0" ] || exit 0
cd "$0" && for file in [0-9]*/*{backup_names.SUFFIX}; do
  [ ! -f "$file" ] || stat -c '%s %n' "$file"
done"""


class StoredDump(NamedTuple):
    host: Host
    agent: Unit
    backup: str
    file: str
    size: int

    @property
    def taken_s(self) -> int:
        return backup_names.time_of(self.backup) or 0

    @property
    def path(self) -> str:
        return f"{_directory(self.agent)}/{self.backup}/{self.file}"

    def __str__(self) -> str:
        return f"{self.host.name}:{self.path}"


def _settings(agent: Unit) -> dict[str, Any]:
    return dict(tomllib.loads(agent.main_text).get("backup", {}))


def _directory(agent: Unit) -> str:
    """Backups remain after their section was removed."""
    default = ServicePaths(agent.instance).backups
    return os.path.normpath(str(_settings(agent).get("directory", default)))


def list_dumps(site: Site, service: str) -> list[StoredDump]:
    """Newest first. Warns of each host that does not answer, and raises HostError if none does."""
    dumps, problems = [], []
    agents = database_agents(site, service)
    for host, agent in agents.items():
        try:
            command = (*as_user(agent), "sh", "-c", _LIST, _directory(agent))
            listing = site.connect(host, lock=False).call("run", *command)
        except HostError as error:
            problems.append(error.message)
            continue
        for size, backup, file in re.findall(r"(?m)^(\d+) ([^/\n]+)/([\w%.~-]+)$", listing):
            if backup_names.time_of(backup) is not None:
                dumps.append(StoredDump(host, agent, backup, file, int(size)))
    if len(problems) == len(agents):
        raise HostError("\n".join(problems))
    for problem in problems:
        site.console.log(f"warning: a host is left out, and may have newer backups: {problem}")
    return sorted(dumps, key=lambda one: (-one.taken_s, one.file))


def find_dump(site: Site, service: str, reference: str, database: str) -> StoredDump:
    """`reference` matches REFERENCE. Raises CoordError."""
    parts = REFERENCE.fullmatch(reference)
    assert parts
    agents = database_agents(site, service).values()
    if parts["name"] == LATEST and all(_settings(one).get("command") for one in agents):
        raise ConfigError(
            f"the newest backups of {service} are where its `command` has put them, so restore one "
            "with that tool, or name an earlier dump",
            next=f"coordctl service backups {service}",
        )
    file = parts["file"] or backup_names.dump_name(database)
    found = [
        one
        for one in list_dumps(site, service)
        if file in (one.file, one.file.removesuffix(backup_names.SUFFIX))
        and parts["name"] in (LATEST, one.backup)
        and parts["host"] in (None, one.host.name, one.agent.member)
    ]
    if not found:
        raise NotFound(
            f"no host that answers has {file} in the backup {reference}",
            next=f"coordctl service backups {service}",
        )
    limit_s = SystemClock().wall_ms() // 1000 + backup_names.FUTURE_S
    return next((one for one in found if one.taken_s <= limit_s), found[0])


@contextmanager
def fetched(site: Site, dump: StoredDump) -> Iterator[Path]:
    """A temporary copy in the current directory, because /tmp may be in memory."""
    site.console.say(f"fetching {dump}", err=True)
    command = [*as_user(dump.agent), "cat", "--", dump.path]
    try:
        with NamedTemporaryFile(dir=".", prefix=".", suffix=backup_names.SUFFIX) as file:
            site.connect(dump.host, lock=False).stream("download", command, io.BytesIO(), file)
            file.flush()
            yield Path(file.name)
    except OSError as error:
        raise ConfigError(f"cannot keep a copy in this directory: {error.strerror}") from None

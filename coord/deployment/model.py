"""What each host should have, according to a cluster's directory."""

import tomllib
from collections.abc import Iterable
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any, Literal


@dataclass(frozen=True, slots=True)
class File:
    """A file that belongs to root."""

    path: str
    """Absolute, on the host."""
    content: bytes = field(repr=False)
    mode: int = 0o640
    group: str = "coord"
    """A folder that is created for the file gets this group and the mode 0750, unless the group is
    root."""
    needs: Literal["reload", "restart"] = field(default="reload", compare=False)
    """What puts a change into effect in a running unit. For cluster.toml and an agent's file, the
    changed keys can call for a restart too."""
    source: Path | None = field(default=None, compare=False)


@dataclass(frozen=True, slots=True)
class PythonEnvironment:
    """A service's requirements.txt, installed."""

    folder: str
    """On the host. Its name changes with `sources`."""
    sources: tuple[tuple[str, bytes], ...] = field(repr=False)
    """The files that pip needs, by their path in the service's folder."""
    program: str
    """It must be on the service's PATH after the installation. Empty if it has a full path."""
    needs_sdk: bool

    @property
    def marker(self) -> str:
        """Exists once the installation is complete, and has the version of its Python."""
        return f"{self.folder}/python-version"


@dataclass(frozen=True, slots=True)
class Unit:
    """A systemd service, and the files that it reads. Units may share a file."""

    kind: Literal["node", "agent", "router"]
    instance: str
    """The node's name, or the service's, which for a read router is followed by `.read`."""
    files: tuple[File, ...]
    group: str = ""
    """The group of an agent or router."""
    member: str = ""
    """The member id of an agent."""
    database: Literal["", "postgres", "mariadb", "mysql"] = ""
    user: str = ""
    """A system user to create for the unit. Empty for `coord`, and for a package's own user."""
    packages: tuple[str, ...] = ()
    """Debian packages."""
    programs: tuple[str, ...] = ()
    """Programs that must exist on the host once the packages are installed."""
    ports: tuple[int, ...] = ()
    """The TCP ports on which the unit will listen, as far as they are known."""
    address: str = ""
    virtual_ip: str = ""
    data: str = ""
    state: str = ""
    """An agent's state directory, if its file names one."""
    version: str = ""
    """The major version of an agent's database, or UNPINNED."""
    idle_standbys: bool = False
    """Whether only the primary works, so that only a switchover tests a standby."""
    sdk: bool = False
    """Whether the program is the member, and its agent only runs it."""
    imports_coord: bool = False
    """Whether the program may load modules from the host's coord at any time."""
    runs_python: bool = False
    """The program runs with the host's python3, as far as that can be seen."""
    environment: PythonEnvironment | None = None
    uses: tuple[str, ...] = ()
    """The databases whose address and password the program gets."""
    database_files: tuple[str, ...] = ()
    """The stems of the files that it gets them in: one or two for each of `uses`."""
    notes: tuple[str, ...] = ()
    """Risks that the directory shows, each with its remedy. They are the same text on all hosts."""
    options: tuple[str, ...] = field(default=(), repr=False)
    """A router's command line."""
    options_at: str = ""
    """Its file and line."""
    listen_host: str = ""
    """A router's. `*` is all interfaces."""

    @property
    def name(self) -> str:
        template = {"node": "coordd", "agent": "coord-agent", "router": "coord-router"}[self.kind]
        return f"{template}@{self.instance}.service"

    @property
    def main_text(self) -> str:
        """A node's or an agent's configuration, which `directory.load` has checked. Empty for a
        unit that the directory lacks."""
        return self.files[0].content.decode("utf-8-sig") if self.files else ""


def database_settings(agent: Unit) -> dict[str, Any]:
    """The database's table in an agent's configuration."""
    return dict(tomllib.loads(agent.files[0].content.decode("utf-8-sig"))[agent.database])


@dataclass(frozen=True, slots=True)
class Host:
    name: str
    ssh: str
    """A destination for ssh: `[user@]host`, an alias, or `ssh://[user@]host[:port]`."""
    units: tuple[Unit, ...]
    """The node first, then agents, then routers."""

    @property
    def has_node(self) -> bool:
        return any(unit.kind == "node" for unit in self.units)


def unit_notes(hosts: Iterable[Host]) -> list[str]:
    return [*dict.fromkeys(note for host in hosts for unit in host.units for note in unit.notes)]


@dataclass(frozen=True, slots=True)
class Deployment:
    directory: Path
    hosts: tuple[Host, ...]

    def units(self, instance: str, kind: str) -> dict[Host, Unit]:
        pairs = ((host, unit) for host in self.hosts for unit in host.units)
        return {
            host: unit for host, unit in pairs if (unit.instance, unit.kind) == (instance, kind)
        }

    @property
    def config_path(self) -> Path:
        return self.directory / "cluster.toml"

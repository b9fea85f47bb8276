"""Maps services/NAME/ to the units and files of each of the service's hosts."""

import os
import re
import shlex
from collections import ChainMap
from collections.abc import Collection, Iterator
from dataclasses import replace
from ipaddress import IPv4Address, IPv6Address
from itertools import pairwise
from pathlib import Path
from typing import Any, Final, Literal

import tomlkit

from coord.agent.config.failsafe import ports_of
from coord.agent.config.load import AgentConfig
from coord.agent.config.member import MemberConfig
from coord.agent.databases.mysql.config.settings import Mariadb, Mysql
from coord.agent.databases.passwords import read_password_file
from coord.agent.databases.postgres.config.settings import Postgres
from coord.agent.settings import CheckKind, Run
from coord.agent.virtual_ip.plan import moves_address
from coord.config import Config
from coord.config.access import Role, covers
from coord.config.load import read_text
from coord.deployment.directory import keys
from coord.deployment.directory.agent_file import AgentFile
from coord.deployment.directory.identities import identity_of
from coord.deployment.directory.inventory import Service
from coord.deployment.layout import (
    AGENT_FILE,
    CERTS,
    CLUSTER_FILE,
    DROP_INS,
    HOSTS,
    LOCAL,
    REQUIREMENTS_FILE,
    ROUTER_KEYS,
    UNPINNED,
    ServicePaths,
)
from coord.deployment.loading import python_environment
from coord.deployment.loading.systemd_files import for_systemd, read_drop_in, read_environment
from coord.deployment.model import File, Unit
from coord.deployment.package import deploy_files
from coord.errors import ConfigError
from coord.router.pgbouncer_config import read_sections
from coord.router.pgbouncer_users import parse_users
from coord.router.settings import PROTOCOLS, parse_listen_address

FILE_BYTES_MAX: Final = 256 << 20
POSTGRES_ROOT: Final = "/usr/lib/postgresql/"
_FILE_NAME: Final = re.compile(r"\w[\w.@+-]*", re.ASCII)
_DATABASES: Final[dict[type, Literal["postgres", "mariadb", "mysql"]]] = {
    Postgres: "postgres",
    Mariadb: "mariadb",
    Mysql: "mysql",
}


class ServiceFolder:
    """Raises ConfigError."""

    def __init__(
        self, directory: Path, config: Config, service: Service, guard: keys.KeyGuard
    ) -> None:
        self._directory = directory
        self._config = config
        self._service = service
        self._guard = guard
        self._paths = ServicePaths(service.name)
        self._folder = directory / self._paths.source
        self._shared: dict[Path, bytes] = {}
        """The contents of the files for all hosts, so that a large one is in memory once."""
        self.virtual_ips: set[IPv4Address | IPv6Address] = set()
        """Those of the hosts that `units` has read."""

    def units(self, host: str) -> list[Unit]:
        source = AgentFile(self._folder, host)
        path, agent = source.own, source.load()
        member = self._only_member(path, agent)
        self.virtual_ips |= {virtual.address.ip for virtual in member.virtual_ips}
        files = self._plain_files(host)
        if source.shared:
            files.pop(f"{self._paths.etc}/{AGENT_FILE}", None)
        if agent.tls and str(agent.tls.cert) == self._paths.credentials["cert"]:
            files |= self._credentials(host)
            server = self._paths.server["cert"]
            if member.database and server in source.text and server not in files:
                files |= self._server_credentials(host)
        elif self._config.security.ca:
            ca = self._file(self._config.security.ca, self._paths.credentials["ca"])
            files.setdefault(ca.path, ca)
        return [
            self._agent_unit(source, agent, member, files),
            *(self._router_unit(path.with_name(file), files) for file in self._service.routers),
        ]

    def _only_member(self, path: Path, agent: AgentConfig) -> MemberConfig:
        name = self._service.name
        if len(agent.members) != 1:
            raise ConfigError(f"{path} must have one member, with a command or a database")
        (member,) = agent.members
        if member.member.group != name:
            raise ConfigError(f'{path}: the group must have the name of the service, "{name}"')
        if name not in dict(self._config.groups):
            raise ConfigError(f'{CLUSTER_FILE} needs a [[group]] with name = "{name}"')
        return member

    def _agent_unit(
        self, source: AgentFile, agent: AgentConfig, member: MemberConfig, files: dict[str, File]
    ) -> Unit:
        name = self._service.name
        packages, shipped = [*self._service.packages], []
        if member.virtual_ips or moves_address(member.hooks.on_promote):
            packages += ["iproute2", "iputils-arping"]
            shipped.append("virtual-ip.conf")
        if any(check.kind == CheckKind.PING for check in member.checks):
            packages.append("iputils-ping")
            shipped.append("ping.conf")
        for router in agent.routers:
            packages += _router_packages(router.pooled)
        database = _DATABASES.get(type(member.database))
        drop_ins = [*self._drop_ins("agent", name, shipped)]
        stems = [] if database else self._database_files(source.text, drop_ins, files)
        self._check_references(source.text, [*files, *map(self._paths.database_file, stems)])
        if database and (password := files.get(f"{self._paths.etc}/password")) and password.source:
            read_password_file(password.source)
        program, sdk = member.program.command[0], member.program.run == Run.SDK
        comes_with_coord = sdk and (program == "python3" or program.startswith("/opt/coord/"))
        is_compiled = program in files and keys.is_compiled(files[program].content)
        environment = None
        if self._service.requirements and not database:
            if (path := self._folder / REQUIREMENTS_FILE).is_dir():
                raise ConfigError(f"{path} is a directory: replace it with the list of packages")
            credentials = self._paths.credentials.values()
            own = {path: file for path, file in files.items() if path not in credentials}
            environment = python_environment.describe(self._paths, own, program, sdk=sdk)
        if environment:
            drop_ins.append(python_environment.drop_in(environment, Unit("agent", name, ()).name))
        is_installed = comes_with_coord or (environment and environment.program)
        programs = [] if database or is_installed else [program]
        if database == "mysql" and "programs" not in source.values[database]:
            programs = ["mysqld", "mysqladmin"]
        ports = [port for *_, port in ports_of(member)] + [one.port for one in agent.routers]
        (main, *parts), version = self._agent_files(source), self._service.version
        if database == "postgres" and version not in ("", UNPINNED):
            packages = [f"{one}-{version}" if one == "postgresql" else one for one in packages]
            main = _with_programs(main, version)
        return Unit(
            "agent",
            name,
            (
                main,
                *parts,
                *(files.values() if database else self._program_files(source, member, files)),
                *drop_ins,
                *([python_environment.launcher(environment, self._paths)] if environment else []),
            ),
            group=name,
            member=member.member.id,
            database=database or "",
            user=self._paths.user,
            packages=tuple(dict.fromkeys(packages)),
            programs=tuple(program for program in programs if program not in files),
            ports=tuple(dict.fromkeys(filter(None, ports))),
            address=member.member.address,
            virtual_ip=next((str(one.address.ip) for one in member.virtual_ips), ""),
            data=str(member.database.data) if member.database else "",
            state=source.values.get("agent", {}).get("state", ""),
            version=version if database else "",
            idle_standbys=not database and member.program.run != Run.ALWAYS,
            sdk=sdk,
            imports_coord=(environment.needs_sdk if environment else sdk) and not is_compiled,
            runs_python=bool(environment) or _runs_python(member.program.command, files),
            environment=environment,
            uses=tuple(dict.fromkeys(stem.removesuffix(LOCAL) for stem in stems)),
            database_files=tuple(stems),
        )

    def _database_files(self, text: str, drop_ins: list[File], files: dict[str, File]) -> list[str]:
        """The stems of those that are named, unless the service has such a file itself."""
        texts = (text, *(read_text(file.source) for file in drop_ins if file.source))
        named = dict.fromkeys(path for one in texts for path in self._references(one))
        return [
            Path(path).stem
            for path in named
            if path == self._paths.database_file(Path(path).stem) and path not in files
        ]

    def _agent_files(self, source: AgentFile) -> list[File]:
        """The agent's file, followed by any two parts, for a recovery of the directory."""
        own = self._file(source.own, f"/etc/coord/agents/{self._service.name}.toml")
        if not source.shared:
            return [own]
        return [
            replace(own, content=source.text.encode(), source=None),
            replace(own, path=f"{self._paths.etc}/.host.toml"),
            self._file(source.shared, f"{self._paths.etc}/.shared.toml", shared=True),
        ]

    def _program_files(
        self, source: AgentFile, member: MemberConfig, files: dict[str, File]
    ) -> Iterator[File]:
        """The program may have read any file at its start, unless that is named for another use."""
        routers = (read_text(source.own.with_name(file)) for file in self._service.routers)
        named = [name for text in (source.text, *routers) for name in self._references(text)]
        others = {*named, *self._paths.credentials.values()}
        for file in files.values():
            is_argument = any(file.path in word for word in member.program.command)
            is_read = file.path not in others or (
                is_argument and file.path not in self._paths.credentials.values()
            )
            yield replace(file, needs="restart") if is_read else file

    def _router_unit(self, path: Path, files: dict[str, File]) -> Unit:
        name = self._service.name
        self._read(path)
        variables, content = read_environment(path), for_systemd(read_text(path))
        self._check_references(read_text(path), files)
        instance = self._paths.router_instance(path.name)
        line, where = variables.get("OPTIONS", ("", str(path)))
        (listen_host, port), options = _read_router_options(line, where)
        _check_pool_files(options, files)
        if variables.get("ROUTER_GROUP", (instance,))[0] != name:
            raise ConfigError(f"{path} needs the line ROUTER_GROUP={name}")
        settings = File(
            f"/etc/coord/routers/{instance}.env", content, 0o600, "root", "restart", path
        )
        return Unit(
            "router",
            instance,
            (settings, *files.values(), *self._drop_ins("router", instance, [])),
            group=name,
            database="postgres" if options.get("--protocol") == "postgres" else "",
            user=self._paths.user,
            packages=_router_packages("--auth-file" in options or "--pgbouncer-config" in options),
            ports=(port,),
            options=tuple(shlex.split(line)),
            options_at=where,
            listen_host=listen_host,
        )

    def _plain_files(self, host: str) -> dict[str, File]:
        """By their path on the host. A host's own file replaces a shared one."""
        files = {}
        own = self._folder / HOSTS / host
        for root, special in (
            (self._folder, (HOSTS, *DROP_INS.values())),
            (own, (AGENT_FILE, *ROUTER_KEYS.values())),
        ):
            for path in _walk(root, special):
                target = f"{self._paths.etc}/{path.relative_to(root)}"
                files[target] = self._file(path, target, shared=root != own)
        return files

    def _credentials(self, host: str) -> dict[str, File]:
        identity = str(identity_of(self._config, self._service.name, host))
        security = self._config.security
        if security.ca is None:
            raise ConfigError(f"{self._folder} names certificates, but the cluster has no TLS")
        if not any(
            rule.name == identity
            and rule.role == Role.MEMBER
            and covers(rule.groups, self._service.name)
            for rule in security.access
        ):
            raise ConfigError(
                f'{CLUSTER_FILE} needs an [[access]] with name = "{identity}", role = "member" and '
                f'groups = ["{self._service.name}"]'
            )
        cert, key = (self._directory / CERTS / f"{identity}.{end}" for end in ("crt", "key"))
        if not cert.exists():
            raise ConfigError(
                f"there is no {cert}: create it with `coordctl certs issue {identity} --client`"
            )
        keys.check_client(security.ca, cert, key)
        own = keys.read(cert)
        return {
            target: self._file(path, target, own=own)
            for path, target in zip(
                (security.ca, cert, key), self._paths.credentials.values(), strict=True
            )
        }

    def _server_credentials(self, host: str) -> dict[str, File]:
        name = self._paths.server_identity(host)
        cert, key = (self._directory / CERTS / f"{name}.{end}" for end in ("crt", "key"))
        if not cert.exists():
            raise ConfigError(
                f"there is no {cert}: create it with `coordctl service secure {self._service.name}`"
            )
        pairs = zip((cert, key), self._paths.server.values(), strict=True)
        return {target: self._file(path, target, own=keys.read(cert)) for path, target in pairs}

    def _drop_ins(self, kind: str, instance: str, shipped: list[str]) -> Iterator[File]:
        """One of the service's own replaces a shipped one of the same name."""
        folder = self._folder / DROP_INS[kind]
        paths = {name: deploy_files() / "systemd" / "drop-ins" / name for name in shipped}
        paths |= {path.name: path for path in _walk(folder) if path.suffix == ".conf"}
        contents = {name: self._read(path, shared=True) for name, path in paths.items()}
        settings = ChainMap(*(read_drop_in(paths[name]) for name in sorted(paths, reverse=True)))
        if not settings.get("User"):
            raise ConfigError(
                f"{folder} needs a drop-in with User={self._paths.user} and "
                f"Group={self._paths.user}: the default user can read the node's key"
            )
        target = f"/etc/systemd/system/coord-{kind}@{instance}.service.d"
        for name, content in contents.items():
            yield File(f"{target}/{name}", content, 0o644, "root", "restart", paths[name])

    def _references(self, text: str) -> list[str]:
        text = re.sub(r"(?m)(^|\s)#.*", "", text)
        return re.findall(rf"{re.escape(self._paths.etc)}/[\w.@+/-]+", text)

    def _check_references(self, text: str, files: Collection[str]) -> None:
        """Files with secrets are not in git, so a fresh clone lacks them."""
        for named in self._references(text):
            if not any(Path(file).is_relative_to(named) for file in files):
                source = self._folder / Path(named).relative_to(self._paths.etc)
                raise ConfigError(f"{self._service.name} needs {named}, but there is no {source}")

    def _file(self, path: Path, target: str, *, own: bytes = b"", shared: bool = False) -> File:
        content = self._read(path, own=own, shared=shared)
        mode = 0o750 if path.stat().st_mode & 0o100 else 0o640
        if mode & 0o100 and re.match(rb"#![^\n]*\r\n|\xef\xbb\xbf#!", content):
            raise ConfigError(
                f"{path}:1: Linux cannot run this script: save it with Unix line endings, and "
                f"without a byte order mark"
            )
        return File(target, content, mode, self._paths.user, source=path)

    def _read(self, path: Path, *, own: bytes = b"", shared: bool = False) -> bytes:
        if path.is_file() and path.stat().st_size > FILE_BYTES_MAX:
            raise ConfigError(
                f"{path} is larger than {FILE_BYTES_MAX >> 20} MiB: install it in another way, "
                f"such as with a package"
            )
        if shared and path in self._shared:
            return self._shared[path]
        content = keys.read(path, FILE_BYTES_MAX)
        self._guard.check(path, content, own=own, shared=shared)
        if shared:
            self._shared[path] = content
        return content


def _walk(folder: Path, skipped: tuple[str, ...] = ()) -> Iterator[Path]:
    """Leaves out hidden files and editors' backups, and follows no link to a folder."""
    try:
        names = sorted(os.listdir(folder)) if folder.exists() else []
    except OSError as error:
        raise ConfigError(f"cannot read {folder}: {error.strerror}") from None
    for name in names:
        path = folder / name
        if name in skipped or name.startswith((".", "#")) or name.endswith("~"):
            continue
        if not _FILE_NAME.fullmatch(name):
            raise ConfigError(f"rename {str(path)!r}: use only letters, digits and . _ @ + -")
        if path.is_dir() and not path.is_symlink():
            yield from _walk(path)
        else:
            yield path


def _runs_python(command: tuple[str, ...], files: dict[str, File]) -> bool:
    """Whether the command, or the first line of its script, names the host's python3."""
    script = files[command[0]].content[:100] if command[0] in files else b""
    line = " ".join([*command, script.partition(b"\n")[0].decode(errors="replace")])
    return bool(re.search(r"(^|[\s!])(/usr/bin/|/opt/coord/bin/)?python3?(\s|$)", line))


def _with_programs(agent_file: File, version: str) -> File:
    """Otherwise a member without data would take the newest PostgreSQL of its host."""
    document: Any = tomlkit.parse(agent_file.content.decode("utf-8-sig"))
    if str(document["postgres"].get("programs", POSTGRES_ROOT)).startswith(POSTGRES_ROOT):
        document["postgres"]["programs"] = f"{POSTGRES_ROOT}{version}/bin"
    return replace(agent_file, content=tomlkit.dumps(document).encode())


def _check_pool_files(options: dict[str, str], files: dict[str, File]) -> None:
    users, settings = (
        files.get(options.get(one, "")) for one in ("--auth-file", "--pgbouncer-config")
    )
    if users and (problem := parse_users(users.content)[1]):
        raise ConfigError(f"{users.source}: {problem}")
    if settings and settings.source:
        values = read_sections(settings.source).get("pgbouncer", {})
        for number, line in enumerate(read_text(settings.source).splitlines(), 1):
            key = line.partition("=")[0].strip()
            if key in values and (not key.islower() or values[key].startswith('"')):
                raise ConfigError(
                    f"{settings.source}:{number}: PgBouncer needs a name in lower case, and a "
                    f"value without quotes"
                )


def _read_router_options(line: str, where: str) -> tuple[tuple[str, int], dict[str, str]]:
    """The address to listen on, and the word that follows each option."""
    try:
        words = " ".join(shlex.split(line)).replace("=", " ").split()
        options = dict(pairwise(words))
        if "--listen" not in options:
            raise ValueError("--listen HOST:PORT is missing")
        address = parse_listen_address(options["--listen"])
        if options.get("--protocol", "http") not in PROTOCOLS:
            raise ValueError(f"--protocol must be one of {', '.join(PROTOCOLS)}")
    except ValueError as error:
        raise ConfigError(f"{where}: OPTIONS: {error}") from None
    return address, options


def _router_packages(pooled: bool) -> tuple[str, ...]:
    return ("haproxy", "iproute2", *(["pgbouncer"] if pooled else []))

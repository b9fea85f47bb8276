"""The contents of the files of a new service."""

import hashlib
import hmac
import shlex
from base64 import b64encode
from dataclasses import dataclass
from typing import Final

from coord.deployment.databases.defaults import OPTIONS
from coord.deployment.directory.agent_file import EXTENDS
from coord.deployment.directory.edits import toml
from coord.deployment.layout import (
    APP_PASSWORD,
    READ_ROUTER_FILE,
    ROUTER_FILE,
    ROUTER_KEYS,
    UNPINNED,
    ServicePaths,
)
from coord.net.addresses import join_address
from coord.system import SystemRandomSource

DATABASE_PORTS: Final = {"postgres": 5432, "mariadb": 3306, "mysql": 3306}
_PACKAGES: Final = {"postgres": "postgresql", "mariadb": "mariadb-server"}
_SCRAM_ITERATIONS: Final = 4096
_PRIVILEGED_PORTS: Final = range(1, 1024)


@dataclass(frozen=True, slots=True, kw_only=True)
class NewService:
    name: str
    command: tuple[str, ...] = ()
    sdk: bool = False
    """Whether the program joins the group itself."""
    database: str = ""
    port: int = 0
    """0: the database's usual one, or none."""
    http_check: str = ""
    """A URL's path."""
    virtual_ip: str = ""
    router: int = 0
    """The routers' port. 0: no routers."""
    read_router: int = 0
    """The port of the routers that lead to the standbys. 0: none."""
    protocol: str = ""
    """What a program's callers speak. Empty: HTTP if its check does, and otherwise TCP."""
    pool_transactions: bool = False

    @property
    def routers(self) -> dict[str, int]:
        """The ports, by the names of the routers' files."""
        ports = {ROUTER_FILE: self.router, READ_ROUTER_FILE: self.read_router}
        return {file: port for file, port in ports.items() if port}

    @property
    def paths(self) -> ServicePaths:
        return ServicePaths(self.name)

    @property
    def member_port(self) -> int:
        return self.port or DATABASE_PORTS.get(self.database, 0)


def cluster_sections(service: NewService, hosts: list[str]) -> str:
    lines = ["", "[[group]]", f"name = {toml(service.name)}"]
    if service.database:
        lines.append("by_progress = true  # Prefer the standby that has the most data.")
    if service.database in ("mariadb", "mysql"):
        lines.append('release_timeout = "1m"  # The time that the server has to stop.')
    elif not (service.member_port or service.sdk):
        lines.append('release_timeout = "30s"  # Keep it above stop_timeout in the agent files.')
    groups = [service.name, *[service.paths.locks] * service.sdk]
    for host in hosts:
        lines += ["", "[[access]]", f"name = {toml(service.paths.identity(host))}"]
        lines += ['role = "member"', f"groups = {toml(groups)}"]
    return _text(lines)


def deploy_section(service: NewService, hosts: list[str], *, requirements: bool) -> str:
    lines = ["", "[[service]]", f"name = {toml(service.name)}", f"hosts = {toml(hosts)}"]
    lines += [f"{key} = true" for key, file in ROUTER_KEYS.items() if file in service.routers]
    if requirements:
        lines.append("requirements = true  # Install its requirements.txt, if it has one.")
    if package := _PACKAGES.get(service.database):
        lines.append(f"packages = {toml([package])}")
    if service.database:
        lines.append(f'version = "{UNPINNED}"  # The major version. The first deployment sets it.')
    return _text(lines)


def agent_file(
    service: NewService, host: str, addresses: dict[str, str], endpoints: list[str], cluster: str
) -> str:
    paths = service.paths
    address = join_address(addresses[host], service.member_port) if service.member_port else ""
    lines = [
        f"# On {host}, this is /etc/coord/agents/{service.name}.toml. The other files of",
        f"# {paths.source}/ are in {paths.etc}/ there.",
        *([f"{EXTENDS}  # The settings of all hosts.", ""] if service.database else []),
        "[member]",
        f"group = {toml(service.name)}",
        f"id = {toml(host)}",
        *([f"address = {toml(address)}"] if address else []),
        f"cluster = {toml(cluster)}  # It also stands for a cluster that is restored from this one."
        if service.sdk
        else "drillable = true  # Operators may crash or freeze it with `coordctl drill run`.",
        f"endpoints = {toml(endpoints)}",
        *(f"{key} = {toml(path)}" for key, path in paths.credentials.items()),
        "",
        "[agent]",
        f'state = "/var/lib/coord-agent/{service.name}"',
        "",
        *(_database_table(service) if service.database else _program(service, address)),
    ]
    if service.virtual_ip:
        lines += ["", "[virtual_ip]", f"address = {toml(service.virtual_ip)}"]
    return _text(lines)


def _program(service: NewService, address: str) -> list[str]:
    lines = ["[process]", f"command = {toml(shlex.join(service.command))}"]
    lines.append(
        'run = "sdk"  # The program joins the group, and gets [member] as COORD_* variables.'
        if service.sdk
        else 'run = "primary"  # Nothing runs on a standby.'
    )
    lines.append('stop_mode = "main"  # The program stops its own workers.')
    if service.sdk:
        return [*lines, 'stop_timeout = "1m"  # From SIGTERM until it must have left the group.']
    if service.command[0].rpartition("/")[2] == "nginx":
        lines.append('stop_signal = "QUIT"  # With TERM, nginx cuts off its requests.')
    # Callers wait while a server stops. A program without a port may take longer for its tasks.
    timeout = "8s" if address else "25s"
    lines.append(f'stop_timeout = "{timeout}"  # Keep it below release_timeout of the group.')
    if service.http_check:
        url = f"http://{address}{service.http_check}"
        lines += ["", "[[check]]", 'kind = "http"', f"url = {toml(url)}"]
    elif address:
        lines += ["", "[[check]]", 'kind = "tcp"', f"address = {toml(address)}"]
    return lines


def _database_table(service: NewService) -> list[str]:
    return [
        f"[{service.database}]",
        f'data = "{service.paths.home}/data"',
        "options = []  # Further ones, for this host only.",
    ]


def shared_agent_file(service: NewService, addresses: dict[str, str]) -> str:
    paths = service.paths
    lines = [
        "# The settings of all hosts. A key in hosts/HOST/agent.toml overrides the one here.",
        "[backup]",
        f"directory = {toml(service.paths.backups)}",
        'at = "03:00"  # The primary dumps its databases every night, in its own time zone.',
        "keep = 7",
        "# Backups are lost with their hosts, unless a command copies them elsewhere:",
        '# copy_command = "rsync -a {source} backup.example.com:"',
        "",
        f"[{service.database}]",
        f'account = "{paths.user}"',
        f'password_file = "{paths.etc}/password"',
        f'first_sql = "{paths.etc}/first.sql"',
        'synchronous = "strict"  # Commits wait for a standby, also while none is up.'
        if len(addresses) > 2
        else 'synchronous = "on"  # Commits wait for a standby while one is up.',
    ]
    options = [*OPTIONS[service.database]]
    if service.database == "postgres":
        options.append("max_locks_per_transaction=256")  # A backup locks each table and sequence.
        # Only the user postgres can write to Debian's directory for sockets.
        options.append(f"unix_socket_directories={paths.home}")
    lines.append(f"options = {toml(options)}")
    if service.database == "mariadb" and service.routers:
        lines.append(f"routers = {toml([*addresses.values()])}  # They pass on callers' addresses.")
    return _text(lines)


def agent_drop_in(service: NewService) -> str:
    paths = service.paths
    lines = [
        *_own_user(paths),
        f"StateDirectory={paths.user}",
        f"WorkingDirectory={paths.home}",
    ]
    if not (service.sdk or service.database):
        lines.append("Environment=COORD_REFUSE_OWN_GROUP=1")
    return _text(lines + _capabilities(service.member_port))


def router_drop_in(service: NewService) -> str:
    return _text(_own_user(service.paths) + _capabilities(min(service.routers.values())))


def _own_user(paths: ServicePaths) -> list[str]:
    return ["[Service]", f"User={paths.user}", f"Group={paths.user}"]


def _capabilities(port: int) -> list[str]:
    keys = ("CapabilityBoundingSet", "AmbientCapabilities") if port in _PRIVILEGED_PORTS else ()
    return [f"{key}=CAP_NET_BIND_SERVICE" for key in keys]


def router_file(service: NewService, file: str, host: str, endpoints: list[str]) -> str:
    if service.database:
        protocol = "postgres" if service.database == "postgres" else "mysql"
    else:
        protocol = service.protocol or ("http" if service.http_check else "tcp")
    reads = file == READ_ROUTER_FILE
    router_id = f"read@{host}" if reads else host  # No host has an @ in its name.
    options = f"--listen *:{service.routers[file]} --id {router_id} --protocol {protocol}"
    if reads:
        options += " --to standbys"
    elif service.pool_transactions:
        options += f" --auth-file {service.paths.etc}/users.txt"
    return _text(
        [
            f"# On {host}, this is /etc/coord/routers/{service.paths.router_instance(file)}.env.",
            *([f"ROUTER_GROUP={service.name}"] if reads else []),
            f"OPTIONS={options}",
            f"COORD_ENDPOINTS={','.join(endpoints)}",
            *(f"COORD_{key.upper()}={path}" for key, path in service.paths.credentials.items()),
        ]
    )


def secret_files(service: NewService) -> dict[str, str]:
    """By file name. Each call generates new passwords."""
    if not service.database:
        return {}
    own, password = (SystemRandomSource().token(16).hex() for _ in range(2))
    name = service.paths.application
    files = {"password": [own], APP_PASSWORD: [password]}
    sql = ["-- Runs once, when the first primary creates the database."]
    if service.database == "postgres":
        # PgBouncer can log in for a caller only if its secret is the server's, with the same salt.
        secret = scram_secret(password)
        sql.append(f"CREATE ROLE \"{name}\" LOGIN PASSWORD '{secret}';")
        sql.append(f'CREATE DATABASE "{name}" OWNER "{name}";')
        if service.pool_transactions:
            files["users.txt"] = [f'"{name}" "{secret}"']
    else:
        pattern = name.replace("_", "\\_")
        sql.append(f"CREATE DATABASE `{name}`;")
        sql.append(f"CREATE USER `{name}` IDENTIFIED BY '{password}';")
        sql.append(f"GRANT ALL ON `{pattern}`.* TO `{name}`;")
    return {file: _text(lines) for file, lines in (files | {"first.sql": sql}).items()}


def scram_secret(password: str) -> str:
    """As PostgreSQL stores it (RFC 5803), for an ASCII password."""
    salt = SystemRandomSource().token(16)
    salted = hashlib.pbkdf2_hmac("sha256", password.encode(), salt, _SCRAM_ITERATIONS)
    stored = hashlib.sha256(hmac.digest(salted, b"Client Key", "sha256")).digest()
    server = hmac.digest(salted, b"Server Key", "sha256")
    parts = (b64encode(part).decode() for part in (salt, stored, server))
    return "SCRAM-SHA-256${}:{}${}:{}".format(_SCRAM_ITERATIONS, *parts)


def _text(lines: list[str]) -> str:
    return "".join(f"{line}\n" for line in lines)

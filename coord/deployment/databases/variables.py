"""Gives a program the address and the password of one of the cluster's databases.

A service that names /etc/coord-NAME/databases/DATABASE.env or DATABASE.local.env gets that file, in
the syntax of systemd's EnvironmentFile=. Each deployment derives it anew, so it follows the
database's password, hosts and ports.
"""

import re
from dataclasses import replace
from urllib.parse import quote

from coord.config.load import read_text
from coord.deployment.databases.connection_strings import find_target
from coord.deployment.databases.driver_settings import plain_postgres_url, postgres_url
from coord.deployment.databases.tls import lacks_loopback
from coord.deployment.layout import APP_PASSWORD, DEPLOY_FILE, LOCAL, ServicePaths
from coord.deployment.model import Deployment, File, Host, Unit, database_settings
from coord.errors import ConfigError
from coord.net.addresses import join_address, split_address
from coord.net.sockets import ALL_INTERFACES


def add_database_files(deployment: Deployment) -> Deployment:
    """Raises ConfigError."""

    def complete(host: Host, unit: Unit) -> Unit:
        for stem in unit.database_files:
            unit = _add_database(deployment, host, unit, stem)
        return unit

    hosts = (
        replace(host, units=tuple(complete(host, unit) for unit in host.units))
        for host in deployment.hosts
    )
    return replace(deployment, hosts=tuple(hosts))


def _add_database(deployment: Deployment, host: Host, unit: Unit, stem: str) -> Unit:
    paths, name = ServicePaths(unit.group), stem.removesuffix(LOCAL)
    path, is_local = paths.database_file(stem), stem != name
    if (target := find_target(deployment, name)) is None:
        raise ConfigError(
            f"{paths.name} needs {path}, but deploy.toml has no database '{name}': correct or "
            f"remove that path in {paths.source}/"
        )
    password = read_text(deployment.directory / ServicePaths(name).source / APP_PASSWORD).strip()
    target = replace(target, ca=target.ca and paths.credentials["ca"])
    agents = deployment.units(name, "agent")
    kind = next(iter(agents.values())).database
    router = deployment.units(name, "router").get(host)
    if is_local and router:
        target = replace(target, addresses=[_local_address(agents[host], router)], virtual=None)
    elif is_local:
        remedy = (
            f"run {paths.name} only on hosts of {name}"
            if target.routed
            else f"give {name} routers, with `router = true` in {DEPLOY_FILE}"
        )
        raise ConfigError(
            f"{paths.name} needs {path}, but {host.name} has no router of {name}: {remedy}, or "
            f"name {paths.database_file(name)} instead"
        )
    elif router:  # Its own router is not lost with another host.
        own = split_address(agents[host].address)[0]
        ordered = sorted(target.addresses, key=lambda address: address[0] != own)
        target = replace(target, addresses=ordered, virtual=None)
    if kind == "postgres" and is_local and router:
        url = plain_postgres_url(target, has_own_tls=_has_own_tls(agents[host], router))
    elif kind == "postgres":
        url = postgres_url(target)
    elif target.has_standbys:
        raise ConfigError(
            f"{paths.name} needs {path}, but no address of {name} follows its primary: give {name} "
            f"a router or a virtual IP"
        )
    else:
        url = f"mysql://{target.user}@{join_address(*target.single)}/{target.user}"
        if is_local and target.ca:
            # Django's URL parsers pass ssl_ca on to mysqlclient, which refuses it.
            options = f"[client]\nssl-ca={target.ca}\nssl-verify-server-cert=1\n".encode()
            file = File(f"{path.removesuffix('.env')}.cnf", options, 0o640, paths.user, "restart")
            unit = replace(unit, files=(*unit.files, file))
            url += f"?read_default_file={file.path}"
        elif target.ca:
            url += f"?ssl_ca={target.ca}"
    url = url.replace("@", f":{quote(password, safe='')}@", 1)
    addresses = target.addresses if kind == "postgres" else [target.single]
    values = {
        "URL": url,
        "HOST": ",".join(address for address, _ in addresses),
        "PORT": ",".join(str(port) for _, port in addresses),
        "USER": target.user,
        "PASSWORD": password,
        "CA": target.ca,
    }
    prefix = name.upper().replace("-", "_")
    variables = {"DATABASE_URL": url} | {f"{prefix}_{key}": one for key, one in values.items()}
    text = "".join(f"{variable}={_quoted(value)}\n" for variable, value in variables.items())
    file = File(path, text.encode(), 0o640, paths.user, "restart")
    depends_on_one = len(addresses) == 1 and not target.virtual and host not in agents
    notes = [_describe_dependence(unit.group, name, [*agents])] if depends_on_one else []
    return replace(unit, files=(*unit.files, file), notes=(*unit.notes, *notes))


def _local_address(agent: Unit, router: Unit) -> tuple[str, int]:
    """Where a program reaches the router on its host, by a name in the servers' certificates."""
    if router.listen_host != ALL_INTERFACES:
        return router.listen_host, router.ports[0]
    cert = ServicePaths(agent.group).server["cert"]
    is_unnamed = any(file.path == cert and lacks_loopback(file.content) for file in agent.files)
    return split_address(agent.address)[0] if is_unnamed else "127.0.0.1", router.ports[0]


def _has_own_tls(agent: Unit, router: Unit) -> bool:
    """Whether the operator has set up TLS for PostgreSQL's callers. A pool ends their TLS."""
    if "pgbouncer" in router.packages:
        return any(re.search(rb"(?m)^client_tls_cert_file", one.content) for one in router.files)
    return bool(re.search(r"\b(ssl_cert_file|ssl ?= ?on|hostssl)\b", str(database_settings(agent))))


def _describe_dependence(service: str, database: str, hosts: list[Host]) -> str:
    """For a program on none of the database's `hosts` that gets only the first one's address."""
    first = hosts[0].name
    if len(hosts) == 1:
        return (
            f"{service} cannot reach {database} while {first} is down, which is that database's "
            f"only host; give {database} more with add-host, and a router or a virtual IP"
        )
    return (
        f"on a host without {database}, {service} gets only the address of the router on {first}, "
        f"and cannot reach {database} while {first} is down; give {database} a virtual IP, or run "
        f"{service} only on hosts of {database}, where it uses its own host's router"
    )


def _quoted(value: str) -> str:
    is_plain = not re.search(r"""[\s\\"'`$#;]""", value)
    return value if is_plain else '"{}"'.format(re.sub(r'([\\"`$])', r"\\\1", value))

"""Gives a program the address and the password of one of the cluster's databases.

A service that names /etc/coord-NAME/databases/DATABASE.env gets that file, in the syntax of
systemd's EnvironmentFile=. Each deployment derives it anew, so it follows the database's password,
hosts and ports.
"""

import re
from dataclasses import replace
from urllib.parse import quote

from coord.config.load import read_text
from coord.deployment.connection_strings import find_target
from coord.deployment.driver_settings import driver_settings
from coord.deployment.layout import ServicePaths
from coord.deployment.model import Deployment, File, Host, Unit
from coord.deployment.service_texts import APP_PASSWORD
from coord.errors import ConfigError
from coord.net.addresses import join_address, split_address


def add_database_files(deployment: Deployment) -> Deployment:
    """Raises ConfigError."""

    def complete(host: Host, unit: Unit) -> Unit:
        files = (_file(deployment, host, ServicePaths(unit.group), name) for name in unit.uses)
        return replace(unit, files=(*unit.files, *files))

    hosts = (
        replace(host, units=tuple(complete(host, unit) for unit in host.units))
        for host in deployment.hosts
    )
    return replace(deployment, hosts=tuple(hosts))


def _file(deployment: Deployment, host: Host, paths: ServicePaths, name: str) -> File:
    path = paths.database_file(name)
    if (target := find_target(deployment, name)) is None:
        raise ConfigError(
            f"{paths.name} needs {path}, but deploy.toml has no database '{name}': correct or "
            f"remove that path in {paths.source}/"
        )
    password = read_text(deployment.directory / ServicePaths(name).source / APP_PASSWORD).strip()
    target = replace(target, ca=target.ca and paths.credentials["ca"])
    agents = deployment.units(name, "agent")
    kind = next(iter(agents.values())).database
    if target.routed and host in agents:  # Its own router is not lost with another host.
        own = split_address(agents[host].address)[0]
        ordered = sorted(target.addresses, key=lambda address: address[0] != own)
        target = replace(target, addresses=ordered, virtual=None)
    if kind == "postgres":
        url = driver_settings(kind, target)["psycopg"].text
    elif target.has_standbys:
        raise ConfigError(
            f"{paths.name} needs {path}, but no address of {name} follows its primary: give {name} "
            f"a router or a virtual IP"
        )
    else:
        url = f"mysql://{target.user}@{join_address(*target.single)}/{target.user}"
        url += f"?ssl_ca={target.ca}" * bool(target.ca)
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
    return File(path, text.encode(), 0o640, paths.user, "restart")


def _quoted(value: str) -> str:
    is_plain = not re.search(r"""[\s\\"'`$#;]""", value)
    return value if is_plain else '"{}"'.format(re.sub(r'([\\"`$])', r"\\\1", value))

"""How an application reaches a database of the directory, whichever one host is lost."""

from coord.deployment.databases.driver_settings import DriverSettings, DriverTarget, driver_settings
from coord.deployment.layout import APP_PASSWORD, CERTS, READ_ROUTER_FILE, ServicePaths
from coord.deployment.model import Deployment
from coord.net.addresses import split_address


def connection_strings(deployment: Deployment) -> dict[str, str]:
    """By service, for those that `service add` gave an application's user: the URL for libpq, or
    else for JDBC."""
    names = (path.parent.name for path in deployment.directory.glob(f"services/*/{APP_PASSWORD}"))
    return {
        name: drivers.get("psql", drivers["jdbc"]).text
        for name in sorted(names)
        if (drivers := connection_settings(deployment, name))
    }


def connection_settings(
    deployment: Deployment, name: str, *, read: bool = False
) -> dict[str, DriverSettings]:
    """By driver, without the password. Empty if the service has no such port."""
    if (target := find_target(deployment, name, read=read)) is None:
        return {}
    return driver_settings(next(iter(deployment.units(name, "agent").values())).database, target)


def find_target(deployment: Deployment, name: str, *, read: bool = False) -> DriverTarget | None:
    """None if the service is no database, or has no such port."""
    paths, agents = ServicePaths(name), deployment.units(name, "agent")
    routers = deployment.units(paths.router_instance(READ_ROUTER_FILE) if read else name, "router")
    agent = next(iter(agents.values()), None)
    if agent is None or not agent.database or (read and not routers):
        return None
    servers = {host: split_address(unit.address) for host, unit in agents.items()}
    addresses = [(servers[host][0], unit.ports[0]) for host, unit in routers.items()]
    addresses = addresses or [*servers.values()]
    virtual = (agent.virtual_ip, addresses[0][1]) if agent.virtual_ip else None
    has_tls = any(file.path == paths.server["cert"] for file in agent.files)
    return DriverTarget(
        user=paths.application,
        addresses=[virtual] if virtual and not routers else addresses,
        virtual=virtual,
        routed=bool(routers),
        pooled=any("pgbouncer" in unit.packages for unit in routers.values()),
        ca=str(deployment.directory / CERTS / "ca.crt") * has_tls,
    )

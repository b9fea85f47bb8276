"""How an application reaches a database of the directory, whichever one host is lost."""

from urllib.parse import quote

from coord.deployment.layout import CERTS, ServicePaths
from coord.deployment.model import Deployment
from coord.deployment.service_texts import APP_PASSWORD, NewService
from coord.net.addresses import join_address, split_address

CONNECT_TIMEOUT_S = 5
"""Without one, a client waits for minutes for a host that is down, before it tries the next."""


def connection_strings(deployment: Deployment) -> dict[str, str]:
    """By service, for those that `service add` gave an application's user. Without passwords."""
    names = (path.parent.name for path in deployment.directory.glob(f"services/*/{APP_PASSWORD}"))
    return {name: text for name in sorted(names) if (text := _for_service(deployment, name))}


def _for_service(deployment: Deployment, name: str) -> str:
    agents, routers = deployment.units(name, "agent"), deployment.units(name, "router")
    agent = next(iter(agents.values()), None)
    if agent is None or not agent.database:
        return ""
    targets = [unit.address for unit in agents.values()]
    if routers:
        hosts = {host: split_address(unit.address)[0] for host, unit in agents.items()}
        targets = [join_address(hosts[host], unit.ports[0]) for host, unit in routers.items()]
    elif agent.virtual_ip:
        targets = [join_address(agent.virtual_ip, split_address(agent.address)[1])]
    elif agent.database != "postgres":
        return ""  # Their drivers cannot find the primary in a list.
    listed, user = ",".join(targets), NewService(name=name).application
    ca = quote(str(deployment.directory / CERTS / "ca.crt"))
    java = f"{listed}/{user}?user={user}&connectTimeout={CONNECT_TIMEOUT_S * 1000}"
    plain, tls = {
        "postgres": (
            f"postgresql://{user}@{listed}/{user}?connect_timeout={CONNECT_TIMEOUT_S}"
            + "&target_session_attrs=read-write" * (not routers),
            f"&sslmode=verify-full&sslrootcert={ca}",
        ),
        "mariadb": (
            f"jdbc:mariadb:sequential://{java}",
            f"&sslMode=verify-full&serverSslCert={ca}",
        ),
        "mysql": (f"jdbc:mysql://{java}&failOverReadOnly=false", "&sslMode=VERIFY_IDENTITY"),
    }[agent.database]
    return plain + tls * any(file.path == ServicePaths(name).server["cert"] for file in agent.files)

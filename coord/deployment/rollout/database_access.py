"""Finds a deployed database's agents and its primary."""

from contextlib import closing

from coord.deployment.model import Host, Unit
from coord.deployment.remote.database import RemoteDatabase
from coord.deployment.rollout.site import Site
from coord.errors import NotFound, Unavailable


def database_agents(site: Site, service: str) -> dict[Host, Unit]:
    agents = site.load().units(service, "agent")
    if not any(unit.database for unit in agents.values()):
        raise NotFound(f"deploy.toml has no service '{service}' that is a database")
    return agents


def open_database(site: Site, service: str, name: str = "", *, lock: bool = True) -> RemoteDatabase:
    """On the service's primary."""
    agents = database_agents(site, service)
    with closing(site.gate()) as gate:
        gate.begin(())
        for host, unit in agents.items():
            if gate.member((service, unit.member)).slots:
                return RemoteDatabase(site.connect(host, lock=lock), unit, name)
    raise Unavailable(f"{service} has no primary" if gate.status else gate.why_unknown)

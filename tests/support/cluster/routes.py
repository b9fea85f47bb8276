"""The ways in which a client reaches a cluster with TLS."""

from collections.abc import AsyncIterator
from contextlib import AsyncExitStack, asynccontextmanager
from dataclasses import dataclass
from pathlib import Path

import coord
from coord.client.transport.channel import Tls
from tests.support.cluster.nginx import find_nginx, nginx
from tools.harness.secure_cluster import SecureCluster

ROUTES = ("token", "certificate", "nginx")


@dataclass
class Route:
    cluster: SecureCluster
    endpoints: list[str]
    variables: dict[str, str]
    """COORD_CA, and COORD_TOKEN or COORD_CERT and COORD_KEY, for the member role."""

    def admin(self) -> coord.Client:
        """A client that talks to the nodes directly."""
        certs = self.cluster.certs
        tls = Tls(ca=self.cluster.ca, cert=certs / "admin.crt", key=certs / "admin.key")
        return coord.Client(self.cluster.endpoints, tls=tls, token=self.cluster.tokens["admin"])


@asynccontextmanager
async def open_route(folder: Path, kind: str) -> AsyncIterator[Route]:
    if kind == "nginx":
        find_nginx()
    settings = '[[group]]\nname = "payments"\nlease = "3s"\n'
    cluster = SecureCluster(folder, settings, require_client_cert=kind != "token")
    async with cluster, AsyncExitStack() as stack:
        route = Route(cluster, cluster.endpoints, cluster.variables("member"))
        if kind == "nginx":
            route.endpoints = [await stack.enter_async_context(nginx(cluster))]
        elif kind == "certificate":
            del route.variables["COORD_TOKEN"]
            route.variables["COORD_CERT"] = str(cluster.certs / "member.crt")
            route.variables["COORD_KEY"] = str(cluster.certs / "member.key")
        yield route

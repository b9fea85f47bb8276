"""Routers that hear from no node, and real servers whose role moves meanwhile."""

import sys
from contextlib import suppress
from pathlib import Path

import pytest

from coord.daemon.local import LOOPBACK
from tests.support.link import Link
from tools.harness.databases import SQL_ERRORS, wait_for
from tools.harness.servers import GROUP

pytestmark = [pytest.mark.slow, pytest.mark.needs("haproxy", "pgbouncer")]


class Router:
    """`coordctl router`, without credentials of the database unless it pools."""

    def __init__(self, cluster, name, link, *options):
        self._cluster, self._name, self.port = cluster, name, cluster.free_port()
        protocol = "postgres" if cluster.database == "postgres" else "mysql"
        self._command = (
            *(Path(sys.executable).with_name("coordctl"), "-e", link.address, "router", GROUP),
            *("--no-discover", "--listen", f"{LOOPBACK}:{self.port}", "--protocol", protocol),
            *("--state", name, "--hold-timeout", "1s", *options),
        )
        self.process = cluster.spawn(name, *self._command)

    def connect(self):
        return self._cluster.a.connect(port=self.port)

    def count(self):
        """The rows in shop.t, or None if a caller gets no answer."""
        with suppress(*SQL_ERRORS), self.connect() as connection, connection.cursor() as cursor:
            cursor.execute("SELECT count(*) FROM shop.t")
            return cursor.fetchone()[0]

    def log(self):
        return (self._cluster.dir / f"{self._name}.log").read_text()


@pytest.mark.databases("postgres", "mariadb", matrix=["mysql"])
def test_the_router_of_a_cut_off_host_serves_no_old_data(make_cluster):
    cluster = make_cluster(lease="4s")
    a, b = cluster.a, cluster.b
    with Link(cluster.api) as agent_link, Link(cluster.api) as router_link:
        a.tables["member"] = {"endpoints": [agent_link.address], "discover": False}
        cluster.bootstrap(a, b)
        a.insert()
        routers = [Router(cluster, "sessions", router_link)]
        if cluster.database == "postgres":
            (cluster.dir / "users").write_text(f'"coord" "{cluster.password}"\n')
            routers.append(Router(cluster, "pooled", router_link, "--auth-file", "users"))
        reader = Router(cluster, "reader", router_link, "--to", "standbys")
        for router in (*routers, reader):
            wait_for(lambda router=router: router.count() == 1)
        wait_for(lambda: f"sending to {b.name}" in reader.log())

        # Only the routers are cut off.
        with routers[0].connect() as session, session.cursor() as cursor:
            router_link.cut()
            wait_for(lambda: all("not registered" in one.log() for one in routers))
            assert {router.count() for router in routers} == {1}
            cursor.execute("SELECT 1")

        agent_link.cut()
        wait_for(b.writable)
        b.insert()
        assert wait_for(a.count) == 1
        assert {router.count() for router in routers} == {None}
        assert reader.count() == 2

        router_link.mend()
        for router in routers:
            assert wait_for(router.count) == 2

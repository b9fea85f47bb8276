"""Real nodes, agents and routers run the files from `coordctl init` and `service add`."""

import subprocess
import sys
from functools import partial
from pathlib import Path
from urllib.request import ProxyHandler, build_opener

import psycopg
import pymysql
import pytest

from coord.deployment.databases.connection_strings import connection_strings
from coord.deployment.loading.directory import load
from tests.support.directories import (
    LocalHosts,
    coordctl,
    edit,
    released_directory,
    tolerate_delays,
)
from tools import polling
from tools.harness.databases import SQL_ERRORS, wait_for

pytestmark = [pytest.mark.slow, pytest.mark.any_version]

SERVER = """
import http.server, os, sys, tomllib
member = tomllib.load(open(sys.argv[1], "rb"))["member"]
class Handler(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        self.send_response(200)
        self.end_headers()
        self.wfile.write(os.environ["COORD_MEMBER"].encode())
host, port = member["address"].split(":")
http.server.HTTPServer((host, int(port)), Handler).serve_forever()
"""


def generate(cluster):
    cluster.stop_coordinator()
    coordctl(cluster.dir, f"init shop {LocalHosts.ADDRESSES}")
    tolerate_delays(cluster.dir / "shop")
    return cluster.dir / "shop"


def generate_database(cluster, options=""):
    directory = generate(cluster)
    coordctl(directory, f"service add my-orders --database {cluster.database} {options}")
    if cluster.database == "mysql":
        for file in directory.glob("services/*/hosts/*/agent.toml"):
            edit(file, "[mysql]", f'[mysql]\nprograms = "{cluster.bin}"')
    return directory


def pass_a_drill(directory, group, options=""):
    polling.wait_for(
        lambda: coordctl(directory, f"drill run {group} {options} --dry-run"),
        ignoring=(AssertionError,),
        interval_s=0.2,
    )
    assert "drill passed" in coordctl(directory, f"drill run {group} {options}")


@pytest.mark.databases("postgres")  # For the harness only.
@pytest.mark.needs("haproxy")
def test_a_program_passes_a_drill_behind_its_router(cluster):
    program = f"{sys.executable} /etc/coord-web/server.py /etc/coord/agents/web.toml"
    options = "--host n1 --host n2 --port 8000 --http-check / --router 8080"
    directory = generate(cluster)
    (directory / "services/web").mkdir(parents=True)
    (directory / "services/web/server.py").write_text(SERVER)
    coordctl(directory, f"service add web {options} -- {program}")
    hosts = LocalHosts(cluster, directory)
    hosts.start("node")
    hosts.start("agent")
    hosts.start("router", hosts.hosts[:1])

    def answer():
        url = f"http://127.0.0.1:{hosts.ports['8080']}/"
        with build_opener(ProxyHandler({})).open(url, timeout=60) as response:
            return response.read()

    first = wait_for(answer)
    pass_a_drill(directory, "web")
    assert {first, answer()} == {b"n1", b"n2"}


@pytest.mark.databases("postgres", matrix=["mariadb", "mysql"])
def test_the_agent_accepts_a_generated_database(cluster):
    hosts = LocalHosts(cluster, generate_database(cluster))
    host = hosts.hosts[0]
    done = cluster.run(*hosts.command(host, host.units[1]), "check")
    assert done.returncode == 0, done.stdout + done.stderr
    assert "warning" not in (done.stdout + done.stderr).lower()


@pytest.mark.matrix
@pytest.mark.needs("haproxy")
def test_the_application_keeps_its_data_in_drills_behind_the_router(cluster):
    directory = generate_database(cluster, "--router 6432 --read-router 6433")
    hosts = LocalHosts(cluster, directory)
    hosts.start("node")
    hosts.start("agent")
    hosts.start("router", hosts.hosts[:1])
    login = {
        "host": "127.0.0.1",
        "port": hosts.ports["6432"],
        "user": "my_orders",
        "password": (directory / "services/my-orders/app-password").read_text().strip(),
        "autocommit": True,
    }

    ca = str(directory / "certs/ca.crt")

    def sql(statement, **other):
        if cluster.database == "postgres":
            connection = psycopg.connect(**login | other, sslmode="verify-full", sslrootcert=ca)
        else:
            connection = pymysql.connect(**login | other, database="my_orders", ssl={"ca": ca})
        with connection, connection.cursor() as cursor:
            cursor.execute(statement)
            return list(cursor.fetchall()) if cursor.description else True

    wait_for(lambda: sql("CREATE TABLE IF NOT EXISTS t (n bigint PRIMARY KEY)"))
    password = (directory / "services/my-orders/password").read_text().strip()
    with pytest.raises(SQL_ERRORS, match=r"client certificate|Access denied"):
        sql("SELECT 1", user="coord", password=password)
    for number, kind in enumerate(("switchover", "crash"), 1):
        wait_for(lambda: coordctl(directory, "status").count("streaming") == 2)
        sql(f"INSERT INTO t VALUES ({number})")
        pass_a_drill(directory, "my-orders", f"--kind {kind}")
        assert sql("SELECT count(*) FROM t") == [(number,)]
    standby = "pg_is_in_recovery()" if cluster.database == "postgres" else "@@read_only"
    # Beside an aggregate, MariaDB returns 0 for the variable.
    read = f"SELECT (SELECT count(*) FROM t), {standby}"
    wait_for(lambda: sql(read, port=hosts.ports["6433"]) == [(2, True)])
    assert "read@n1" in coordctl(directory, "status")


@pytest.mark.databases("postgres")
@pytest.mark.needs("haproxy", "pgbouncer")
@pytest.mark.matrix
def test_a_released_directory_pools_until_it_is_changed_as_the_manual_says(cluster):
    cluster.stop_coordinator()
    directory = released_directory(cluster.dir, "127.0.0.1", "--database postgres --router 6432")
    tolerate_delays(directory)
    hosts = LocalHosts(cluster, directory)
    (host,) = hosts.hosts
    hosts.start("node")
    hosts.start("agent")
    password = (directory / "services/orders/app-password").read_text().strip()
    login = f"postgres://orders:{password}@127.0.0.1:{hosts.ports['6432']}"

    def keeps_a_setting():
        unit = load(directory).hosts[0].units[-1]
        hosts.write(host, unit)
        router = cluster.spawn("router", *hosts.command(host, unit))
        with wait_for(lambda: psycopg.connect(login, autocommit=True)) as caller:
            caller.execute("SET search_path = mine")
            kept = caller.execute("SHOW search_path").fetchone() == ("mine",)
        router.terminate()
        router.wait()
        assert ("pgbouncer" in unit.packages) != kept
        return kept

    assert not keeps_a_setting()
    page = (Path(__file__).parents[2] / "docs/how-to/router-databases.md").read_text()
    edits = page.split("## Change to sessions")[1].split("```sh")[1].split("coordctl deploy")[0]
    subprocess.run(["sh", "-ec", edits], cwd=directory, check=True)
    assert keeps_a_setting()


@pytest.mark.databases(matrix=["postgres"])
@pytest.mark.needs("haproxy", "pgbouncer")
def test_a_new_pool_uses_tls_on_both_sides(cluster):
    directory = generate_database(cluster, "--host n1 --router 6432 --pool-transactions")
    login = connection_strings(load(directory))["my-orders"]
    hosts = LocalHosts(cluster, directory)
    for kind in ("node", "agent", "router"):
        hosts.start(kind)
    password = (directory / "services/my-orders/app-password").read_text().strip()
    connect = partial(psycopg.connect, login, password=password, port=hosts.ports["6432"])
    with wait_for(connect) as caller:
        query = "SELECT ssl FROM pg_stat_ssl WHERE pid = pg_backend_pid()"
        assert caller.execute(query).fetchone() == (True,)
    with pytest.raises(psycopg.Error, match="SSL required"):
        connect(sslmode="disable")

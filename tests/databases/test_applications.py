"""Other people's suites and applications get the same results as on Debian's own server.

scripts/long/test-applications installs them.
"""

import json
import re
import sys
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from urllib.parse import urlencode
from xml.etree import ElementTree

import pytest

from tests.support.databases.comparison import NAME, DebianServer, GeneratedGroup, differences, rows
from tools.harness.databases import wait_for

pytestmark = [
    pytest.mark.slow,
    pytest.mark.applications,
    pytest.mark.needs("haproxy"),
    pytest.mark.databases("postgres", "mariadb"),
]

INSTALLED = Path(sys.prefix) / "applications"
SITE = Path(__file__).parents[1] / "support/databases/wagtail_site.py"


@pytest.fixture
def servers(make_cluster):
    cluster = make_cluster(node=False)
    return DebianServer(cluster), GeneratedGroup(cluster)


def on_both(function, servers):
    with ThreadPoolExecutor() as pool:
        return list(pool.map(function, servers))


def python(server, *arguments, codes=(0,)):
    name = type(server).__name__
    command = (f"--chdir={INSTALLED}/sqlalchemy", "PYTHONHASHSEED=0", INSTALLED / "bin/python")
    assert server.cluster.spawn(name, *command, *arguments).wait() in codes
    return (server.cluster.dir / f"{name}.log").read_text()


def dialect_outcomes(server, folder):
    login = server.application
    for schema in ("test_schema", "test_schema_2"):
        if login.kind == "postgres":
            login.sql(f"CREATE SCHEMA {schema}")
        else:
            server.admin.sql(f"CREATE DATABASE {schema}", f"GRANT ALL ON {schema}.* TO {NAME}")
    if login.kind == "postgres":
        login.sql(*(f"CREATE EXTENSION {name}" for name in ("hstore", "citext", "btree_gist")))
        dialect, driver = "postgresql", "postgresql+psycopg"
        tls = {"sslmode": "verify-full", "sslrootcert": login.ca}
    else:
        dialect, driver, tls = "mysql", "mariadb+pymysql", {"ssl_ca": login.ca}
    url = f"{driver}://{NAME}:{login.password}@{login.host}:{login.port}/{NAME}"
    url += f"?{urlencode(tls)}" if login.ca else ""
    report = folder / f"{type(server).__name__}.xml"
    options = (f"--dburi={url}", f"--junit-xml={report}", "--backend-only", "--tb=line")
    suites = ("test/dialect/test_suite.py", f"test/dialect/{dialect}")
    python(server, "-m", "pytest", *options, *suites, codes=(0, 1))
    return {
        f"{case.get('classname')}.{case.get('name')}": case[0].tag if len(case) else "passed"
        for case in ElementTree.parse(report).iter("testcase")
    }


def wagtail_output(server):
    return python(server, SITE, server.application.kind, json.dumps(server.application.arguments))


def tables(login):
    """The rows of each table, and its definition."""
    with login.connect() as connection:
        if login.kind == "postgres":
            listing = "SELECT tablename FROM pg_tables WHERE schemaname = 'public'"
            definition = "SELECT indexdef FROM pg_indexes WHERE tablename = '{}' ORDER BY 1"
        else:
            listing, definition = "SHOW TABLES", "SHOW CREATE TABLE {}"
        return {
            name: (
                sorted(map(repr, rows(connection, f"SELECT * FROM {name}"))),
                # Values that were reserved but not used do not reach a standby.
                re.sub(r" AUTO_INCREMENT=\d+", "", str(rows(connection, definition.format(name)))),
            )
            for (name,) in rows(connection, listing)
        }


def wait_for_replay(group):
    group.application.sql("CREATE TABLE replayed (n int)")
    for login in map(group.admin_of, group.standbys()):
        wait_for(lambda login=login: login.sql("SELECT count(*) FROM replayed"), timeout=240)
    assert not group.recloned()


def test_sqlalchemys_dialect_tests_have_the_same_outcomes(servers, tmp_path):
    expected, found = on_both(lambda server: dialect_outcomes(server, tmp_path), servers)
    print(counts := Counter(expected.values()))
    assert not differences(expected, found), f"the reports are in {tmp_path}"
    assert counts["passed"] > 1000
    wait_for_replay(servers[1])


def test_wagtail_has_the_same_results_and_keeps_its_tables_in_a_clone(servers):
    group = servers[1]
    expected, found = on_both(wagtail_output, servers)
    assert found.splitlines() == expected.splitlines()
    # The rows have times and random ids.
    expected, found = (
        {name: (len(data), definition) for name, (data, definition) in tables(login).items()}
        for login in (server.application for server in servers)
    )
    assert not differences(expected, found)
    assert len(found) > 50

    wait_for_replay(group)
    originals = tables(group.application)
    print(len(originals), "tables,", sum(len(data) for data, _ in originals.values()), "rows")
    successor = group.standbys()[0]
    group.clone(successor)
    group.switch_over(successor)
    for login in (group.application, *map(group.admin_of, group.standbys())):
        assert not differences(originals, tables(login))

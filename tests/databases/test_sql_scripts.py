"""`coordctl service sql` runs a script as the database's own client does, however it was saved."""

import io
import os
import subprocess

import pytest

from tests.support.databases.service_commands import service_database

pytestmark = [pytest.mark.slow, pytest.mark.databases("mariadb", matrix=["mysql", "postgres"])]

BOM = b"\xef\xbb\xbf"
FORMS = {
    "plain": lambda text: text,
    "Windows": lambda text: BOM + text.replace(b"\n", b"\r\n").removesuffix(b"\r\n"),
    "padded": lambda text: text.replace(b"\n", b" \n"),
    "indented": lambda text: b"  " + text.replace(b"\n", b"\r\n\t"),
}
PROCEDURE = b"CREATE PROCEDURE p()\nBEGIN\n  -- It's; kept\n  SELECT 2; /* ; */\nEND"
ROUTINE = b"DROP PROCEDURE IF EXISTS p$$\n" + PROCEDURE
BLOCK = b"DELIMITER $$\n" + ROUTINE + b"\n$$\n\nDELIMITER ;\nCALL p();\n"
MYSQL_SCRIPTS = [
    b"SELECT 1;\n\n" + BLOCK,
    b"use shop\nSELECT DATABASE();\n\nUSE mysql;-- So.\nSELECT DATABASE();\n",
    b"/* A\nheader. */\n-- More.\n# It's\n\n" + BLOCK + b"/* The end. */\n",
    b"SELECT 1; /* One. */\n  -- Two.\n" + BLOCK,
    b"--------\n--Header\n" + BLOCK,
    b"SELECT 1 AS one\\G\n\n" + BLOCK + b"SELECT 3\\g\n",
    b"\\W\n\n\\d //\nSELECT 1; SELECT 2//\n\ndelimiter ';'\nSELECT 3",
    b"SELECT 1; DELIMITER //;\n\nSELECT 2//\n\nDELIMITER ;\nSELECT 3;\n",
    b"INSERT INTO t VALUES (1), (2);\n-- How many?\nSELECT ROW_COUNT();\n",
    b"SELECT 'it\\'s;', \"#;\", 1 AS `a\\`, 1--1;\n\n" + BLOCK,
    b"SET sql_mode = 'NO_BACKSLASH_ESCAPES';\nSELECT 'C:\\';\n\n" + BLOCK,
    b"-- Gr\xf6\xdfe\nSELECT 1 -- Gr\xf6\xdfe\n;\n",
    b"DELIMITER $$\n" + ROUTINE + b"; -- Done.\n$$ -- So.\n/* None. */$$\nCALL p()$$\n",
    b"SELECT 1;\n\nexit\nSELECT 2;\n",
]
MARIADB_SCRIPTS = [*MYSQL_SCRIPTS, BLOCK.replace(b"kept", b"Gr\xf6\xdfe")]
"""MySQL's client keeps comments by default, and its server refuses that one."""
POSTGRES_SCRIPTS = [
    b"-- It's\n\n/* A /* nested */ one. */\nSELECT 1;\n\n\\set n 2\nSELECT :n \\g\nSELECT 3",
    b"\\connect postgres\nCREATE OR REPLACE FUNCTION f() RETURNS text LANGUAGE sql AS $$\n"
    b"-- Kept.\nSELECT 'a\nb';\n$$;\nSELECT f(), prosrc FROM pg_proc WHERE proname = 'f';\n",
    b"CREATE TEMP TABLE c (s text);\nCOPY c FROM stdin;\na\n\n\xc3\xa4\n\\.\nTABLE c;\n",
    b"\\if false\nSELECT 1;\n\\else\nSELECT 2 AS n \\gset\n\\endif\n\\echo :n\n\\q\nSELECT 3;",
]
SCRIPTS = {"mariadb": MARIADB_SCRIPTS, "mysql": MYSQL_SCRIPTS, "postgres": POSTGRES_SCRIPTS}


def service_sql(host, script):
    name = "postgres" if host.cluster.database == "postgres" else "shop"
    results = io.BytesIO()
    service_database(host, name).run_script(io.BytesIO(script), results, as_tables=False)
    return results.getvalue()


def own_client(host, script):
    """Returns its output, or None if it reports an error."""
    cluster = host.cluster
    if cluster.database == "postgres":
        command = [cluster.bin / "psql", "-XAtq", "-F\t", "-Ucoord", "-h127.0.0.1", "postgres"]
    else:
        command = ["mariadb" if cluster.database == "mariadb" else cluster.bin / "mysql"]
        command += ["--no-defaults", "-ucoord", f"--socket={host.data}/server.sock", "shop"]
        command += ["--skip-comments", *["--skip-column-names"] * (b"\\G" not in script)]
    login = {"MYSQL_PWD": cluster.password, "PGPASSWORD": cluster.password}
    env = {"PATH": os.environ["PATH"], "LC_ALL": "C.UTF-8", "PGPORT": str(host.port), **login}
    done = subprocess.run(command, input=script, capture_output=True, env=env)
    return None if done.returncode or b"ERROR" in done.stderr else done.stdout


@pytest.fixture
def server(primary):
    """Its socket is where the service's would be."""
    if primary.cluster.database == "postgres" and not primary.options:
        primary.stop()
        primary.options.append(f"unix_socket_directories={primary.home}")
        primary.cluster.bootstrap(primary)
    return primary


class TestScripts:
    @pytest.mark.parametrize(
        "form",
        [one if one == "Windows" else pytest.param(one, marks=pytest.mark.matrix) for one in FORMS],
    )
    def test_the_results_are_those_of_the_own_client(self, server, form):
        scripts = SCRIPTS[server.cluster.database]
        expected = {one: own_client(server, one) for one in map(FORMS[form], scripts)}
        expected = {script: output for script, output in expected.items() if output is not None}
        # MySQL's refuses most of its commands in a script.
        assert len(expected) >= len(scripts) - (5 if server.cluster.database == "mysql" else 1)
        assert {script: service_sql(server, script) for script in expected} == expected

    @pytest.mark.databases(matrix=["mariadb", "mysql"])
    @pytest.mark.parametrize("form", ["plain", "Windows", "padded"])
    def test_a_dump_keeps_its_routines_and_triggers(self, server, form):
        cluster = server.cluster
        trigger = "CREATE TRIGGER tax BEFORE INSERT ON t FOR EACH ROW BEGIN DO 1; /* Kept. */ END"
        server.sql("USE shop", "DROP TRIGGER IF EXISTS tax", trigger)
        service_sql(server, BLOCK)
        server.insert(3)
        tool = (cluster.bin / "mysqldump", "--no-defaults", "--set-gtid-purged=OFF")
        if cluster.database == "mariadb":
            tool = ("mariadb-dump", "--no-defaults", "--skip-ssl")
        login = ("-ucoord", f"-p{cluster.password}", f"--socket={server.data}/server.sock")
        dump = (*tool, *login, "--routines", "--skip-dump-date", "shop")
        original = cluster.tool(*dump)
        server.sql("DROP DATABASE shop", "CREATE DATABASE shop")
        service_sql(server, FORMS[form](original.encode()))
        assert "Kept." in original
        assert cluster.tool(*dump).split() == original.split()

    @pytest.mark.databases("mariadb", matrix=["mysql"])
    def test_it_keeps_what_the_own_client_drops_or_refuses(self, server):
        windows = FORMS["Windows"]
        script = b"/* Header. */\n" + BLOCK + b"SHOW CREATE PROCEDURE p;\n"
        output = service_sql(server, windows(script + b"SELECT HEX('a\n\nb');"))
        assert b"-- It's; kept\\n" in output
        assert b"610D0A0D0A62" in output
        script = windows(b"SELECT HEX('\0\n');\n\n" + BLOCK)
        assert service_sql(server, script) == b"000D0A\n2\n"

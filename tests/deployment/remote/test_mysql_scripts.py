"""How scripts and backups get to the client of MariaDB or MySQL."""

import io
import shutil
import subprocess
from importlib.resources import files

import pytest

from coord.deployment.remote.mysql_script import prepare

PLAIN = "--skip-binary-mode --comments"
SCRIPT = files("coord.deployment.remote") / "database.sh"


def prepared(script, kind="mariadb", sql_mode=b""):
    output = io.BytesIO()
    options = prepare(io.BytesIO(script.encode()), output, kind, sql_mode)
    return output.read().decode(), " ".join(options)


@pytest.mark.parametrize(
    ("script", "expected", "options"),
    [
        ("DO 1;\r\n \r\n  DELIMITER $$\t\r\nDO 2$$", "DO 1;\n\nDELIMITER $$\nDO 2$$\n", PLAIN),
        ("\ufeffuse it\r\n/* A\nb. */ -- C.\n---\nDO 1", "use it\n\n\n\nDO 1\n", PLAIN),
        ("DO 1; DELIMITER //\nDO 2; # So.\n//", "DO 1;\nDELIMITER //\nDO 2; # So.\n//\n", PLAIN),
        ("\\d //\nDO 2; # So.\n// # Not.", "\\d //\nDO 2; # So.\n//\n", PLAIN),
        ("\\! echo it's\n \nDO 1\\G \n", "\\! echo it's\n\nDO 1\\G\n", f"{PLAIN} --column-names"),
        ("DO 'a\r\nb'\r\n;", "DO 'a\r\r\nb'\n;\n", PLAIN),
        ("DO '\0\r\n'\r\n;", "DO '\0\r\n'\n;\n", "--comments"),
        ("source other.sql\n", "source other.sql\n", "--skip-binary-mode"),
    ],
)
def test_only_the_gaps_between_statements_are_removed(script, expected, options):
    assert prepared(script) == (expected, options)


@pytest.mark.parametrize(
    ("kind", "script"),
    [
        ("mariadb", "CREATE TABLE t (\nstatus int,\n  source int -- It's.\n);"),
        ("mariadb", "SELECT /* \\G;\n \\G */ `\\G;`, \"\\G; #\", '\\'; # \\G', 1\n--1;"),
        ("mariadb", "SELECT 'a;\n use it\n--so */\n delimiter x\n';"),
        ("mariadb", "DELIMITER //\nCREATE PROCEDURE p() BEGIN DO 1;\n status :\nLOOP//"),
        ("mariadb", "SET sql_mode = 'NO_BACKSLASH_ESCAPES';\nDO '\\', ';\n use it';"),
        ("mariadb", "SET @m = 'NO_BACKSLASH_ESCAPES', sql_mode = @m;\nDO '\\', ';\n # Text';"),
        ("mysql", "CREATE PROCEDURE p() LANGUAGE JAVASCRIPT AS $js$ let i = 1;\n --i; $js$;"),
    ],
)
def test_no_statement_is_changed(kind, script):
    assert prepared(script, kind) == (f"{script}\n", PLAIN)


def test_the_mode_of_the_server_decides_where_a_string_ends():
    script = "DO '\\';\n \nDELIMITER //\n"
    assert prepared(script)[0] == script
    assert prepared(script, sql_mode=b"NO_BACKSLASH_ESCAPES")[0] == script.replace("\n \n", "\n\n")


@pytest.mark.slow
@pytest.mark.parametrize("read_only", ["0", "OFF", "1", "ON", "NO_LOCK_NO_ADMIN"])
def test_only_a_writable_server_counts_as_the_primary(tmp_path, read_only):
    (client := tmp_path / "mariadb").write_text(f"""#!/bin/sh
        case "$*" in *'@@read_only') echo {read_only} ;; *) echo 0 ;; esac""")
    client.chmod(0o755)
    (tmp_path / "password").write_text("secret\n")
    command = ["bash", SCRIPT, "probe", "mariadb", tmp_path]
    command += ["0", tmp_path, "coord", "password", "shop"]
    done = subprocess.run(command, cwd=tmp_path, capture_output=True, text=True)
    assert ("not the primary" in done.stderr) == bool(done.returncode)
    assert bool(done.returncode) == (read_only not in ("0", "OFF"))


@pytest.mark.slow
@pytest.mark.parametrize("fits", [True, False])
def test_a_restore_drops_nothing_without_room_for_its_tables_and_log(tmp_path, fits):
    (client := tmp_path / "mariadb").write_text("#!/bin/sh\nhead -c 999 >>statements; echo 0\n")
    client.chmod(0o755)
    (tmp_path / "password").write_text("secret\n")
    command = ["bash", SCRIPT, "restore", "mariadb", tmp_path]
    command += ["0", tmp_path, "coord", "password", "shop"]
    with (tmp_path / "sparse").open("w+b") as dump:
        dump.truncate(1 if fits else shutil.disk_usage(tmp_path).free)
        done = subprocess.run(command, stdin=dump, cwd=tmp_path, capture_output=True, text=True)
    assert ("DROP DATABASE" in (tmp_path / "statements").read_text()) == fits
    assert ("free another" in done.stderr) != fits

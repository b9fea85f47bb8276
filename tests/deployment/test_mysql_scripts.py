"""How scripts and backups get to the client of MariaDB or MySQL."""

import io
import shutil
import subprocess
from importlib.resources import files

import pytest

from coord.deployment.mysql_script import client_options


@pytest.mark.parametrize(
    ("script", "options"),
    [
        ("CREATE TABLE t (\nstatus int\n);", "--comments"),
        ("-- C:\\Git\n# C:\\Git\nSELECT /* \\G\n\\G */ `\\G`, \"\\G\", '\\'\\G';", "--comments"),
        ("SELECT 'a;\nuse it\n--so */\ndelimiter x\n', 1\n--1;", "--comments"),
        ("DELIMITER //\nCREATE PROCEDURE p() BEGIN DO 1;\nstatus :\nLOOP//", "--comments"),
        ("-- It's\nSELECT '\\\\', 'a\nb'\\G", "--skip-binary-mode --comments --column-names"),
        ("DELIMITER $$\nDO 1$$ -- So.\nuse mysql", "--skip-binary-mode --comments"),
        ("/*!50000 DO 1 */;\nDELIMITER //", "--comments"),
        ("/* A\nheader. */\n-- More.\nDELIMITER //", ""),
        ("DO 1;\n-----\nuse mysql", "--skip-binary-mode"),
    ],
)
def test_only_the_syntax_of_the_client_changes_its_options(script, options):
    text = f"{script}\n".replace("\n", "\r\n").encode()
    assert client_options(io.BytesIO(text)) == options.split()


@pytest.mark.slow
@pytest.mark.parametrize("fits", [True, False])
def test_a_restore_drops_nothing_without_room_for_its_tables_and_log(tmp_path, fits):
    (client := tmp_path / "mariadb").write_text("#!/bin/sh\nhead -c 999 >>statements; echo 0\n")
    client.chmod(0o755)
    (tmp_path / "password").write_text("secret\n")
    command = ["bash", files("coord.deployment") / "database.sh", "restore", "mariadb", tmp_path]
    command += ["0", tmp_path, "coord", "password", "shop"]
    with (tmp_path / "sparse").open("w+b") as dump:
        dump.truncate(1 if fits else shutil.disk_usage(tmp_path).free)
        done = subprocess.run(command, stdin=dump, cwd=tmp_path, capture_output=True, text=True)
    assert ("DROP DATABASE" in (tmp_path / "statements").read_text()) == fits
    assert ("free another" in done.stderr) != fits

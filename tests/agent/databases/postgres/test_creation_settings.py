"""The keys of [postgres] that concern a new database and the agents' roles."""

import pytest

from coord.agent.config.load import load
from coord.agent.databases.bootstrap import check_command
from coord.errors import ConfigError
from tools.harness.servers import agent_tables, write_agent_files


def read(home, password="secret", **keys):
    (home / "postgres").touch()
    tables = agent_tables("postgres", "db-1", "127.0.0.1:5432", programs=home, account="", **keys)
    tables["member"]["endpoints"] = ["127.0.0.1:1"]
    write_agent_files(home, tables, password)
    return load(home / "agent.toml", ()).members[0].database


@pytest.mark.parametrize(
    ("keys", "message"),
    [
        ({"initdb_options": ["--pgdata=/x"]}, "set `data`"),
        ({"initdb_options": ["--user=x"]}, "set `role`"),
        ({"initdb_options": ["--auth-host=trust"]}, "set `access`"),
        ({"initdb_options": ["--waldir=/x"]}, "make pg_wal"),
        ({"initdb_options": ["-kA", "trust"]}, "not a long option"),
        ({"bootstrap_command": "x", "options": ["recovery_target_time=now"]}, "does not apply"),
        ({"replication_role": "copy"}, "replication_password_file"),
        ({"replication_password_file": "password"}, "without replication_role"),
        ({"replication_role": "coord", "replication_password_file": "password"}, "must differ"),
        ({"password": "one\ntwo\nthree"}, "two during a rotation"),
        ({"password": "one\n\ntwo"}, "two during a rotation"),
    ],
)
def test_bad_values_are_rejected(tmp_path, keys, message):
    with pytest.raises(ConfigError, match=message):
        read(tmp_path, **keys)


def test_a_password_file_may_have_two_lines(tmp_path):
    settings = read(tmp_path, "new\r\nold\r\n")
    assert (settings.password, settings.other_password) == ("new", "old")


def test_check_warns_of_a_bootstrap_command_that_is_no_longer_needed(tmp_path):
    settings = read(tmp_path, bootstrap_command="true {target}")
    assert not list(check_command(settings))
    (settings.data / "global").mkdir(parents=True)
    (settings.data / "global/pg_control").touch()
    (finding,) = check_command(settings)
    assert "remove it" in finding.message
    assert not finding.fatal

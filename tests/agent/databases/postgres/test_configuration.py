"""The PostgreSQL driver's handling of configuration files, without a server."""

import errno
import json
import os
from dataclasses import replace
from pathlib import Path

import pytest

from coord.agent.config.load import load
from coord.agent.databases.postgres.checks.examination import _describe_rules
from coord.agent.databases.postgres.checks.logins import Rule
from coord.agent.databases.postgres.config import binaries, hba
from coord.agent.databases.postgres.config.conf_syntax import (
    format_lines,
    parse_line,
    parse_option,
    read_assignments,
)
from coord.agent.databases.postgres.config.configuration import Configuration
from coord.agent.databases.postgres.config.settings import Postgres
from coord.agent.databases.postgres.server.adoption import patroni_member_slots
from coord.agent.databases.settings import SynchronousMode
from coord.errors import ConfigError, StorageError

MANAGED = {"synchronous_standby_names": "ours"}


@pytest.fixture
def settings(tmp_path):
    data = tmp_path / "data"
    data.mkdir()
    (data / "PG_VERSION").write_text("15\n")
    (data / "postgresql.conf").touch()
    login = {"account": "", "role": "coord", "password": "x", "host": "127.0.0.1", "port": 1}
    return Postgres(
        data=data, programs=tmp_path, listen="", synchronous_mode=SynchronousMode.STRICT, **login
    )


def values(file):
    return {one.name: one.value for one in read_assignments(file)}


@pytest.mark.parametrize(
    ("text", "value"),
    [
        ("8GB", "8GB"),
        ("8GB  # comment", "8GB"),
        ("", ""),
        ("''", ""),
        ("'cp %p /a#b' # it's a comment", "cp %p /a#b"),
        (r"'it''s \'x\' \\ \t\303\244'", "it's 'x' \\ \tä"),
        ("cp %p '/a b/%f'", "cp %p '/a b/%f'"),
        ("'/opt/my tool' %p", "'/opt/my tool' %p"),
        ("a#b", "a#b"),
        ("=x", "=x"),
    ],
)
def test_option_values(text, value):
    assert (
        parse_option(f"My.Name = {text}") == parse_option(f"my.name={text}") == ("my.name", value)
    )
    assert parse_line(format_lines([("name", value)])) == ("name", value)


@pytest.mark.parametrize("option", ["a='open", "=1", "a b c=1", "a=1\nb=2"])
def test_malformed_options_are_refused(option):
    with pytest.raises(ValueError, match=r"quote|name|one line"):
        parse_option(option)


def test_includes_are_read_in_order_and_may_be_circular(tmp_path):
    (tmp_path / "d").mkdir()
    (tmp_path / "main").write_text("a 0\r\ninclude_dir 'd'\ninclude 'main'\nb = 9\n")
    for name in ("2.conf", "1.conf", ".3.conf", "4.bak"):
        (tmp_path / "d" / name).write_text(f"a = '{name}'\nb = 1")
    assert values(tmp_path / "main") == {"a": "2.conf", "b": "9"}


def test_leftovers_lose_and_other_settings_stay(settings):
    data = settings.data
    (data / "postgresql.conf").write_bytes(
        b"# caf\xe9\ninclude_if_exists 'coord.conf'\nrecovery_target_lsn = '0/1'"
    )
    altered = "Synchronous_Standby_Names = ''\nwork_mem = '5MB'\nsynchronous_commit = 'local'\n"
    (data / "postgresql.auto.conf").write_text(altered)
    settings = replace(settings, options=("synchronous_standby_names=x", "wal_level=minimal"))
    for _ in range(2):
        Configuration(settings).write(MANAGED, {})
        assert values(data / "postgresql.auto.conf") == {"work_mem": "5MB"}
        assert (data / "postgresql.auto.conf.before-coord").read_text() == altered
        assert values(data / "coord.conf") == MANAGED | {
            "recovery_target_lsn": "",
            "recovery_target_timeline": "latest",
            "synchronous_commit": "on",
            "wal_level": "replica",
        }
        assert (data / "postgresql.conf").read_bytes() == (
            b"include_if_exists 'coord.defaults.conf'\n# caf\xe9\nrecovery_target_lsn = '0/1'\n"
            b"include_if_exists 'coord.conf'\n"
        )


def test_remote_apply_is_kept(settings):
    (settings.data / "postgresql.conf").write_text("synchronous_commit = remote_apply")
    Configuration(settings).write(MANAGED, {})
    assert values(settings.data / "coord.conf")["synchronous_commit"] == "remote_apply"


def test_a_file_is_replaced_only_after_its_content_is_on_disk(settings, monkeypatch):
    def fail(_):
        raise OSError(errno.ENOSPC, "No space left on device")

    Configuration(settings).write(MANAGED, {})
    before = {file: file.read_bytes() for file in settings.data.iterdir()}
    monkeypatch.setattr(os, "fsync", fail)
    Configuration(settings).write(MANAGED, {})
    with pytest.raises(StorageError, match=r"coord\.conf: No space"):
        Configuration(settings).write({"synchronous_standby_names": "others"}, {})
    assert {file: file.read_bytes() for file in settings.data.iterdir()} == before


def test_the_file_of_the_last_start_is_found_and_remembered(settings, tmp_path):
    data, external = settings.data, tmp_path / "server.conf"
    external.write_text(f"data_directory = '{data}'")
    (data / "postmaster.opts").write_text(f'postgres "-c" "config_file={external}"')
    Configuration(settings).write(MANAGED, {})
    (data / "postmaster.opts").unlink()
    assert Configuration(settings).find() == external
    copy = replace(settings, data=data.rename(tmp_path / "copy"))
    assert Configuration(copy).find() == copy.data / "postgresql.conf"


def test_binaries_match_the_data_unless_they_are_configured(settings, tmp_path, monkeypatch):
    monkeypatch.setattr(binaries, "PREFIX", tmp_path)
    for directory in ("pgsql-15/bin", "lib/postgresql/18/bin"):
        (tmp_path / directory).mkdir(parents=True)
        (tmp_path / directory / "initdb").touch()
    assert binaries.find_programs() == tmp_path / "lib/postgresql/18/bin"
    assert replace(settings, match_version=True).program("x") == tmp_path / "pgsql-15/bin/x"
    assert settings.program("x") == tmp_path / "x"


@pytest.mark.parametrize(
    ("state", "members"),
    [
        ({"slots": {"barman": None}}, ["node2"]),
        ({"ignore_slots": [{"name": "barman"}, {"type": "logical"}]}, ["node2"]),
        ({"ignore_slots": [{"type": "physical"}]}, []),
        ({"postgresql": {"use_slots": False}}, []),
        ("damaged", []),
    ],
)
def test_only_the_slots_of_patronis_members_are_leftovers(tmp_path, state, members):
    for name in ("node2", "barman", "coord_a"):
        (tmp_path / "pg_replslot" / name).mkdir(parents=True)
        (tmp_path / "pg_replslot" / name / "state").touch()
    (tmp_path / "patroni.dynamic.json").write_text(json.dumps(state))
    assert patroni_member_slots(tmp_path) == members


@pytest.mark.parametrize(
    ("text", "method"),
    [
        ("host all all all md5", "reject"),
        ('host all, replication "coord" \\\n 10.0.0.0 255.0.0.0 md5 # note', "md5"),
        ("host replication replicator all md5", "reject"),
        ("host replication all ::1/128 md5", "reject"),
        ("hostnossl replication all all md5", "reject"),
        ("host replication all 10.1.0.0/16 reject\nhost replication all all md5", "reject"),
        ("host replication +admins samenet md5", "unknown"),
        ("include_dir rules", "unknown"),
    ],
)
def test_hba_rules_for_replication(text, method):
    rules = hba.parse_rules(text)
    assert hba.method_for(rules, "replication", "coord", "10.1.2.3", tls=True) == method


def test_all_errors_in_the_section_are_reported_at_once(tmp_path: Path) -> None:
    (tmp_path / "agent.toml").write_text(
        '[member]\ngroup = "orders"\nid = "db-1"\nendpoints = ["127.0.0.1:7101"]\n'
        '[postgres]\naccount = "root"\noptions = ["shared_buffers"]\nsynchronus = "on"\n'
    )
    errors = _load_errors(tmp_path / "agent.toml")
    for expected in (
        "data: is missing",
        "[member] address must be",
        "refuse to run as root",
        "password_file: is missing",
        "'shared_buffers' is not NAME=VALUE",
        "did you mean 'synchronous'?",
    ):
        assert expected in errors


def _load_errors(path: Path) -> str:
    try:
        load(path)
    except ConfigError as error:
        return str(error)
    raise AssertionError("the file was accepted")


def test_the_digest_of_the_login_rules_is_that_of_earlier_releases():
    rule = Rule(7, "host", ["shop"], ["app"], "10.0.0.0", "255.0.0.0", "trust", True, False)
    assert _describe_rules([rule], "coord") == "1 rule #ce11a6"

"""Loading agent.toml. All errors are reported at once, before anything is started."""

import os
import signal
from collections.abc import Callable
from pathlib import Path

import pytest

from coord.agent.config.load import AgentConfig, load, socket_of
from coord.agent.config.member import MemberConfig
from coord.agent.settings import About, CheckKind, Run
from coord.errors import ConfigError

MEMBER = '[member]\ngroup = "payments"\nid = "a"\nendpoints = ["127.0.0.1:7101"]\n'

Loader = Callable[..., MemberConfig]


@pytest.fixture
def load_config(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Callable[..., AgentConfig]:
    for variable in ("COORD_ENDPOINTS", "STATE_DIRECTORY"):
        monkeypatch.delenv(variable, raising=False)

    def read(text: str, *command: str) -> AgentConfig:
        path = tmp_path / "agent.toml"
        path.write_text(text)
        return load(path, command)

    return read


@pytest.fixture
def load_member(load_config: Callable[..., AgentConfig]) -> Loader:
    """Loads a file and returns its only member."""
    return lambda text, *command: load_config(text, *command).members[0]


def test_group_and_id_are_enough(load_member: Loader, tmp_path: Path) -> None:
    settings = load_member(MEMBER, "sleep", "1")
    assert settings.program.command == ("sleep", "1")
    assert settings.program.run == Run.PRIMARY
    assert settings.socket == tmp_path / "payments-a.state" / "agent.sock"
    assert socket_of(tmp_path / "agent.toml") == settings.socket


@pytest.mark.parametrize(
    ("settings", "run"),
    [
        ('[hooks]\ntimeout = "1s"', Run.PRIMARY),
        ('[http]\nlisten = "127.0.0.1:8008"', Run.PRIMARY),
        ('[process]\nrun = "always"', Run.ALWAYS),
        ('[hooks]\non_promote = "true"', Run.ALWAYS),
        ('[hooks]\non_demote = "true"', Run.ALWAYS),
        ('[hooks]\non_standby = "true"', Run.ALWAYS),
    ],
)
def test_only_a_program_with_a_hook_runs_on_standbys_by_default(load_member, settings, run):
    assert load_member(f"{MEMBER}{settings}\n", "sleep", "1").program.run == run


def test_a_database_runs_on_standbys_without_hooks(load_member, tmp_path):
    (tmp_path / "password").write_text("secret\n")
    database = 'address = "10.0.0.1:5432"\n[postgres]\ndata = "data"\npassword_file = "password"\n'
    assert load_member(MEMBER + database).program.run == Run.ALWAYS


def test_drillable_is_off_by_default(load_member: Loader) -> None:
    assert not load_member(MEMBER, "sleep", "1").member.drillable
    assert load_member(f"{MEMBER}drillable = true", "sleep", "1").member.drillable


def test_process_checks_and_hooks_are_read(
    load_member: Loader, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    ping = tmp_path / "ping"
    ping.touch(mode=0o755)
    monkeypatch.setenv("PATH", f"{tmp_path}:{os.environ['PATH']}")
    settings = load_member(
        MEMBER
        + """
        [process]
        run = "primary"
        stop_signal = "INT"
        stop_timeout = "1m"
        [[check]]
        kind = "http"
        url = "http://127.0.0.1:8080/healthz"
        status = 200
        [[check]]
        kind = "ping"
        host = "10.0.0.1"
        [hooks]
        on_promote = "sh -c 'echo primary'"
        on_demote = "http://127.0.0.1/demoted"
        """,
        "sleep",
    )
    assert settings.program.stop_signal == signal.SIGINT
    assert settings.program.stop_timeout_ms == 60_000
    assert [(check.kind, check.about) for check in settings.checks] == [
        (CheckKind.HTTP, About.PROGRAM),
        (CheckKind.PING, About.HOST),
    ]
    assert settings.hooks.on_promote == ("sh", "-c", "echo primary")


def test_every_error_is_reported_with_its_line(load_member: Loader) -> None:
    with pytest.raises(ConfigError) as refused:
        load_member(
            """\
[member]
group = "pay ments"
[process]
run = "sometimes"
stop_signal = "PLEASE"
[[check]]
kind = "http"
interval = 5
[hooks]
on_promote = "/no/such/hook"
on_promoted = "true"
""",
            "/no/such/program",
        )
    errors = str(refused.value)
    for line, finding in (
        (2, "'pay ments' is not a valid name"),
        (4, "'sometimes' is not one of: always, primary"),
        (5, "'PLEASE' is not a signal"),
        (8, "must be a duration in quotes"),
        (10, "'/no/such/hook' was not found"),
        (11, "did you mean 'on_promote'?"),
    ):
        assert any(f"line {line}:" in one and finding in one for one in errors.splitlines()), errors
    assert "member.id: is missing" in errors
    assert "check[#1].url: is missing" in errors
    assert "COORD_ENDPOINTS must name coord nodes" in errors
    assert "'/no/such/program' was not found" in errors


def test_a_witness_only_agent_needs_no_group_or_id(load_config: Callable[..., AgentConfig]) -> None:
    assert load_config('[member]\nendpoints = ["127.0.0.1:7101"]\n').members == ()


SEVERAL = """\
[agent]
endpoints = ["127.0.0.1:7101"]
[[member]]
group = "payments"
id = "a"
address = "10.0.0.1:9001"
[member.process]
command = "sleep 1"
run = "always"
[[member.check]]
kind = "process"
[[member]]
group = "mail"
id = "a"
[member.process]
command = "sleep 2"
"""


def test_several_members_have_separate_settings(
    load_config: Callable[..., AgentConfig], tmp_path: Path
) -> None:
    config = load_config(SEVERAL)
    payments, mail = config.members
    assert (payments.name, mail.name) == ("payments/a", "mail/a")
    assert payments.program.run == Run.ALWAYS
    assert mail.program.run == Run.PRIMARY
    assert (len(payments.checks), len(mail.checks)) == (1, 0)
    assert payments.member.endpoints == mail.member.endpoints == ("127.0.0.1:7101",)
    assert payments.state != mail.state
    assert payments.socket == mail.socket == config.socket == socket_of(tmp_path / "agent.toml")


def test_conflicts_between_members_are_reported_with_their_lines(
    load_config: Callable[..., AgentConfig],
) -> None:
    with pytest.raises(ConfigError) as refused:
        load_config(
            SEVERAL
            + """\
[[member]]
group = "payments"
id = "a"
address = "10.0.0.1:9001"
[member.hooks]
on_promoted = "true"
"""
        )
    errors = str(refused.value).splitlines()
    for line, finding in (
        (19, "there are two members payments/a"),
        (20, "is also the address of payments/a"),
        (22, "did you mean 'on_promote'?"),
        (17, "needs [member.process] command"),
    ):
        assert any(f"line {line}:" in one and finding in one for one in errors), "\n".join(errors)


def test_two_members_of_a_group_on_one_host_cause_a_warning(
    load_config: Callable[..., AgentConfig],
) -> None:
    (warning,) = load_config(SEVERAL.replace('"mail"\nid = "a"', '"payments"\nid = "b"')).warnings
    assert "payments/a and payments/b share a host" in warning


def test_the_command_cannot_be_given_twice(load_member: Loader) -> None:
    text = MEMBER + '[process]\ncommand = "sleep 5"\n'
    assert load_member(text).program.command == ("sleep", "5")
    with pytest.raises(ConfigError, match="a command is also given after '--'"):
        load_member(text, "sleep", "6")


def test_duplicate_check_names_are_rejected(load_member: Loader) -> None:
    with pytest.raises(ConfigError, match="two checks 'process'"):
        load_member(MEMBER + '[[check]]\nkind = "process"\n' * 2, "sleep")


def test_a_socket_path_that_is_too_long_is_rejected(load_member: Loader) -> None:
    with pytest.raises(ConfigError, match="the limit for a socket path"):
        load_member(f'{MEMBER}[witness]\nsocket = "/run/{"x" * 120}"\n', "sleep")


def test_a_missing_file_is_reported(tmp_path: Path) -> None:
    with pytest.raises(ConfigError, match="cannot read the configuration"):
        load(tmp_path / "agent.toml")


def test_mariadb_binaries_are_not_accepted_as_mysql(load_member: Loader, tmp_path: Path) -> None:
    for ours, theirs in (("mariadbd", "mysqld"), ("mariadb-admin", "mysqladmin")):
        (tmp_path / ours).touch(mode=0o755)
        (tmp_path / theirs).symlink_to(ours)
    with pytest.raises(ConfigError, match=r"the table is called \[mariadb\]"):
        load_member(f'{MEMBER}[mysql]\nprograms = "{tmp_path}"\n')


@pytest.mark.parametrize(
    ("text", "error"),
    [
        ('interface = "eth0"', "address.* is missing"),
        ('address = "fd00::9/64"\ninterface = ""', "must name a network interface"),
        ('address = "db.example"', "is not an IP address"),
        ('address = "10.0.0.255/24"', "cannot be a host's address"),
        ('address = "fe80::1/64"', "cannot be a host's address"),
        ('address = ["fd00::9/64", "fd00::9"]', "lists an address twice"),
        (
            'address = "fd00::9"\n[hooks]\non_demote = "sh virtual-ip del fd00::9/64 eth0"',
            "the hooks also move fd00::9",
        ),
    ],
)
def test_a_bad_virtual_ip_is_refused(load_member: Loader, text: str, error: str) -> None:
    with pytest.raises(ConfigError, match=error):
        load_member(f"{MEMBER}[virtual_ip]\n{text}", "true")


@pytest.mark.parametrize(
    ("url", "ca", "error"),
    [
        ("https://a", "missing.crt", "does not exist"),
        ("https://a", "agent.toml", "holds no certificate"),
        ("http://a", "agent.toml", "has no effect"),
    ],
)
def test_a_bad_ca_of_a_check_is_refused(load_member: Loader, url: str, ca: str, error: str) -> None:
    with pytest.raises(ConfigError, match=error):
        load_member(f'{MEMBER}[[check]]\nkind = "http"\nurl = "{url}"\nca = "{ca}"', "true")

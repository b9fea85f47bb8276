"""agent.toml: everything that is wrong with it, at once, before anything is started."""

import os
import signal
from collections.abc import Callable
from pathlib import Path

import pytest

from coord.agent.config.load import AgentConfig, load, socket_of
from coord.agent.config.member import About, CheckKind, MemberConfig, Run
from coord.errors import ConfigError

MEMBER = '[member]\ngroup = "payments"\nid = "a"\nendpoints = ["127.0.0.1:7101"]\n'

Loader = Callable[..., MemberConfig]


@pytest.fixture
def planned(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Callable[..., AgentConfig]:
    for variable in ("COORD_ENDPOINTS", "STATE_DIRECTORY"):
        monkeypatch.delenv(variable, raising=False)

    def read(text: str, *command: str) -> AgentConfig:
        path = tmp_path / "agent.toml"
        path.write_text(text)
        return load(path, command)

    return read


@pytest.fixture
def loaded(planned: Callable[..., AgentConfig]) -> Loader:
    """The only member."""
    return lambda text, *command: planned(text, *command).members[0]


def test_a_name_is_enough(loaded: Loader, tmp_path: Path) -> None:
    settings = loaded(MEMBER, "sleep", "1")
    assert settings.program.command == ("sleep", "1")
    assert settings.program.run == Run.ALWAYS
    assert settings.socket == tmp_path / "payments-a.state" / "agent.sock"
    assert socket_of(tmp_path / "agent.toml") == settings.socket


def test_a_program_is_killed_in_drills_only_if_its_agent_was_told_so(loaded: Loader) -> None:
    assert not loaded(MEMBER, "sleep", "1").member.drillable
    assert loaded(f"{MEMBER}drillable = true", "sleep", "1").member.drillable


def test_everything_can_be_said(
    loaded: Loader, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    ping = tmp_path / "ping"
    ping.touch(mode=0o755)
    monkeypatch.setenv("PATH", f"{tmp_path}:{os.environ['PATH']}")
    settings = loaded(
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


def test_every_mistake_is_told_with_its_line(loaded: Loader) -> None:
    with pytest.raises(ConfigError) as refused:
        loaded(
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
    told = str(refused.value)
    for line, finding in (
        (2, "'pay ments' is not a valid name"),
        (4, "'sometimes' is not one of: always, primary"),
        (5, "'PLEASE' is no signal"),
        (8, "must be a duration in quotes"),
        (10, "'/no/such/hook' is not there"),
        (11, "did you mean 'on_promote'?"),
    ):
        assert any(f"line {line}:" in one and finding in one for one in told.splitlines()), told
    assert "member.id: is missing" in told
    assert "check[#1].url: is missing" in told
    assert "COORD_ENDPOINTS must name coord nodes" in told
    assert "'/no/such/program' is not there" in told


def test_a_witness_alone_needs_no_name(planned: Callable[..., AgentConfig]) -> None:
    assert planned('[member]\nendpoints = ["127.0.0.1:7101"]\n').members == ()


SEVERAL = """\
[agent]
endpoints = ["127.0.0.1:7101"]
[[member]]
group = "payments"
id = "a"
address = "10.0.0.1:9001"
[member.process]
command = "sleep 1"
run = "primary"
[[member.check]]
kind = "process"
[[member]]
group = "mail"
id = "a"
[member.process]
command = "sleep 2"
"""


def test_one_agent_keeps_several_members_each_in_its_own_way(
    planned: Callable[..., AgentConfig], tmp_path: Path
) -> None:
    plan = planned(SEVERAL)
    payments, mail = plan.members
    assert (payments.name, mail.name) == ("payments/a", "mail/a")
    assert payments.program.run == Run.PRIMARY
    assert mail.program.run == Run.ALWAYS
    assert (len(payments.checks), len(mail.checks)) == (1, 0)
    assert payments.member.endpoints == mail.member.endpoints == ("127.0.0.1:7101",)
    assert payments.state != mail.state
    assert payments.socket == mail.socket == plan.socket == socket_of(tmp_path / "agent.toml")


def test_what_several_members_must_not_share_is_told_with_its_line(
    planned: Callable[..., AgentConfig],
) -> None:
    with pytest.raises(ConfigError) as refused:
        planned(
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
    told = str(refused.value).splitlines()
    for line, finding in (
        (19, "there are two members payments/a"),
        (20, "is the address of payments/a, too"),
        (22, "did you mean 'on_promote'?"),
        (17, "needs [member.process] command"),
    ):
        assert any(f"line {line}:" in one and finding in one for one in told), "\n".join(told)


def test_two_members_of_a_group_on_one_host_are_doubtful(
    planned: Callable[..., AgentConfig],
) -> None:
    (warning,) = planned(SEVERAL.replace('"mail"\nid = "a"', '"payments"\nid = "b"')).warnings
    assert "payments/a and payments/b are on one host" in warning


def test_a_program_is_named_once(loaded: Loader) -> None:
    text = MEMBER + '[process]\ncommand = "sleep 5"\n'
    assert loaded(text).program.command == ("sleep", "5")
    with pytest.raises(ConfigError, match="there is one after '--', too"):
        loaded(text, "sleep", "6")


def test_two_checks_of_one_name_are_told_apart_by_nobody(loaded: Loader) -> None:
    with pytest.raises(ConfigError, match="two checks 'process'"):
        loaded(MEMBER + '[[check]]\nkind = "process"\n' * 2, "sleep")


def test_a_socket_s_path_must_fit_the_kernel(loaded: Loader) -> None:
    with pytest.raises(ConfigError, match="the longest path of a socket"):
        loaded(f'{MEMBER}[witness]\nsocket = "/run/{"x" * 120}"\n', "sleep")


def test_a_file_that_is_not_there_is_told_as_such(tmp_path: Path) -> None:
    with pytest.raises(ConfigError, match="cannot read the configuration"):
        load(tmp_path / "agent.toml")


def test_mariadb_s_programs_are_not_taken_for_mysql_s(loaded: Loader, tmp_path: Path) -> None:
    for ours, theirs in (("mariadbd", "mysqld"), ("mariadb-admin", "mysqladmin")):
        (tmp_path / ours).touch(mode=0o755)
        (tmp_path / theirs).symlink_to(ours)
    with pytest.raises(ConfigError, match=r"the table is called \[mariadb\]"):
        loaded(f'{MEMBER}[mysql]\nprograms = "{tmp_path}"\n')

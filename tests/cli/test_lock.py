"""`coordctl lock` rejects bad input before anything runs. See also tests/agent/test_lock.py."""

import signal
from pathlib import Path

import pytest

from coord.errors import NotFound, Unavailable


@pytest.fixture(autouse=True)
def restore_sigint():
    handler = signal.getsignal(signal.SIGINT)
    yield
    signal.signal(signal.SIGINT, handler)


@pytest.mark.parametrize(
    ("command", "code", "message"),
    [
        ((), 2, "after '--'"),
        (("sort", "-o", "json"), 2, "after '--'"),
        (("--", "echo", "x" * 200_000), 2, "longer than"),
        (("--lease", "30s", "--", "true"), 2, "needs --create"),
        (("--create", "--lease", "0s", "--", "true"), 2, "--lease"),
        (("--", "no-such-program"), 127, "command not found"),
        (("--", ""), 127, "command not found"),
        (("--", "./text"), 126, "not an executable file"),
    ],
)
def test_a_bad_command_is_rejected_without_a_request(coordctl, node, command, code, message):
    Path("text").touch()
    result = coordctl("lock", "payments", *command)
    assert (result.exit_code, node.requests) == (code, [])
    assert message in result.stderr


@pytest.mark.slow
@pytest.mark.parametrize(
    ("error", "code", "message"),
    [
        (NotFound("no group"), 3, "coordctl group create reports"),
        (Unavailable("no majority"), 4, "no majority"),
    ],
)
def test_the_group_must_exist_on_a_quorum(coordctl, node, error, code, message):
    node.responses["ListMembers"] = error
    result = coordctl("lock", "reports", "--no-wait", "--timeout=1s", "--", "touch", "ran")
    assert result.exit_code == code
    assert message in result.stderr
    assert not Path("ran").exists()

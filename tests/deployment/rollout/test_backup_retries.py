"""A backup begins again only if its server has stopped being the primary."""

from unittest.mock import Mock

import pytest

from coord.deployment.remote.ssh import HostError
from coord.deployment.rollout import databases
from coord.deployment.rollout.gate import NotHealthy
from coord.errors import Unavailable


class Gate(Mock):
    def wait(self, problems, timeout_s=0):
        while list(problems()):
            if timeout_s:
                raise NotHealthy("timeout")

    def group(self, name):
        return Mock(members=[])


def back_up(monkeypatch, *primaries):
    monkeypatch.setattr(databases, "open_database", opening := Mock(side_effect=primaries))
    database = databases.back_up(Mock(gate=Gate), "orders", "", "file")
    assert not any(call.kwargs["lock"] for call in opening.call_args_list)
    return database


def failing(*is_primary):
    return Mock(save=Mock(side_effect=HostError("cut")), is_primary=Mock(side_effect=is_primary))


def test_it_begins_again_on_the_successor(monkeypatch):
    former, successor = failing(True, False, False), Mock()
    assert back_up(monkeypatch, former, former, Unavailable(""), successor, successor) is successor
    successor.save.assert_called_once_with("file")


@pytest.mark.parametrize("can_log_in", [True, False])
def test_another_failure_is_reported_at_once(monkeypatch, can_log_in):
    with pytest.raises(HostError, match="cut"):
        back_up(monkeypatch, failing(can_log_in, can_log_in))


def test_after_a_broken_connection_it_begins_again_only_if_the_primary_has_moved(monkeypatch):
    former, successor = failing(True, False, True, False), Mock()
    former.is_connected = False
    with pytest.raises(HostError, match="cut"):
        back_up(monkeypatch, former, former)
    assert back_up(monkeypatch, former, successor, successor, successor) is successor

"""A database's group is deleted only if the directory knows which member has the newest data."""

from unittest.mock import Mock

import pytest

from coord.api.v1 import member_pb2, types_pb2
from coord.deployment.model import Deployment, Host, Unit
from coord.deployment.remote.survey import Survey
from coord.deployment.rollout import last_primary


def gate(**slot):
    client = Mock(call=lambda *_: member_pb2.HeirsResponse(data="id", lineage={"term": 3}))
    return Mock(group=lambda _: types_pb2.Group(slots=[slot]), client=lambda: client)


@pytest.mark.parametrize(
    ("state", "last_term", "first"), [("serving", 3, "n2"), ("serving", 4, ""), ("starting", 3, "")]
)
def test_the_group_stays_unless_the_last_primary_is_known(tmp_path, state, last_term, first):
    (tmp_path / "services/db").mkdir(parents=True)
    last_primary.remember(tmp_path, "db", gate(owner="n2", term=3, state=state))
    last_primary.remember(tmp_path, "db", stopped := gate(term=last_term))  # A second run.
    assert last_primary.needs_group(tmp_path, "db", stopped) == (not first)
    assert last_primary.first_members(tmp_path) == {"db": first}
    last_primary.forget_started(tmp_path, stopped)
    assert not last_primary.first_members(tmp_path)


@pytest.mark.parametrize(
    ("has_data", "term", "refused"),
    [
        ((False, True), 0, True),
        ((False,), 0, True),
        ((False, True), 3, False),
        ((False, False), 0, False),
        ((True, False), 0, False),
    ],
)
def test_a_last_primary_without_data_does_not_start_first(tmp_path, has_data, term, refused):
    (tmp_path / "services/db").mkdir(parents=True)
    (tmp_path / "services/db/.last-primary").write_text("a\n")
    hosts = tuple(Host(n, n, (Unit("agent", "db", (), member=n, data="/d"),)) for n in "ab")
    surveys = {
        hosts[n]: Survey({"exists": {"/d/mysql": "yes" * has}}) for n, has in enumerate(has_data)
    }
    cluster = Mock()
    cluster.client().call().lineage.term = term
    assert any(last_primary.check_data(Deployment(tmp_path, hosts), surveys, cluster)) == refused

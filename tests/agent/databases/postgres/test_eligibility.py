"""Whether a PostgreSQL data directory holds the group's database."""

from unittest.mock import Mock

import pytest

from coord.agent.databases.lineage.group_record import GroupState
from coord.agent.databases.postgres.replication.eligibility import check_system_identifier


@pytest.mark.parametrize(
    ("of_group", "upgraded_from", "has_lineage", "accepted"),
    [
        pytest.param("mine", "", True, True, id="the same"),
        pytest.param("", "", True, True, id="the first"),
        pytest.param("other", "", True, False, id="another"),
        pytest.param("other", "other", True, True, id="upgraded"),
        pytest.param("other", "earlier", True, False, id="upgraded from another"),
        pytest.param("other", "other", False, False, id="nodes that record no upgrade"),
    ],
)
def test_other_data_is_accepted_only_as_a_declared_upgrade(
    of_group, upgraded_from, has_lineage, accepted
):
    context = Mock()
    context.server.control().data = "mine"
    context.server.settings.upgraded_from = upgraded_from
    problem = check_system_identifier(context, GroupState(of_group, (), has_lineage=has_lineage))
    assert not problem if accepted else "holds another database" in problem

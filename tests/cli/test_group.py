"""`coordctl group create` and `set`: every setting has an option, and `set` keeps the others."""

import re

import pytest

from coord.api.v1 import admin_pb2, types_pb2
from coord.cli.output.render import milliseconds
from coord.core.spec import GROUP_SETTINGS


def test_every_setting_of_the_api_has_an_option_with_help(coordctl) -> None:
    output = "".join(coordctl("group", "create", "--help").stdout.split())
    for setting in GROUP_SETTINGS:
        assert f"--{setting.name.replace('_', '-')}" in output
        assert "".join(setting.help.split()) in output


def test_a_number_that_the_api_cannot_hold_is_a_usage_error(coordctl) -> None:
    result = coordctl("group", "create", "db", "--max-moves", "5000000000")
    assert "--max-moves: must be 0 to 4294967295" in result.stderr


def test_create_sends_the_given_settings(coordctl, node) -> None:
    args = "group create db --lease 1m30s --failover manual --by-progress --max-lag 1024"
    result = coordctl(*args.split())
    assert result.stdout.startswith("db is created")
    (request,) = node.requests
    assert request.name == "db"
    assert milliseconds(request.spec.lease) == 90_000
    assert request.spec.failover == types_pb2.FAILOVER_MODE_MANUAL
    assert request.spec.by_progress
    assert request.spec.max_lag == 1024
    assert not request.spec.HasField("objective")


def test_setting_one_thing_keeps_the_others_and_names_the_generation(coordctl, node) -> None:
    result = coordctl("group", "set", "payments", "--objective", "2s", "--dry-run")
    assert result.stdout.startswith("Dry run, nothing changed.")
    read, written = node.requests
    assert (read.name, written.name) == ("payments", "payments")
    assert written.generation == 3
    assert written.dry_run
    assert milliseconds(written.spec.objective) == 2000
    assert milliseconds(written.spec.drill_every) == 30 * 86_400_000


@pytest.mark.parametrize(
    ("own_s", "members_s", "shown"),
    [
        (0, [], "the cluster's default"),
        (0, [10, 3, 3, 0], "the cluster's default (members have 3 s, 10 s)"),
        (5, [5], "5 s"),
        (5, [3], "5 s (members have 3 s)"),
    ],
)
def test_show_always_has_the_lease(coordctl, node, own_s, members_s, shown) -> None:
    members = [{"id": "a", "lease": {"seconds": seconds}} for seconds in members_s]
    group = {"spec": {"lease": {"seconds": own_s}}, "slots": [{}], "members": members}
    node.responses["GetGroup"] = admin_pb2.GetGroupResponse(group=group)
    assert re.findall(r"(?m)^lease +(.+)", coordctl("group", "show", "db").stdout) == [shown]

"""The options and the output of coordctl for failsafe mode."""

import pytest

from coord.api.v1 import admin_pb2, types_pb2
from coord.core.levels import FAILSAFE_LEVEL


@pytest.mark.parametrize("verb", ["create", "set"])
def test_a_setting_is_not_sent_to_nodes_that_would_ignore_it(coordctl, node, verb, monkeypatch):
    monkeypatch.setattr("coord.cli.commands.group.MIN_LEVEL", FAILSAFE_LEVEL - 1)
    node.responses["GetStatus"] = admin_pb2.GetStatusResponse(
        quorum=True,
        nodes=[
            types_pb2.Node(name="n1", role="leader"),
            types_pb2.Node(name="n2", role="follower", feature_level=FAILSAFE_LEVEL),
        ],
    )
    result = coordctl("group", verb, "payments", "--failsafe", "1h")
    assert result.exit_code == 3
    assert "upgrade n1, then" in result.stderr
    assert all(isinstance(request, admin_pb2.GetStatusRequest) for request in node.requests)


@pytest.mark.parametrize("value", ["off", "0s", "0"])
def test_failsafe_can_be_turned_off(coordctl, node, value):
    assert coordctl("group", "set", "payments", "--failsafe", value).exit_code == 0
    spec = node.requests[-1].spec
    assert spec.HasField("failsafe")
    assert spec.failsafe.ToMilliseconds() == 0


def test_group_show_lists_the_successors(coordctl, node, golden):
    reason = "a gets no answer from b at 10.0.0.2:7200; open that port, or set failsafe_address"
    node.responses["GetGroup"] = admin_pb2.GetGroupResponse(
        group={
            "name": "payments",
            "spec": {"slots": 1, "failsafe": {"seconds": 3600}},
            "slots": [{"term": 1, "owner": "a", "owner_address": "10.0.0.1:80"}],
            "members": [
                {"id": "a", "role": "ROLE_PRIMARY", "state": "live"},
                {"id": "b", "role": "ROLE_STANDBY", "state": "live"},
            ],
            "warnings": [f"would not survive an outage of the nodes: {reason}"],
            "warning_details": [{"code": "failsafe_exposed"}],
            "failsafe": {
                "state": "exposed",
                "reason": reason,
                "successors": [
                    {"member": "a", "address": "10.0.0.1:7200", "state": "primary"},
                    {"member": "b", "address": "10.0.0.2:7200", "state": "unreachable"},
                ],
            },
        }
    )
    golden("group-show-failsafe", coordctl("group", "show", "payments").stdout)
    group = node.responses["GetGroup"].group
    group.warnings[0] = "noise"
    assert "(see the warning above)" in coordctl("group", "show", "payments").stdout


@pytest.mark.parametrize("limit", ["1h", "off"])
def test_config_check_states_what_the_mode_adds_to_a_failover(coordctl, tmp_path, limit):
    file = tmp_path / "cluster.toml"
    file.write_text(
        '[cluster]\nname = "c"\n[security]\ninsecure = true\n[storage]\ndir = "data"\n'
        '[[node]]\nname = "n1"\npeer = "127.0.0.1:7001"\napi = "127.0.0.1:7101"\n'
        f'http = "127.0.0.1:7201"\n[[group]]\nname = "payments"\nfailsafe = "{limit}"\n'
    )
    result = coordctl("config", "check", str(file))
    assert result.exit_code == 0, result.stderr
    assert ("In failsafe mode (payments)," in result.stdout) == (limit != "off")

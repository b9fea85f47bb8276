"""The JSON that agents of different releases hand over to each other."""

import json

import pytest

from coord.agent.member.handoff import AgentHandoff
from coord.agent.supervisor.actions import AgentGrant
from coord.core.replication import ReplicationState

REQUIRED = {
    "session": {
        "session": "ab12",
        "lease_ms": 3000,
        "heartbeat_ms": 750,
        "drift_ppm": 1000,
        "era": 1,
        "index": 40,
        "terms": [[0, 7]],
        "unconfirmed": [],
        "highest": [[0, 7]],
        "given_up": [],
    },
    "program": {
        "working": [0, 7],
        "began": True,
        "ready": True,
        "serving": True,
        "undemoted": False,
        "followed": None,
        "failures": 0,
    },
}
OPTIONAL = {
    "agent": 4711,
    "unknown_promotion": True,
    "settings": {"session": "ab12", "values": {"member.priority": "0"}},
    "failsafe": {"primary": None, "promotable": ["b"]},
    "replication": int(ReplicationState.STARTING),
    "pause": {"http": "check 'http' failed 3 times: status 500"},
    "virtual_ip": {"addresses": [["10.0.0.100/24", "eth0"]], "hooks": None},
}


@pytest.mark.parametrize("stored", [REQUIRED, REQUIRED | OPTIONAL])
def test_the_keys_are_read_and_written_unchanged(stored):
    handoff = AgentHandoff.from_json(stored)
    assert handoff.program.working == AgentGrant(0, 7)
    assert json.loads(json.dumps(handoff.to_json())) == stored


def test_keys_and_replication_states_of_a_later_release_are_ignored():
    later = REQUIRED | {"new": 1, "replication": 999}
    assert AgentHandoff.from_json(later) == AgentHandoff.from_json(REQUIRED)

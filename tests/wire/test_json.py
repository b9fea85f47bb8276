"""The JSON form of public messages."""

import json

from google.protobuf.duration_pb2 import Duration

from coord.api.v1 import types_pb2
from coord.wire.json import to_json_dict


def test_proto_field_names_are_used_and_defaults_are_included() -> None:
    result = to_json_dict(types_pb2.Slot(index=0, term=1 << 41))
    assert result == {
        "index": 0,
        "term": str(1 << 41),
        "owner": "",
        "owner_address": "",
        "moving_to": "",
        "vacant_because": "",
        "state": "",
        "state_detail": "",
    }


def test_absent_messages_and_absent_optional_fields_are_left_out() -> None:
    result = to_json_dict(types_pb2.Member(id="gateway-1"))
    assert "progress" not in result
    assert "silent_for" not in result
    assert result["slots"] == []


def test_durations_and_enums_are_readable_strings() -> None:
    member = types_pb2.Member(
        role=types_pb2.ROLE_PRIMARY, lease=Duration(seconds=1, nanos=500_000_000), progress=0
    )
    result = json.loads(json.dumps(to_json_dict(member)))
    assert result["role"] == "ROLE_PRIMARY"
    assert result["lease"] == "1.500s"
    assert result["progress"] == "0"

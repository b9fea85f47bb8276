"""No value in any field of any request breaks the node or a later read."""

import asyncio
import gc
import logging
from datetime import UTC, timedelta, timezone

import pytest
from google.protobuf.descriptor import FieldDescriptor as Field

from coord.api.v1 import member_pb2
from coord.core.commands import PutAppointment, SetPause
from coord.core.schedule import Appointment, due_at_ms
from coord.core.spec import SLOTS_MAX
from coord.errors import InvalidArgument, Unavailable
from coord.node.heartbeats import HeartbeatBuffer
from coord.node.taken import check_taken
from coord.server.admin import operations
from coord.server.monitoring.probes import probe_address
from coord.server.rpc.validation import validate_request
from coord.wire.commands import encode_command
from coord.wire.fields import is_repeated
from coord.wire.json import to_json_dict
from coord.wire.schedule import appointment_to_proto
from coord.wire.states import decode_state, encode_state
from tests.support.server.requests import (
    CALLS,
    PRIMARY,
    SLOT,
    method_of,
    populated,
    request_for,
    send,
    send_all,
)

READS = [call for call in CALLS if call.startswith(("Get", "List", "Watch", "Explain", "Check"))]
INVALID = "INVALID_ARGUMENT"
LONG = "x" * 100_000
EXTREMES = {
    Field.CPPTYPE_STRING: ["", LONG, "\x00\x1b[2J\n", "\U0001f600" * 200, "a" * 70 + ":²"],
    Field.CPPTYPE_INT32: [-(1 << 31), -1, (1 << 31) - 1],
    Field.CPPTYPE_INT64: [-(1 << 63), -1, 10**10, 253_402_128_000, 10**12, (1 << 63) - 1],
    Field.CPPTYPE_UINT32: [0, (1 << 32) - 1],
    Field.CPPTYPE_UINT64: [0, (1 << 63) - 1, (1 << 64) - 1],
    Field.CPPTYPE_ENUM: [-1, 99],
    Field.CPPTYPE_BOOL: [True],
}


def extremes(field):
    values = EXTREMES[field.cpp_type]
    return [text.encode() for text in values] if field.type == Field.TYPE_BYTES else values


def variants(descriptor):
    """Arguments for the message's constructor: each sets one field, however deep, to an extreme."""
    for field in descriptor.fields:
        nested = field.message_type
        if nested is not None and nested.GetOptions().map_entry:
            values = [{text: "v"} for text in EXTREMES[Field.CPPTYPE_STRING]]
            values += [{"k": LONG}, {str(number): "" for number in range(5_000)}]
        else:
            values = list(variants(nested)) if nested else extremes(field)
            if is_repeated(field):
                values = [[value] for value in values] + [[values[0]] * 30_000]
        yield from ({field.name: value} for value in values)


def merge(message, fields):
    """Like MergeFrom, but sets defaults too, and changes a list's first message in place."""
    for name, value in fields.items():
        target = getattr(message, name)
        if isinstance(value, list):
            if len(value) == len(target) == 1 and isinstance(value[0], dict):
                merge(target[0], value[0])
            else:
                message.MergeFrom(type(message)(**{name: value}))
        elif hasattr(target, "DESCRIPTOR"):
            merge(target, value)
        elif isinstance(value, dict):
            target.update(value)
        else:
            setattr(message, name, value)


def journaled():
    """As a real node, it encodes each command for the journal and each heartbeat for the leader."""
    node = populated()
    apply, beat = node.apply, node.heartbeat

    def gather(session, sequence, report, taken, **options):
        buffer = HeartbeatBuffer()
        buffer.add(1, sequence, report, taken)
        buffer.take(0)
        beat(session, sequence, report, taken, **options)

    node.heartbeat = gather
    node.apply = lambda command: encode_command(command) and apply(command)
    return node


async def check_reads(env):
    outcomes = await send_all(env, [(call, request_for(call)) for call in READS])
    for call, (status, responses) in zip(READS, outcomes, strict=True):
        assert status == "OK", call
        to_json_dict(responses[0])
    state = env.node.state
    assert decode_state(encode_state(state)).groups == state.groups


def cases():
    for call in CALLS:
        kind = call.partition(".")[2]
        for field in method_of(call).input_type.fields or [None]:
            if field and kind in ("", field.name):
                yield pytest.param(call, field.name, id=f"{call}-{field.name}")


@pytest.mark.slow
@pytest.mark.parametrize(("call", "field"), list(cases()))
async def test_extreme_values_break_nothing(serving, caplog, call, field):
    remaining = [one for one in variants(method_of(call).input_type) if field in one]
    while remaining:
        async with serving(journaled()) as env:
            applied = env.node.state.applied
            while remaining and env.node.state.applied == applied:
                fields = remaining.pop()
                request = request_for(call)
                merge(request, fields)
                status, responses = await send(env, call, request)
                assert status not in ("INTERNAL", "UNKNOWN"), repr(fields)[:200]
                for response in responses:
                    to_json_dict(response)
            await check_reads(env)
            assert LONG.encode() not in encode_state(env.node.state) or field == "lineage"
    gc.collect(0)  # A task's lost exception is logged when the task is freed.
    assert not [one for one in caplog.records if one.exc_info or one.levelno >= logging.ERROR]


def test_an_error_names_the_field_and_quotes_little():
    with pytest.raises(InvalidArgument, match=r"^reason: at most 200") as refused:
        validate_request(request_for("Pause", reason=LONG))
    assert refused.value.facts == {"field": "reason"}
    assert len(refused.value.message) < 200


async def test_times_stored_by_an_earlier_version_can_be_shown(serving):
    node = populated()
    node.apply(SetPause(request_id="", group="g", paused=True, until_ms=10**15))
    node.apply(PutAppointment(request_id="", appointment=Appointment(group="g", due_ms=10**15)))
    async with serving(node) as env:
        await check_reads(env)
        _, [response] = await send(env, "GetGroup", request_for("GetGroup"))
    until = response.group.pause.until.ToDatetime(UTC)
    assert until.astimezone(timezone(timedelta(hours=14))).year == 9999


@pytest.mark.parametrize("taken", [[SLOT] * 2, [{"slot": 1}], [{}] * (SLOTS_MAX + 1)])
@pytest.mark.parametrize("call", ["Heartbeat", "Session.beats"])
async def test_taken_must_fit_the_group(serving, call, taken):
    beat = {"session_id": PRIMARY, "sequence": 1, "taken": taken}
    fields = {"beat": beat} if call == "Heartbeat" else {"beats": {"beats": [beat]}}
    async with serving(populated()) as env:
        assert (await send(env, call, request_for(call, **fields)))[0] == INVALID
        assert env.node.heartbeats_received == 0


def test_taken_is_not_read_without_buffer_space_and_may_be_ahead_of_this_node():
    state = populated().state
    assert check_taken(state, PRIMARY, [(0, 1)], capacity=1) == [(0, 1)]
    assert check_taken(state, PRIMARY, [None], capacity=0) == []
    with pytest.raises(Unavailable):
        check_taken(state, PRIMARY, [(1, 2)], capacity=1)


@pytest.mark.parametrize(("count", "status"), [(8, "OK"), (1_001, INVALID)])
async def test_a_release_may_name_only_a_few_slots_that_are_gone(serving, count, status):
    terms = [{"slot": slot, "term": 1} for slot in range(count)]
    request = member_pb2.HeartbeatRequest(released={"session_id": PRIMARY, "slot_terms": terms})
    async with serving(populated()) as env:
        assert (await send(env, "Heartbeat", request))[0] == status
        assert (env.node.state.groups["g"].slots[0].term == 1) == (status == INVALID)


async def test_concurrent_requests_cannot_exceed_the_cluster_s_slots(serving, monkeypatch):
    monkeypatch.setattr(operations, "CLUSTER_SLOTS_MAX", 12)
    async with serving(populated()) as env:
        requests = [request_for("CreateGroup", name=name, spec={"slots": 10}) for name in "xyz"]
        results = await asyncio.gather(*(send(env, "CreateGroup", one) for one in requests))
        assert sorted(status for status, _ in results) == [*["FAILED_PRECONDITION"] * 2, "OK"]
        assert (await send(env, "UpdateGroup", request_for("UpdateGroup")))[0] == "OK"


async def test_drained_places_are_limited(serving):
    node = populated()
    node.state.drained_places |= {f"zone:{n}": "gone" for n in range(operations.DRAINED_PLACES_MAX)}
    async with serving(node) as env:
        await env.connect().join("g", "c", zone="z")
        request = request_for("Drain", group="", member="", zone="z")
        assert (await send(env, "Drain", request))[0] == "FAILED_PRECONDITION"


@pytest.mark.parametrize(("entries", "status"), [(1, "OK"), (32, INVALID)])
async def test_time_windows_that_are_expensive_to_search_are_refused(serving, entries, status):
    appointment = {"group": "g", "act": "drill", "blocked": ["2023-01-01/2025-12-31"] * entries}
    async with serving(populated()) as env:
        request = request_for("Schedule", appointment=appointment)
        assert (await send(env, "Schedule", request))[0] == status


def test_the_cached_time_of_an_appointment_follows_the_clock():
    appointment = Appointment(group="g", within=("02:00-04:00",))
    for hour in (1, 1.5, 3, 3.5, 5, 1, 27):
        now_ms = int(hour * 3_600_000)
        shown = appointment_to_proto(appointment, now_ms).at.ToMilliseconds()
        assert shown == due_at_ms(appointment, now_ms)


@pytest.mark.parametrize("address", ["a" * 70 + ":1", "a..b:1", "a b:1", "a:²", "-a:1", "a/b:1"])
async def test_an_address_that_no_resolver_accepts_is_not_used(serving, address):
    assert await probe_address(address, "tcp", 1) == (
        False,
        f"tcp: the address '{address[:60]}' is not HOST:PORT",
    )
    async with serving(populated()) as env:
        assert (await send(env, "AddNode", request_for("AddNode", peer=address)))[0] == INVALID

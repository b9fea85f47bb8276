"""Fuzz tests: arbitrary input is accepted or refused with an error, and never causes a crash."""

import asyncio
import logging
import os
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path
from typing import Any

import grpc
import pytest
from google.protobuf.descriptor import Descriptor, FieldDescriptor, MethodDescriptor
from google.protobuf.message import Message
from google.protobuf.message_factory import GetMessageClass
from hypothesis import HealthCheck, given, settings
from hypothesis import strategies as st

from coord.api.v1 import admin_pb2, discovery_pb2, member_pb2
from coord.config import parse
from coord.engine.transport.connection import HELLO_BYTES, Link
from coord.errors import ConfigError
from coord.server.serve import start_server
from coord.store.v1 import peer_pb2
from coord.wire.fields import is_repeated
from tests.support.engine.linked_nodes import N1, N2, Node, address_table
from tests.support.server.one_node import OneNode, RandomSource

SAMPLE = (Path(__file__).parents[2] / "cluster.toml").read_text()
EXAMPLES = int(os.environ.get("FUZZ_EXAMPLES", "50"))
"""Per test. For a longer run: FUZZ_EXAMPLES=10000 scripts/test tests/server/test_fuzz.py"""
fuzz_settings = settings(
    max_examples=EXAMPLES, deadline=None, suppress_health_check=[*HealthCheck], database=None
)

NAMES = st.sampled_from(["payments", "a", "", "n1", "lose a", "crash", "../x", "\x00", "ä" * 300])
PLAIN: dict[int, st.SearchStrategy[Any]] = {
    FieldDescriptor.CPPTYPE_STRING: NAMES | st.text(max_size=8),
    FieldDescriptor.CPPTYPE_BOOL: st.booleans(),
    FieldDescriptor.CPPTYPE_DOUBLE: st.floats(),
    FieldDescriptor.CPPTYPE_FLOAT: st.floats(width=32),
    FieldDescriptor.CPPTYPE_INT32: st.integers(-(2**31), 2**31 - 1),
    FieldDescriptor.CPPTYPE_UINT32: st.integers(0, 3) | st.integers(0, 2**32 - 1),
    FieldDescriptor.CPPTYPE_INT64: st.integers(-3, 3) | st.integers(-(2**63), 2**63 - 1),
    FieldDescriptor.CPPTYPE_UINT64: st.integers(0, 3) | st.integers(0, 2**64 - 1),
}


def messages(kind: Descriptor) -> st.SearchStrategy[Message]:
    """Arbitrary messages of this type. Their strings are mostly names that exist."""
    created = GetMessageClass(kind)
    parts = {field.name: _values(field) for field in kind.fields}
    return st.fixed_dictionaries({}, optional=parts).map(lambda values: created(**values))


def _values(field: FieldDescriptor) -> st.SearchStrategy[Any]:
    kind = field.message_type
    if kind is not None and kind.GetOptions().map_entry:
        return st.dictionaries(*map(_values, kind.fields), max_size=2)
    if kind is not None:
        one = st.deferred(lambda: messages(kind))
    elif field.type == FieldDescriptor.TYPE_BYTES:
        one = st.binary(max_size=20)
    elif field.enum_type is not None:
        one = st.integers(-1, 5)
    else:
        one = PLAIN[field.cpp_type]
    return st.lists(one, max_size=3) if is_repeated(field) else one


# ---- configuration ----


@pytest.mark.slow
@fuzz_settings
@given(st.text(max_size=200))
def test_any_text_is_a_configuration_or_refused(text: str) -> None:
    with suppress(ConfigError):
        parse(text, Path("cluster.toml"))


@fuzz_settings
@given(
    st.integers(0), st.integers(0, 40), st.sampled_from(["", '"', "[", "=", "1e999", "x = {}\n"])
)
def test_a_damaged_sample_is_a_configuration_or_refused(start: int, cut: int, new: str) -> None:
    offset = start % len(SAMPLE)
    with suppress(ConfigError):
        parse(SAMPLE[:offset] + new + SAMPLE[offset + cut :], Path("cluster.toml"))


# ---- between nodes ----


class FakeTransport(asyncio.Transport):
    """A transport that only records whether it was closed."""

    def __init__(self) -> None:
        super().__init__()
        self.cut = False

    def write(self, data: Any) -> None: ...

    def get_write_buffer_size(self) -> int:
        return 0

    def is_closing(self) -> bool:
        return self.cut

    def close(self) -> None:
        self.cut = True

    abort = close


def framed(message: bytes) -> bytes:
    return len(message).to_bytes(4, "big") + message


ENVELOPES = messages(peer_pb2.Envelope.DESCRIPTOR).map(lambda one: framed(one.SerializeToString()))


@pytest.mark.slow
@fuzz_settings
@given(st.lists(st.binary(max_size=50) | ENVELOPES, max_size=5), st.integers(1, 9))
def test_bytes_before_a_handshake_are_not_delivered_and_are_bounded(
    chunks: list[bytes], step: int
) -> None:
    async def feed() -> None:
        node = Node(N1, address_table(N1, N2))
        link, wire = Link(node.links), FakeTransport()
        link.connection_made(wire)
        stream = b"".join(chunks)
        for start in range(0, len(stream), step):
            if not wire.cut:
                link.data_received(stream[start : start + step])
            assert len(link._received) <= HELLO_BYTES + 4
        assert node.received == []
        assert not link.ready

    asyncio.run(feed())


# ---- the public API ----

RPCS = [
    method
    for file in (admin_pb2, discovery_pb2, member_pb2)
    for service in file.DESCRIPTOR.services_by_name.values()
    for method in service.methods
    if not method.server_streaming
]


class FuzzClient:
    """One node and a client that sends it raw requests."""

    def __init__(self) -> None:
        self.runner = asyncio.Runner()
        self.runner.run(self._start())

    async def _start(self) -> None:
        node = OneNode()
        node.create("payments")
        self.server = await start_server(
            node, address="127.0.0.1:0", clock=node.clock, rng=RandomSource()
        )
        self.channel = grpc.aio.insecure_channel(f"127.0.0.1:{self.server.port}")

    def send(self, method: MethodDescriptor, request: bytes) -> grpc.StatusCode:
        async def call_once() -> grpc.StatusCode:
            path = f"/{method.containing_service.full_name}/{method.name}"
            call: Any = self.channel.unary_unary(path)(request, timeout=0.2)
            with suppress(grpc.aio.AioRpcError):
                await call
            code: grpc.StatusCode = await call.code()
            return code

        return self.runner.run(call_once())

    def close(self) -> None:
        self.runner.run(self.channel.close())
        self.runner.run(self.server.stop())
        self.runner.close()


@pytest.fixture
def client() -> Iterator[FuzzClient]:
    created = FuzzClient()
    yield created
    created.close()


REQUESTS = st.sampled_from(RPCS).flatmap(
    lambda method: st.tuples(
        st.just(method),
        messages(method.input_type).map(lambda one: one.SerializeToString())
        | st.binary(max_size=40),
    )
)


@pytest.mark.slow
def test_no_request_causes_an_internal_error(
    client: FuzzClient, caplog: pytest.LogCaptureFixture
) -> None:
    @fuzz_settings
    @given(REQUESTS)
    def send(request: tuple[MethodDescriptor, bytes]) -> None:
        code = client.send(*request)
        assert code not in (grpc.StatusCode.INTERNAL, grpc.StatusCode.UNKNOWN), caplog.text

    with caplog.at_level(logging.ERROR):
        send()

"""Which stream gets the updates of a session."""

import pytest

from coord.errors import InvalidArgument, PermissionDenied, TooMuch
from coord.server.member.registry import StreamRegistry
from tests.support.server.sessions import UNKNOWN, Node, called_by

ONE, TWO = object(), object()
A, B, C = (letter * 16 for letter in (b"a", b"b", b"c"))


@pytest.fixture
def node():
    return Node()


@pytest.fixture
def registry(node):
    return StreamRegistry(node)


def test_a_session_belongs_to_its_latest_stream_whatever_the_earlier_one_does(node, registry):
    registry.attach(ONE, A)
    registry.attach(TWO, A)
    assert not registry.is_attached(ONE, A)
    registry.remove_session(ONE, A)
    registry.remove_stream(ONE)
    assert registry.is_attached(TWO, A)
    assert node.streams == {A: TWO}
    registry.remove_stream(TWO)
    registry.remove_stream(TWO)
    assert not registry.is_attached(TWO, A)
    assert node.streams == {}


def test_only_the_present_sessions_of_a_stream_count_against_its_limit(registry):
    for session in (A, B, A):
        registry.attach(ONE, session, 2)
    with pytest.raises(TooMuch, match="at most 2") as refused:
        registry.attach(ONE, C, 2)
    assert refused.value.facts == {"limit": "2"}
    registry.attach(TWO, A, 2)
    registry.attach(ONE, C, 2)
    registry.remove_session(ONE, B)
    registry.attach(ONE, A, 2)
    with pytest.raises(InvalidArgument, match="16 or 32 bytes, not 1"):
        registry.attach(TWO, b"a")


async def test_only_applied_sessions_count_as_live(node, registry):
    assert registry.count_live(ONE) == 0
    for session in (UNKNOWN, (await node.open()).id):
        registry.attach(ONE, session)
    assert registry.count_live(ONE) == 1


async def test_the_owner_of_a_session_is_checked_until_this_node_has_applied_it(node, registry):
    claims = []
    node.attach = lambda session, stream, identity="": claims.append(identity)
    with node.lagging(), called_by("svc"):
        session = (await node.open()).id
    with called_by("other"):
        registry.attach(ONE, session)
        assert not registry.is_attached(ONE, session)
        await node.read_barrier()
        with pytest.raises(PermissionDenied):
            registry.attach(ONE, session)
    with called_by("svc", "another-group"), pytest.raises(PermissionDenied):
        registry.attach(TWO, session)
    with called_by("svc", "g"):
        registry.attach(TWO, session)
    assert registry.is_attached(TWO, session)
    assert claims == ["other", ""]

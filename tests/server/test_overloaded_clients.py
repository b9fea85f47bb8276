"""The SDK and the agent retry when a node answers RESOURCE_EXHAUSTED."""

from contextlib import aclosing, asynccontextmanager
from itertools import count
from types import SimpleNamespace

import pytest

import coord
from coord.agent.databases.lineage.group_record import GroupRecord
from coord.agent.witness.registry import MonitoredMember
from coord.agent.witness.reporter import Reporter
from coord.errors import PermissionDenied, TooMuch, Unavailable
from coord.server.member.sessions import SessionCommands
from coord.server.rpc.auth import Authorizer
from coord.system import SystemClock
from tests.support.server.requests import PRIMARY, SECRET, STANDBY, populated
from tests.support.waiting import until

pytestmark = pytest.mark.slow

REFUSALS = 3


def refusing(monkeypatch, owner, name, refusals):
    """The method raises TooMuch for its first calls."""
    original, calls = getattr(owner, name), count(1)

    def refuse_first(*arguments, **options):
        if next(calls) <= refusals:
            raise TooMuch("this node is overloaded")
        return original(*arguments, **options)

    monkeypatch.setattr(owner, name, refuse_first)


@pytest.fixture
def overloaded(serving, monkeypatch):
    @asynccontextmanager
    async def start(owner=Authorizer, name="authenticate", refusals=REFUSALS):
        refusing(monkeypatch, owner, name, refusals)
        async with serving(populated()) as env:
            yield env.node, [f"127.0.0.1:{env.server.port}"]

    return start


@pytest.mark.parametrize("refused_by", [(Authorizer, "authenticate"), (SessionCommands, "open")])
async def test_a_member_joins(overloaded, refused_by):
    async with (
        overloaded(*refused_by) as (node, endpoints),
        coord.Member("other", "m", endpoints=endpoints),
    ):
        assert node.state.owner_of("other").member == "m"


async def test_a_client_reads(overloaded):
    async with overloaded() as (_, endpoints), coord.Client(endpoints) as client:
        assert (await client.primary("g")).member == "a"


async def test_a_client_gives_up_at_its_deadline(overloaded):
    async with (
        overloaded(refusals=1_000) as (_, endpoints),
        coord.Client(endpoints, timeout_ms=300) as client,
    ):
        with pytest.raises(Unavailable, match="no answer within 300 ms"):
            await client.primary("g")


async def test_a_client_watches(overloaded):
    async with (
        overloaded() as (_, endpoints),
        coord.Client(endpoints) as client,
        aclosing(client.watch("g")) as changes,
    ):
        assert (await anext(changes)).group == "g"


async def test_the_agent_records_heirs_with_its_session_id(overloaded):
    async with overloaded() as (node, endpoints):
        identity = SimpleNamespace(
            group="g", endpoints=endpoints, tls=None, token="", discover=True
        )
        await GroupRecord(identity, SystemClock(), lambda: PRIMARY).set_promotable(
            0, 1, "d", ("a",)
        )
        with pytest.raises(PermissionDenied):
            await GroupRecord(identity, SystemClock(), lambda: STANDBY).set_promotable(
                0, 1, "d", ("b",)
            )
        assert node.state.groups["g"].heirs == ("a",)


async def test_a_witness_reports(overloaded):
    async with overloaded() as (node, endpoints):
        reporter = Reporter(endpoints, tls=None, token="")
        reporter.report(MonitoredMember(group="g", member="a", secret=SECRET.hex()))
        await until(lambda: PRIMARY not in node.state.handles)
        await reporter.close()

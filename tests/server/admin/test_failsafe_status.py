"""What operators are told about groups in failsafe mode."""

from contextlib import asynccontextmanager
from types import SimpleNamespace

import pytest

from coord.api.v1 import admin_pb2
from coord.cli.commands.group import format_group
from coord.cli.commands.status import format_status
from coord.core.commands import DeleteGroup, Open, RemoveMember, Renew, ReportFailsafe
from coord.core.ids import SessionId
from coord.core.levels import FAILSAFE_LEVEL
from coord.core.state import Opening

HOUR_MS = 3_600_000


class Members:
    """Acts for the members of group "g"."""

    def __init__(self, node):
        self.node, self.alive = node, set()
        node.state.feature_level = FAILSAFE_LEVEL
        node.create("g", failsafe_ms=HOUR_MS)

    @property
    def record(self):
        return self.node.state.groups["g"].failsafe

    def open(self, name):
        id_ = SessionId(f"{name}{self.node.state.applied}".encode().ljust(16))
        opening = Opening(id=id_, group="g", member=name)
        self.node.apply(Open(request_id="", opening=opening, at_ms=self.node.clock.wall_ms()))
        self.alive.add(name)

    def report(self, name, **fields):
        handle = self.node.state.session_of("g", name).handle
        self.node.apply(
            ReportFailsafe(
                request_id="", handle=handle, incarnation=name, address=f"{name}:7", **fields
            )
        )

    def join(self, *names):
        for name in names:
            self.open(name)
            self.report(name)

    def test_links(self, *unreachable):
        version, owner = self.record.version, self.node.state.owner_of("g").member
        self.report(owner, acknowledged=version, tested=version, unreachable=unreachable)

    def pass_s(self, seconds):
        for _ in range(seconds):
            self.node.pass_ms(1000)
            handles = tuple(self.node.state.session_of("g", name).handle for name in self.alive)
            self.node.apply(Renew(handles=handles, sequences=(self.node.clock.ms,) * len(handles)))


@pytest.fixture
def failsafe(serving):
    @asynccontextmanager
    async def start():
        async with serving() as env:
            members = Members(env.node)
            members.join("a", "b")
            members.test_links()

            async def show():
                return await env.admin.GetGroup(admin_pb2.GetGroupRequest(name="g"))

            async def group():
                return (await show()).group

            async def status():
                return await env.admin.GetStatus(admin_pb2.GetStatusRequest())

            async def explain():
                response = await env.admin.Explain(admin_pb2.ExplainRequest(group="g"))
                return " ".join(response.summary)

            yield members, SimpleNamespace(show=show, group=group, status=status, explain=explain)

    return start


def successors(group):
    return {entry.member: entry.state for entry in group.failsafe.successors}


async def test_a_ready_group_says_so_and_other_groups_say_nothing(failsafe):
    async with failsafe() as (members, ask):
        members.node.create("plain")
        ready, plain = (await ask.status()).groups
        assert (ready.failsafe.state, ready.failsafe.survives_outage) == ("ready", True)
        assert (ready.condition, successors(ready)) == ("ok", {"a": "primary", "b": "reachable"})
        assert not plain.HasField("failsafe")
        assert "would survive an outage of the nodes of up to 1 h" in await ask.explain()


async def test_a_join_causes_no_warning_while_links_are_tested(failsafe):
    async with failsafe() as (members, ask):
        members.open("c")
        assert not (await ask.group()).warnings
        members.report("c")
        group = await ask.group()
        assert (group.failsafe.state, group.failsafe.survives_outage) == ("testing", False)
        assert not group.warnings


async def test_a_failed_link_stays_a_warning_during_the_next_test(failsafe):
    async with failsafe() as (members, ask):
        members.test_links("b")
        members.join("c")
        group = await ask.group()
        assert group.summary == "would not survive an outage of the nodes"
        assert "a gets no answer from b at b:7" in group.warnings[0]
        assert successors(group) == {"a": "primary", "b": "unreachable", "c": "untested"}


async def test_removing_a_lost_successor_ends_the_exposure(failsafe):
    async with failsafe() as (members, ask):
        members.alive.remove("b")
        members.pass_s(5)
        assert "coordctl member remove g b" in await ask.explain()
        assert successors(await ask.group())["b"] == "no_session"
        assert "a, b (no session)" in "\n".join(format_status(await ask.status()))
        members.node.apply(RemoveMember(request_id="", group="g", member="b"))
        members.test_links()
        assert (await ask.group()).failsafe.survives_outage


async def test_a_member_that_never_registers_is_reported_as_ineligible(failsafe):
    async with failsafe() as (members, ask):
        members.open("old")
        members.pass_s(4)
        group, text = await ask.group(), "old is not eligible: it has not registered"
        assert group.failsafe.survives_outage
        assert group.warnings[0].startswith(text)
        assert text in await ask.explain()


async def test_a_wait_counts_down_and_names_the_command_that_ends_it(failsafe):
    async with failsafe() as (members, ask):
        for name in ("b", "a"):
            members.alive.remove(name)
            members.pass_s(5)
        assert "start a member, then run" in (await ask.group()).warnings[0]
        members.join("c")
        before = await ask.group()
        members.pass_s(120)
        group = await ask.group()
        assert (group.condition, group.summary) == ("no_primary", "waiting for a former primary")
        assert before.failsafe.wait_left.seconds - group.failsafe.wait_left.seconds == 120
        assert group.failsafe.former_primary == "a"
        [warning] = group.warnings
        assert warning.startswith("waiting up to 59 min more")
        assert warning.endswith("coordctl failover g --to c --now")
        assert (await ask.explain()).count(warning) == 1


async def test_a_deleted_group_says_how_long_it_keeps_its_name(failsafe):
    async with failsafe() as (members, ask):
        members.alive.clear()
        members.pass_s(5)
        members.node.apply(DeleteGroup(request_id="", name="g"))
        [warning] = (await ask.group()).warnings
        assert "1 h 1 min more" in warning
        assert warning.endswith("keeps its name")
        assert "coordctl group delete g --now" in warning


async def test_without_a_majority_the_primary_may_be_continuing(failsafe):
    async with failsafe() as (members, ask):
        members.node.quorum = False
        status = await ask.status()
        assert "primaries in failsafe mode may continue" in status.warnings[1]
        assert status.groups[0].summary.endswith("may be continuing in failsafe mode")
        assert status.groups[0].failsafe.state == "unknown"
        assert "would" not in "\n".join(format_group(await ask.show()))

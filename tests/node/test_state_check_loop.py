"""When the state check asks for checkpoints, and what it tells its peers. Time is simulated."""

import asyncio
from hashlib import sha256

import pytest

from coord.core.state import State
from coord.daemon import quarantine
from coord.engine.interface import Contradiction, RolledBack
from coord.errors import ConfigError
from coord.node import findings
from coord.node.state_check import (
    CHECKPOINTS_KEPT,
    StateCheck,
    StateDiverged,
    compare,
    divergences,
    explain,
)
from coord.store.v1.peer_pb2 import Divergence, NodeReport
from coord.wire.states import state_digest
from tests.support.node.reports import THREE, report
from tools.sim.env.disk import MemoryDisk


class Node:
    """Node n1, and the thread in which it hashes."""

    name, roster, leading = "n1", THREE, True

    def __init__(self):
        self.now_s, self.hash_s, self.checkpoints_s = 1000.0, 0, []
        self.reports, self.sent = {}, []
        self.check = StateCheck(
            self,
            self,
            add_checkpoint=lambda: self.checkpoints_s.append(self.now_s - 1000),
            send_report=self.send_report,
        )

    async def call(self, function):
        self.now_s += self.hash_s
        return function()

    def nodes(self):
        return list(self.reports.values())

    def send_report(self):
        self.sent.append(report("n1", {}))
        self.check.add_to_report(self.sent[-1])
        self.receive(self.sent[-1])

    def receive(self, *reports):
        for one in reports:
            self.reports[one.node] = one
            self.check.on_report(one)

    async def run(self, seconds=0):
        for step_s in [0] + [0.5] * int(seconds * 2):
            self.now_s += step_s
            for _ in range(10):
                await asyncio.sleep(0)


@pytest.fixture
async def node(monkeypatch):
    node = Node()
    monkeypatch.setattr(asyncio.get_running_loop(), "time", lambda: node.now_s)
    node.task = asyncio.create_task(node.check.run())
    await node.run()
    yield node
    node.task.cancel()


@pytest.mark.parametrize(("leading", "times_s"), [(True, [10, 20]), (False, [])])
async def test_only_the_leader_adds_checkpoints_unasked(node, leading, times_s):
    node.leading = leading
    await node.run(21)
    assert node.checkpoints_s == times_s


async def test_a_request_is_served_once_and_as_soon_as_the_rate_allows(node):
    for seconds in (1, 0, 2):
        node.check.request()
        await node.run(seconds)
    assert node.checkpoints_s == [0.5, 1, 1.5]


@pytest.mark.parametrize(("requested", "at_s"), [(True, 2.75), (False, 50.25)])
async def test_a_slow_hash_makes_checkpoints_rarer(node, requested, at_s):
    node.hash_s = 0.25
    node.check.submit(State())
    await node.run()
    if requested:
        node.check.request()
    await node.run(51)
    assert node.checkpoints_s == [at_s]


async def test_the_newest_digests_are_reported_also_of_an_inconsistent_state(node):
    states = [State(applied=index) for index in range(CHECKPOINTS_KEPT)]
    for state in [*states, State(applied=9, renewed={1: (1, 1)})]:
        node.check.submit(state)
        await node.run()
    broken = sha256(b"renewals are recorded for sessions that are not live").digest()
    assert len(node.sent) == CHECKPOINTS_KEPT + 1
    assert [(one.index, one.digest) for one in node.sent[-1].checkpoints] == [
        *((state.applied, state_digest(state)) for state in states[1:]),
        (9, broken),
    ]


async def test_a_tie_is_reported_once_and_kept_until_the_nodes_agree(node):
    node.receive(report("n2", {5: b"a"}), report("n3", {5: b"x"}))
    await node.run(1)
    node.receive(report("n2", {}), report("n3", {}))
    await node.run(1)
    tie = [Divergence(node=name, incarnation=b"first", index=5) for name in ("n2", "n3")]
    assert ([list(one.divergences) for one in node.sent], divergences(node)) == ([tie], tie)
    node.receive(report("n2", {4: b"b"}), report("n3", {4: b"b"}))
    assert divergences(node) == tie
    node.receive(report("n2", {5: b"b"}), report("n3", {5: b"b"}))
    await node.run(1)
    assert [len(one.divergences) for one in node.sent] == [2, 0]


def test_half_of_the_voters_are_no_majority_and_the_first_finding_is_kept():
    four = type(THREE)(nodes=(*THREE.nodes, type(THREE.nodes[0])(name="n4")))
    reports = [report(name, {5: b"a", 9: b"a"}) for name in ("n1", "n2")]
    reports.append(report("n3", {5: b"x", 9: b"x"}))
    for roster, outvoted in ((four, False), (THREE, True)):
        finding = compare(reports, roster)["n3"]
        assert (finding.index, finding.outvoted) == (5, outvoted)


async def test_a_peers_rollback_is_announced_at_once_and_outlasts_a_restart(node):
    disk = MemoryDisk()
    disk.append(f"{findings.NAME}.new", b"left over")
    node.check.load_findings(disk)
    node.receive(NodeReport(node="n2", applied_index=9), NodeReport(node="n2", start_index=1))
    await node.run()
    rollback = Divergence(node="n2", index=9, rolled_back=True)
    assert list(node.sent[0].divergences) == divergences(node) == [rollback]
    restarted = Node()
    restarted.check.load_findings(disk)
    restarted.send_report()
    assert list(restarted.sent[0].divergences) == [rollback]


@pytest.mark.parametrize(
    ("error", "fields"),
    [
        (RolledBack("why", acked=9), {"index": 9, "rolled_back": True}),
        (Contradiction("why"), {"contradicted": True}),
        (StateDiverged("why"), None),
    ],
)
async def test_a_nodes_own_finding_is_stored_and_announced(node, error, fields):
    disk = MemoryDisk()
    assert not quarantine.has_diverged_state(disk)
    assert quarantine.store_finding(disk, error) is True
    assert quarantine.has_diverged_state(disk) is (fields is None)
    with pytest.raises(ConfigError, match=r"why$"):
        quarantine.check_quarantine(disk)
    node.send_report()
    node.check.announce(error)
    expected = [Divergence(node="n1", incarnation=b"first", **fields)] if fields else []
    assert (len(node.sent), list(node.sent[-1].divergences)) == (2, expected)
    if fields:
        await node.run()
        assert (type(node.task.exception()), node.task.exception().facts) == (
            type(error),
            error.facts,
        )


@pytest.mark.parametrize("error", [RolledBack("why", acked=9), Contradiction("why")])
async def test_a_finding_before_the_first_report_is_announced(node, error):
    """The leader's message may already be queued when the node takes its first step."""
    node.check.announce(error)
    assert [(one.node, one.incarnation) for one in node.sent[-1].divergences] == [("n1", b"first")]


@pytest.mark.parametrize(
    ("kind", "text"),
    [
        ({}, "Start the nodes that are down"),
        ({"outvoted": True}, "differs from the majority's at log index 5"),
        ({"rolled_back": True}, "has lost entry 5"),
        ({"contradicted": True}, "a leader contradicts"),
    ],
)
def test_each_finding_names_its_node_and_has_its_own_advice(kind, text):
    explanation = explain(Divergence(node="n3", index=5, **kind))
    assert (text in explanation, "node n3" in explanation) == (True, True)


async def test_busy_nodes_compare_their_states_rarely_unless_they_are_asked_to(node):
    node.receive(NodeReport(node="n2", busy_with_members=True))
    await node.run(320)
    node.check.request()
    await node.run()
    assert node.checkpoints_s == [300, 320]

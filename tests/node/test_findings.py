"""Fatal findings are stored, shared between nodes, and end only when an operator acts."""

from dataclasses import replace
from types import SimpleNamespace
from unittest.mock import AsyncMock

import pytest

from coord.core.nodes import initial_roster
from coord.daemon.quarantine import Markers, check_quarantine, run_until_finding
from coord.engine.interface import Contradiction, RolledBack
from coord.errors import ConfigError
from coord.node.findings import NAME, FatalFindings, find_rollback
from coord.node.state_check import StateCheck, StateDiverged
from coord.node.threads import Worker, stop_threads
from coord.store.v1.peer_pb2 import Divergence, NodeReport
from tests.support.randomness import SeededRandom
from tools.sim.env.disk import MemoryDisk

THREE = initial_roster(["n1", "n2", "n3"])


def finding(kind="outvoted"):
    return Divergence(node="n3", incarnation=b"first", index=9, **{kind: True})


def n3(**fields):
    return NodeReport(**{"node": "n3", "incarnation": b"first", **fields})


def test_a_finding_of_a_peer_survives_a_power_loss_and_a_failed_write():
    disk = MemoryDisk()
    findings, report = FatalFindings(disk), NodeReport(node="n1", divergences=[finding()])
    disk.failing = {"sync"}
    findings.update([], [report], THREE)
    disk.failing = set()
    findings.update([], [], THREE)
    disk.crash(SeededRandom(1))
    assert FatalFindings(disk).by_node == {"n3": finding()}
    disk.replace(NAME, b"\xff")
    assert FatalFindings(disk).by_node == {}


@pytest.mark.parametrize(
    ("kind", "reports", "roster", "stays"),
    [
        ("outvoted", [], initial_roster([]), True),
        ("outvoted", [n3(start_index=50)], THREE, True),
        ("contradicted", [n3(start_index=50)], THREE, True),
        ("rolled_back", [n3(start_index=8)], THREE, True),
        ("rolled_back", [n3(start_index=9)], THREE, False),
        ("outvoted", [n3(incarnation=b"second")], THREE, False),
        ("outvoted", [n3()], replace(THREE, removed=(b"first",)), False),
    ],
)
def test_what_ends_a_finding(kind, reports, roster, stays):
    disk = MemoryDisk()
    FatalFindings(disk).update([finding(kind)], [], THREE)
    FatalFindings(disk).update([], reports, roster)
    assert bool(FatalFindings(disk).by_node) == stays


@pytest.mark.parametrize(
    ("report", "found"),
    [
        (n3(start_index=8, uptime_ms=1, applied_index=9), True),
        (n3(start_index=8, uptime_ms=900), True),
        (n3(start_index=9), False),
        (n3(start_index=0), False),
        (n3(start_index=1, incarnation=b"second"), False),
        (n3(start_index=2, uptime_ms=900, applied_index=9), False),
    ],
)
def test_a_node_must_restart_with_all_that_it_applied(report, found):
    before = n3(start_index=2, applied_index=9, uptime_ms=500)
    assert find_rollback(before, report) == (finding("rolled_back") if found else None)


async def run_n3(kind, disk):
    """Its only peer reports a finding about it."""
    reports = [n3(), NodeReport(node="n1", divergences=[finding(kind)])]
    cluster = SimpleNamespace(name="n3", roster=THREE, leading=False, nodes=lambda: reports)
    check = StateCheck(cluster, None, add_checkpoint=list, send_report=list)
    for report in reports:
        check.on_report(report)
    markers = Markers(disk, Worker("test"), AsyncMock())
    try:
        await run_until_finding(SimpleNamespace(state_check=check, run=check.run), markers)
    finally:
        stop_threads(markers.thread)


@pytest.mark.parametrize(
    ("kind", "error"),
    [("outvoted", StateDiverged), ("rolled_back", RolledBack), ("contradicted", Contradiction)],
)
async def test_a_node_stops_for_good_when_a_peer_has_a_finding_about_it(kind, error):
    disk = MemoryDisk()
    with pytest.raises(error):
        await run_n3(kind, disk)
    disk.crash(SeededRandom(1))
    with pytest.raises(ConfigError, match="coordctl node replace n3"):
        check_quarantine(disk)


async def test_a_finding_that_cannot_be_stored_prevents_the_automatic_restart():
    disk = MemoryDisk()
    disk.failing = {"append"}
    with pytest.raises(ConfigError, match="rolled back"):
        await run_n3("rolled_back", disk)

"""The small files of a running node, on a disk whose syncs do not return."""

import asyncio
import threading

import pytest

from coord.core.levels import FEATURE_LEVEL
from coord.core.nodes import Roster
from coord.daemon.join_guard import JoinGuard
from coord.daemon.quarantine import Markers, check_quarantine
from coord.errors import ConfigError
from coord.node.findings import FatalFindings
from coord.node.threads import Worker, stop_threads
from coord.store.v1.peer_pb2 import Divergence, Hello
from tools.polling import eventually
from tools.sim.env.disk import MemoryDisk


class StallingDisk(MemoryDisk):
    def __init__(self):
        super().__init__()
        self.works = threading.Event()
        self.works.set()

    def sync(self, name):
        assert self.works.is_set() or threading.current_thread() is not threading.main_thread()
        self.works.wait()
        super().sync(name)


@pytest.fixture
def disk():
    return StallingDisk()


@pytest.fixture
def thread(disk):
    yield (worker := Worker("test"))
    disk.works.set()
    stop_threads(worker)


async def test_a_new_peer_is_accepted_only_once_it_is_stored(disk, thread):
    guard = JoinGuard(disk, ["n2", "n3"], first_start=True)
    first, second = (
        Hello(incarnation=b"first", feature_level=FEATURE_LEVEL),
        Hello(incarnation=b"second", feature_level=FEATURE_LEVEL),
    )
    assert guard.check_peer("n2", first) is None
    guard.thread = thread
    disk.failing = {"append"}
    assert "could not store" in await guard.check_peer("n3", first)
    disk.failing = set()
    disk.works.clear()
    stored = guard.check_peer("n3", first)
    await asyncio.wait([stored], timeout=0.05)
    assert [guard.check_peer("n3", one) for one in (first, second)] == [stored] * 2
    assert guard.check_peer("n2", first) is None
    disk.works.set()
    assert await stored is None
    for one in (guard, JoinGuard(disk, [], first_start=False)):
        for peer in ("n2", "n3"):
            assert "another data directory" in one.check_peer(peer, second)
            assert one.check_peer(peer, first) is None


async def test_findings_count_at_once_and_the_last_ones_are_stored(disk, thread):
    findings = FatalFindings(disk, thread)
    disk.works.clear()
    for name in ("n2", "n3", "n4"):
        findings.update([Divergence(node=name, outvoted=True)], [], Roster())
        assert name in findings.by_node
        await asyncio.sleep(0.01)
    disk.works.set()
    await thread.call(list)
    assert FatalFindings(disk).by_node == findings.by_node


async def test_a_node_closes_its_ports_while_it_waits_for_its_marker(disk, thread):
    closed = asyncio.Event()

    async def close_ports():
        closed.set()

    disk.works.clear()
    storing = asyncio.create_task(Markers(disk, thread, close_ports).store("it has diverged"))
    await eventually(closed.is_set)
    assert not storing.done()
    disk.works.set()
    assert await storing
    with pytest.raises(ConfigError, match="it has diverged"):
        check_quarantine(disk)

"""Blocks that ignore the loss of their lease: which may run on, and which end their process."""

import signal
import sys
from contextlib import ExitStack
from pathlib import Path

import pytest

import coord.testing
from coord.errors import LockTimeout, NotFound
from tests.support.client.programs import Programs
from tools.polling import wait_for

pytestmark = pytest.mark.slow

COORDCTL = Path(sys.executable).with_name("coordctl")
GROUPS = ["plain", "visited", "taken", "removed", "pair"]
SETTINGS = "".join(f'[[group]]\nname = "{name}"\n' for name in GROUPS) + "slots = 2\n"
HOLDER = """
import os, sys, time, coord.sync

@coord.sync.lock(sys.argv[1], create=True, min_hold_ms=3_600_000 * ("cron" in sys.argv[1]))
def export():
    grant = coord.current_grant()
    print("holding")
    while grant.is_held():
        time.sleep(0.05)
    print("lost")
    time.sleep(12)  # Without the lock, the process ends after 11 s.
    print("outlasted", grant.stop.is_set(), grant.is_held())
    while not os.path.exists("finish"):
        time.sleep(0.05)

export()
"""


@pytest.fixture
def cluster(monkeypatch):
    with coord.testing.Cluster(nodes=1, groups=[], settings=SETTINGS) as cluster:
        monkeypatch.setenv("COORD_ENDPOINTS", ",".join(cluster.endpoints))
        yield cluster


@pytest.fixture
def programs(cluster, tmp_path):
    with Programs(tmp_path, cluster.endpoints) as programs:
        yield programs


def members(group):
    with coord.sync.Client() as client:
        try:
            return {one.member: list(one.slots) for one in client.members(group)}
        except NotFound:
            return {}


def hold(programs, group):
    holder = programs.start("-c", HOLDER, group)
    holder.expect("holding")
    return holder


def lock(group, **options):
    return coord.sync.lock(group, create=True, end_stuck_callbacks=False, **options)


def finish(programs, holders):
    (programs.folder / "finish").touch()
    for holder in holders:
        assert "LockLost: the lock" in holder.finish(1)


def test_a_block_keeps_the_lock_through_a_restart_of_the_nodes(cluster, programs):
    holder, removed = hold(programs, "plain"), hold(programs, "removed")
    cluster.kill("n1")
    holder.expect("lost")
    removed.expect("lost")
    cluster.start("n1")
    (member,) = wait_for(lambda: members("removed"))
    programs.start(COORDCTL, "member", "remove", "removed", member)
    holder.expect("outlasted True False")
    with pytest.raises(LockTimeout), lock("plain", timeout_ms=0):
        pass
    assert "did not stop" in removed.finish(70)
    finish(programs, [holder])
    assert wait_for(lambda: not members("plain"))


def test_a_block_whose_session_has_expired_runs_on_only_if_nobody_had_its_slot(programs):
    """One wait for the release timeout serves all."""
    with lock("pair"):
        kept = {"pair": hold(programs, "pair")}
    kept |= {name: hold(programs, name) for name in ("object-1", "cron", "plain")}
    taken, visited = ("taken", "cron-deleted"), ("visited", "object-2", "cron-visited")
    ended = {name: hold(programs, name) for name in taken + visited}
    for holder in (kept | ended).values():
        holder.process.send_signal(signal.SIGSTOP)
    wait_for(lambda: not any(map(members, kept | ended)))
    for name in ("cron-deleted", "cron-visited"):
        programs.start(COORDCTL, "group", "delete", name).finish()
    for name in visited:
        with lock(name, min_hold_ms=3_600_000 * ("cron" in name)):
            pass
    with ExitStack() as others:
        for name in taken:
            others.enter_context(lock(name))
        for holder in (kept | ended).values():
            holder.process.send_signal(signal.SIGCONT)
        for holder in ended.values():
            assert "did not stop" in holder.finish(70)
    for holder in kept.values():
        holder.expect("outlasted True False")
    assert [list(members(name).values()) for name in kept] == [[[1]], [[0]], [[]], [[0]]]
    finish(programs, kept.values())
    assert wait_for(lambda: not any(map(members, kept)))

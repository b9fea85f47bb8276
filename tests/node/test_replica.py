"""Three replicas with the real engine, without sockets."""

import pytest

from coord.core.commands import AddAuditEntry, Ending, PutGroup, Transfer
from coord.core.events import Passed, Renewed
from coord.core.ids import SessionId
from coord.core.planning.ranking import Report
from coord.core.state import Cause, GroupSpec
from coord.errors import ConfigError, TooMuch
from coord.node import heartbeats, pending, snapshots
from coord.node import replica as replica_module
from coord.node.leader.leadership import LeaderPhase


def follower_of(replicas):
    leader = replicas.settle()
    return next(replicas.others(leader.name))


def send_heartbeats(replicas, members, for_ms, every_ms=300):
    """Members send heartbeats: `members` maps each session to the node it is connected to."""
    sequence = int(replicas.clock.ms)
    for _ in range(0, for_ms, every_ms):
        sequence += 1
        for session, node in members.items():
            if node.alive:
                replicas.heartbeat(node, session, sequence)
        replicas.run(every_ms)


def same_everywhere(replicas):
    states = [node.replica.state for node in replicas.nodes.values() if node.alive]
    replicas.until(
        lambda: (
            len({(s.applied, s.digest) for s in (n.replica.state for n in alive(replicas))}) == 1
        ),
        what="all nodes have the same state",
    )
    return states[0]


def alive(replicas):
    return [node for node in replicas.nodes.values() if node.alive]


def test_a_new_cluster_bootstraps_and_creates_the_configured_groups(replicas):
    replicas.settle()
    state = same_everywhere(replicas)
    assert state.settings.cluster_id == "test"
    assert list(state.groups) == ["payments"]


def test_a_heartbeat_is_acknowledged_by_the_node_that_got_it_and_only_once_committed(replicas):
    node = follower_of(replicas)
    session = replicas.join(node, "a")
    replicas.heartbeat(node, session, 7)
    assert replicas.acked(node, session) == []
    replicas.until(lambda: replicas.acked(node, session) == [7], within_ms=100, what="the ack")


def test_a_request_at_a_follower_is_forwarded_and_answered_there(replicas):
    node = follower_of(replicas)
    assert replicas.create(node, "orders").generation == 1
    assert replicas.create(node, "orders").error == "AlreadyExists"


def test_a_dead_primary_is_replaced_after_its_lease(replicas):
    node = follower_of(replicas)
    replicas.join(node, "a")
    second = replicas.join(node, "b")
    replicas.until(lambda: replicas.primary(node) == "a", what="a is primary")
    started_ms = replicas.clock.ms
    send_heartbeats(replicas, {second: node}, 900)
    assert replicas.primary(node) == "a"
    send_heartbeats(replicas, {second: node}, 300)
    assert replicas.primary(node) == "b"
    assert replicas.clock.ms - started_ms <= 1300


def test_a_failing_leader_moves_no_primary(replicas):
    leader = replicas.settle()
    node = next(replicas.others(leader.name))
    first, second = replicas.join(node, "a"), replicas.join(node, "b")
    for _ in range(3):
        leader = replicas.settle()
        send_heartbeats(replicas, {first: node, second: node}, 600)
        if leader is node:
            break
        leader.crash()
        send_heartbeats(replicas, {first: node, second: node}, 1500, every_ms=100)
        assert replicas.primary(node) == "a"
        leader.start()
        replicas.connect(leader.name)
        send_heartbeats(replicas, {first: node, second: node}, 300)
    assert not [t for t in node.replica.state.history["payments"] if t.cause == Cause.EXPIRED]


def test_a_new_leader_commits_heartbeats_before_it_has_caught_up(replicas):
    """Messages take 1 ms: one for the disconnect, two each for the pre-vote, the vote, the leader's
    first entry and the next one, and one for the commit index."""
    leader = replicas.settle()
    nodes = list(replicas.others(leader.name))
    sessions = [replicas.join(node, node.name) for node in nodes]
    replicas.run(200)
    leader.crash()
    died_ms = replicas.clock.ms
    for node, session in zip(nodes, sessions, strict=True):
        replicas.heartbeat(node, session, 1)
    for node, session in zip(nodes, sessions, strict=True):
        replicas.until(lambda: replicas.acked(node, session), what="the ack")  # noqa: B023
    replicas.settle()
    assert replicas.clock.ms - died_ms < 11


def test_primary_and_leader_dying_together_cost_one_lease_not_two(replicas):
    leader = replicas.settle()
    node = next(replicas.others(leader.name))
    first, second = replicas.join(node, "a"), replicas.join(node, "b")
    send_heartbeats(replicas, {first: node, second: node}, 600)
    leader.crash()
    died_ms = replicas.clock.ms
    while replicas.primary(node) != "b":
        send_heartbeats(replicas, {second: node}, 100, every_ms=100)
        assert replicas.clock.ms - died_ms < 1300, "a second lease was waited for"


def test_a_minority_grants_nothing_and_acknowledges_nothing(replicas):
    leader = replicas.settle()
    session = replicas.join(leader, "a")
    replicas.run(300)
    for peer in replicas.others(leader.name):
        replicas.cut.add(frozenset((leader.name, peer.name)))
    acked = len(replicas.acked(leader, session))
    send_heartbeats(replicas, {session: leader}, 3000)
    assert len(replicas.acked(leader, session)) == acked
    assert leader.replica.leader.phase is LeaderPhase.FOLLOWING, "it has stepped down"


def test_a_restarted_node_keeps_its_state_and_restarts_every_lease(replicas):
    node = follower_of(replicas)
    session = replicas.join(node, "a")
    send_heartbeats(replicas, {session: node}, 600)
    applied = node.replica.state.applied
    node.crash()
    replicas.run(100)
    node.start()
    replicas.connect(node.name)
    replicas.until(lambda: node.replica.state.applied >= applied, what="it has caught up")
    handle = node.replica.state.handles[session]
    assert node.replica.leases.left_ms(handle) > 900, "the lease restarts on this node"
    same_everywhere(replicas)


def test_all_nodes_restart_from_snapshots_and_logs(replicas):
    leader = replicas.settle()
    session = replicas.join(leader, "a")
    for number in range(250):
        leader.replica.submit(f"n{number}", encode(AddAuditEntry(request_id=f"n{number}")))
    replicas.until(lambda: leader.replica.state.applied > 250, what="all is applied")
    replicas.run(200)
    term = leader.replica.state.groups["payments"].slots[0].term
    for node in replicas.nodes.values():
        node.crash()
    for node in replicas.nodes.values():
        node.start()
    for name in replicas.names:
        replicas.connect(name)
    leader = replicas.settle()
    assert leader.replica.state.groups["payments"].slots[0].term == term
    assert session in leader.replica.state.handles
    same_everywhere(replicas)


def test_the_size_of_the_log_also_triggers_a_snapshot(replicas, monkeypatch):
    leader = replicas.settle()
    replicas.run(200)
    replicas.create(leader, "small")
    assert "snapshot" not in leader.disk.names()
    monkeypatch.setattr(snapshots, "SNAPSHOT_BYTES", 1000)
    note = AddAuditEntry(request_id="large", outcome="x" * 1000)
    replicas.submit(leader, note)
    assert "snapshot" in leader.disk.names()
    assert leader.replica.state.applied < leader.replica.snapshots.every


@pytest.mark.slow
def test_a_node_that_is_far_behind_catches_up_from_a_snapshot(replicas):
    leader = replicas.settle()
    node = next(replicas.others(leader.name))
    session = replicas.join(node, "a")
    node.crash()
    for number in range(300):
        leader.replica.submit(f"n{number}", encode(AddAuditEntry(request_id=f"n{number}")))
        replicas.run(2)
    node.start()
    node.events.clear()
    replicas.connect(node.name)
    replicas.until(lambda: session in node.replica.state.handles, what="it has the state")
    same_everywhere(replicas)


def encode(command):
    from coord.wire.commands import encode_command

    return encode_command(command)


def test_a_read_barrier_passes_once_the_leader_has_committed_it(replicas):
    node = follower_of(replicas)
    node.replica.read_barrier(1 << 62)
    node.due_ms = replicas.clock.ms
    passed = (1 << 62,)
    replicas.until(lambda: Passed(passed) in node.events, within_ms=50, what="the barrier passed")


def test_the_leader_adds_a_successor_when_a_member_closes_its_session(replicas):
    node = follower_of(replicas)
    first = replicas.join(node, "a")
    replicas.join(node, "b")
    handle = node.replica.state.handles[first]
    close = Transfer(request_id="bye", endings=(Ending(handle=handle, cause=Cause.CLOSED),))
    replicas.submit(node, close)
    assert replicas.primary(node) == "b"


def test_a_heartbeat_of_an_unknown_session_is_reported_as_unknown(replicas):
    node = follower_of(replicas)
    seen = []
    finish = node._use
    node._use = lambda effects: (seen.extend(effects.unknown_sessions), finish(effects))
    replicas.heartbeat(node, SessionId(b"from another life"), 1)
    replicas.until(
        lambda: seen == [b"from another life"], what="the session is reported as unknown"
    )


def test_the_leader_gets_reports_from_every_node(replicas):
    leader = replicas.settle()
    node = next(replicas.others(leader.name))
    session = replicas.join(node, "a")
    failing = Report(health=2, detail="disk full")
    replicas.heartbeat(node, session, 1, failing)
    replicas.run(50)
    handle = leader.replica.state.handles[session]
    assert leader.replica.leader.reports[handle] == failing
    leader.crash()
    replicas.run(400)
    new_leader = replicas.settle()
    replicas.run(100)
    assert new_leader.replica.leader.reports[handle] == failing, "the next leader gets it too"


def test_a_node_refuses_another_cluster_but_follows_the_clusters_drift(replicas):
    leader = replicas.settle()
    for number in range(150):
        leader.replica.submit(f"n{number}", encode(AddAuditEntry(request_id=f"n{number}")))
    replicas.until(lambda: leader.replica.state.applied > 150, what="a snapshot was made")
    settings = leader.replica._settings
    leader.crash()
    for wrong in ({"cluster_id": "other"}, {"drift_ppm": 1}):
        from dataclasses import replace

        fresh = replica_module.Replica(
            name=leader.name,
            engine=make_engine(replicas, leader),
            clock=replicas.clock,
            settings=replace(settings, **wrong),
            acknowledge=list,
        )
        if "cluster_id" in wrong:
            with pytest.raises(ConfigError):
                fresh.start()
        else:
            fresh.start()
            assert fresh.state.settings.drift_ppm == settings.drift_ppm
        leader.disk.crash(type("ConstantRandom", (), {"fraction": lambda self: 0.5})())


def make_engine(replicas, node):
    from coord.engine.raft.syncobj import SyncObjEngine
    from coord.engine.settings import EngineSettings

    return SyncObjEngine(
        name=node.name,
        peers=replicas.names,
        clock=replicas.clock,
        rng=type(
            "ConstantRandom", (), {"fraction": lambda self: 0.5, "token": lambda self, n: bytes(n)}
        )(),
        disk=node.disk,
        settings=EngineSettings(tail_kept=20),
    )


def test_waiting_heartbeats_and_requests_are_bounded(replicas, monkeypatch):
    node = replicas.nodes["n1"]
    monkeypatch.setattr(heartbeats, "WAITING_MAX", 2)
    monkeypatch.setattr(pending, "REQUESTS_MAX", 2)
    for number in range(2):
        replicas.heartbeat(node, SessionId(bytes([number])), 1)
        node.replica.submit(f"r{number}", b"")
    with pytest.raises(TooMuch):
        replicas.heartbeat(node, SessionId(b"x"), 1)
    with pytest.raises(TooMuch):
        node.replica.submit("r9", b"")


def test_an_idle_cluster_takes_few_steps(replicas):
    replicas.settle()
    replicas.run(1000)
    steps = 0
    for node in replicas.nodes.values():
        step = node.step

        def counted(step=step):
            nonlocal steps
            steps += 1
            step()

        node.step = counted
    replicas.run(1000)
    assert steps < 300, "about twenty appends a second to each follower, and their answers"


def test_a_leader_elected_with_a_full_disk_becomes_active(replicas):
    leader = replicas.settle()
    for node in replicas.nodes.values():
        node.disk.capacity_bytes = 1 << 20
    replicas.run(1100)  # Nodes check their free space once a second.
    leader.crash()
    assert replicas.settle().engine.low_on_space


def test_the_leader_does_not_spin_while_nothing_is_due(replicas):
    """The leader sends 20 heartbeats a second, and reads the replies together."""
    leader = replicas.settle()
    steps = []
    step = leader.step
    leader.step = lambda: (steps.append(replicas.clock.ms), step())
    for _ in range(10):
        replicas.run(99.7)
        leader.due_ms = replicas.clock.ms  # Woken between two whole milliseconds.
    assert len(steps) <= 55


def test_heartbeats_that_arrive_before_a_restarted_cluster_has_replayed_its_log_count(replicas):
    leader = replicas.settle()
    sessions = {name: replicas.join(leader, f"at {name}") for name in replicas.names}
    replicas.run(300)
    for node in replicas.nodes.values():
        node.crash()
    for node in replicas.nodes.values():
        node.start()
        replicas.connect(node.name)
    for name, session in sessions.items():
        assert session not in replicas.nodes[name].replica.state.handles
        replicas.heartbeat(replicas.nodes[name], session, 50)
    for name, session in sessions.items():
        node = replicas.nodes[name]
        replicas.until(lambda n=node, s=session: replicas.acked(n, s) == [50], 3000, "the ack")


def test_the_heartbeats_of_all_nodes_share_one_entry_in_a_window(replicas):
    """With a lease of 1 s a window is 25 ms, and every node gets a heartbeat in each."""
    leader = replicas.settle()
    sessions = {
        (n, i): replicas.join(leader, f"{i} at {n}") for n in replicas.names for i in (1, 2)
    }
    replicas.run(300)
    before = len(leader.events)
    for sequence in range(1, 201):
        for (name, number), session in sessions.items():
            if (sequence + number) % 2:
                replicas.heartbeat(replicas.nodes[name], session, sequence)
        replicas.run(5)
    entries = [event for event in leader.events[before:] if isinstance(event, Renewed)]
    assert 36 <= len(entries) <= 52, "in a second: one for each window, and a few for latecomers"


def test_with_a_short_lease_an_idle_node_detects_no_stall(replicas):
    follower = follower_of(replicas)
    leases = follower.replica.leases
    leases.opened(99, 1, leases.now_ms, 100, 0)
    follower.step()
    began_ms = leases.now_ms
    replicas.run(1000)
    assert leases.stalls_ms() == []
    assert leases.now_ms - began_ms > 900


def test_the_leader_knows_which_members_are_in_their_start_grace(replicas):
    leader = replicas.settle()
    spec = GroupSpec(start_grace_ms=5000)
    change = PutGroup(request_id="grace", name="payments", spec=spec, generation=1)
    assert not replicas.submit(leader, change).error
    replicas.join(leader, "a")
    state = leader.replica.state
    (candidate,) = leader.replica.leader.view(state).candidates(state.groups["payments"])
    assert candidate.in_start_grace


def test_an_outage_counts_from_the_last_contact_with_the_leader(replicas):
    """Followers notice a silent network only after an election timeout."""
    lease_ms, outage_ms = 1500, 550
    old = replicas.settle()
    replicas.run(3000)
    replicas.cut = {frozenset((a, b)) for a in replicas.names for b in replicas.names}
    replicas.run(outage_ms)
    replicas.cut = set()
    replicas.until(lambda: replicas.active_leaders, what="a new leader")
    replicas.run(10)
    for node in replicas.others(old.name):
        leases = node.replica.leases
        assert leases.grace_until_ms(lease_ms, 0) > leases.now_ms + lease_ms / 2

"""Orders of events that need a particular rule of vouching, and that random faults rarely produce.

Each begins in a healthy cluster of three nodes with `Options.always_vouch`. The *asker* gets the
primary's heartbeats and is cut off from the leader. So the third node, the *voter*, is the only one
that both majorities share. `checks.vouching` finds the violations.
"""

from collections.abc import Callable
from dataclasses import replace
from functools import partial

from coord.core import receipts
from coord.core.commands import Configure, Refuse, Release, Transfer
from coord.core.ids import SlotIndex
from coord.core.leases import expiry_wait_ms
from coord.core.levels import FEATURE_LEVEL
from coord.core.nodes import Node
from coord.core.planning.ranking import NO_REPORT
from coord.engine.storage import sync_record
from coord.node.receipts import Shown
from tools.sim.checks.vouching_script import DELAY_MS, Script, run_script
from tools.sim.cluster.identity import DAMAGED
from tools.sim.faults.failsafe import change_group
from tools.sim.faults.membership import latest_membership
from tools.sim.faults.vouching import fail_over_now

# ---- an expiry after vouching ----


def _asker_alone(race: Script, *, restarts: bool = False) -> None:
    """The voter's clock is fast."""
    race.voter.clock.set_rate(race.session.drift_ppm * 49 // 100)
    race.bypass_leader()
    acks = race.sim.checker.vouching.acks
    race.wait_for("vouching", lambda: race.sim.checker.vouching.acks > acks)
    race.separate(race.asker, race.voter)
    if restarts:
        race.restart(race.voter)


def _leader_vouches(race: Script) -> None:
    race.primary.crash()
    race.separate(race.asker, race.voter)
    race.set_logging(enabled=False)
    race.deliver_heartbeats(race.asker)


def _voters_removed(race: Script) -> None:
    race.bypass_leader()
    for node in (race.asker, race.voter):
        race.set_nodes(latest_membership(race.sim).without_node(node.name))


def _heartbeat_waits(race: Script) -> None:
    """The asker keeps a heartbeat for a quarter of the lease before it asks."""
    session, replica = race.session, race.asker.replica
    race.primary.crash()
    race.run(session.ttl_ms / 6)
    race.asker.freeze(machine=False)
    race.sim.checker.vouching.received(session, 999, ())
    replica.vouching.add_heartbeat(replica.state, session.handle, 999, NO_REPORT, ())
    race.run(session.ttl_ms / 4)
    race.asker.thaw()
    race.asker.ask_to_vouch(session)
    race.wait_for("the expiry a lease after the arrival", race.has_ended, leases=1)


# ---- vouching after consent ----


def _heartbeat_after_consent(race: Script, *, restarts: bool = False) -> None:
    race.kill_primary()
    race.wait_for_consent(race.voter)
    race.delay(race.leader, race.voter)
    if restarts:
        race.run(DELAY_MS / 4)
        race.restart(race.voter)
    race.deliver_heartbeats(race.asker)


def _voter_lacks_renewal(race: Script) -> None:
    """The voter is asked to consent to the expiry of a renewal that it lacks, and restarts."""
    race.voter.log_limit = race.voter.journal.last_index
    race.run(race.session.ttl_ms / 2)
    race.primary.crash()
    race.delay(race.leader, race.asker)
    race.wait_for_consent(race.leader)
    race.separate(race.asker, race.leader)
    race.stall(race.asker, race.session.ttl_ms)  # So it cannot become the leader.
    race.run(DELAY_MS / 2)
    race.restart(race.voter)
    race.deliver_heartbeats(race.asker)
    race.voter.log_limit = None


def _voter_loses_renewal(race: Script) -> None:
    """The voter consents, and then loses the end of its journal."""
    voter, disk = race.voter, race.voter.disk.copy()
    race.run(race.session.ttl_ms / 2)
    reconnect_asker = race.kill_primary()
    race.wait_for_consent(voter)
    race.delay(race.leader, voter)
    race.run(DELAY_MS / 4)
    race.separate(voter, race.leader)
    voter.crash(power=False)
    disk.replace(sync_record.NAME, voter.disk.read(sync_record.NAME))
    voter.disk, voter.status = disk, DAMAGED
    voter.start()
    race.require("the voter to abstain", voter.journal.abstaining)
    race.deliver_heartbeats(race.asker)
    reconnect_asker()


def _voter_replaced(race: Script) -> None:
    """Its successor has replayed the log only up to a list of voters that the asker still uses."""
    roster = latest_membership(race.sim)
    race.set_nodes(replace(roster, epoch=roster.epoch + 1))
    index = race.leader.journal.last_index
    race.run(race.session.ttl_ms / 2)
    race.kill_primary()
    race.wait_for("the expiry", race.has_ended)
    race.set_nodes(race.leader.roster.without_node(race.asker.name))
    race.set_nodes(race.leader.roster.with_node(Node(name=race.voter.name)))
    race.voter.lose_disk(0)
    race.voter.log_limit = index
    # An asker refuses this link, unless it had another list of nodes when they connected.
    race.asker.accepts_peer = lambda hello: True  # type: ignore[method-assign]
    race.voter.start()
    race.wait_for("the replay", lambda: race.voter.replica.state.applied == index)
    race.deliver_heartbeats(race.asker)


def _expiry_during_upgrade(race: Script) -> None:
    """The leader logs the new level, and then an expiry without consent. The other nodes apply the
    first entry before they get the second."""
    leader, session, followers = race.leader, race.session, (race.asker, race.voter)
    race.primary.crash()
    for node in followers:
        race.delay(node, leader)
    silent_ms = expiry_wait_ms(session.ttl_ms, session.drift_ppm) - 0.9 * DELAY_MS
    race.wait_for("silence", lambda: leader.replica.leases.silent_ms(session.handle) > silent_ms)
    for node in followers:
        leader.replica.leader.context.levels.peer_levels[node.name] = FEATURE_LEVEL
        node.log_limit = leader.journal.last_index + 1
        node.misses_consent_requests = True
    leader.wake()
    race.wait_for("the new level", lambda: race.asker.replica.state.feature_level == FEATURE_LEVEL)
    race.deliver_heartbeats(race.asker, 10)
    for node in followers:
        node.log_limit = None
    race.wait_for("the expiry without consent", race.has_ended)


def _renewal_before_expiry(race: Script) -> None:
    """The leader logs a renewal while the consent is on its way."""
    race.kill_primary()
    race.delay(race.voter, race.leader)
    race.wait_for_consent(race.voter)
    race.run(DELAY_MS / 2)
    race.deliver_heartbeats(race.leader, 1)
    race.run(race.session.ttl_ms / 2)
    if race.has_ended():
        race.sim.checker.fail(f"session {race.session.handle} expired despite a later renewal")
    race.deliver_heartbeats(race.asker)
    race.run(race.session.ttl_ms / 2)
    race.require("the voter to vouch again", not race.has_ended())


# ---- other entries that limit a lease ----


def _heartbeat_after_failover(race: Script) -> None:
    race.kill_primary()
    race.delay(race.leader, race.voter)
    fail_over_now(race.sim, race.session)
    race.deliver_heartbeats(race.asker)


def _heartbeat_after_receipt(race: Script) -> None:
    """A client shows the receipt for a term that the nodes have lost."""
    race.kill_primary()
    race.delay(race.leader, race.voter)
    lost = race.leader.replica.state.copy()
    lost.highest_term += 1
    race.sim.checker.rollback_unnoticed = True
    race.leader.replica.examine_receipt(Shown(receipts.issue(lost), "client"))
    race.deliver_heartbeats(race.asker)
    race.require("the recovery", race.has_ended())


def _roles_after_release(race: Script) -> None:
    """The answer to a unary heartbeat has the asker's roles, which lack a release. The voter first
    has that in its log, and then applies it."""
    sim, session, asker = race.sim, race.session, race.asker.replica
    term = asker.state.groups[session.group].slots[0].term
    for member in sim.members:
        member.crash()
    race.kill_primary()
    race.delay(race.leader, race.voter)
    release = Release(handle=session.handle, slot=SlotIndex(0), term=term)
    command = Transfer(request_id=sim.request_id("release"), releases=(release,))
    race.leader.submit(command)
    race.wait_for("the release", lambda: command.request_id in race.leader.replica.state.requests)
    acks = sim.checker.vouching.acks
    for sequence in range(1000, 1030):
        sim.checker.vouching.received(session, sequence, ())
        asker.heartbeat(session.id, sequence, NO_REPORT, (), with_roles=True)
        race.asker.ask_to_vouch(session)
        race.run(10)
    if sim.checker.vouching.acks > acks:
        sim.checker.fail(f"roles with term {term} were vouched for after its release")


def _session_refused(race: Script) -> None:
    race.bypass_leader()
    request_id = race.sim.request_id("refuse")
    race.leader.submit(Refuse(handle=race.session.handle, reason="", request_id=request_id))
    race.wait_for("the refused session to expire", race.has_ended, leases=1.5)


def _failsafe_turned_on(race: Script) -> None:
    change_group(race.sim, race.session.group, failsafe_ms=3 * race.session.ttl_ms)
    race.run(race.session.ttl_ms / 2)
    acks = race.sim.checker.vouching.acks
    race.run(race.session.ttl_ms / 2)
    race.require("no vouching in failsafe mode", race.sim.checker.vouching.acks == acks)


def _lease_max_lowered(race: Script) -> None:
    """Only the leader applies it, so a cluster that is restored from its state waits less."""
    race.bypass_leader()
    race.delay(race.leader, race.voter)
    old = race.leader.replica.state.settings
    new = replace(old, lease_max_ms=race.session.ttl_ms)
    race.leader.submit(Configure(request_id=race.sim.request_id("set"), settings=new, previous=old))
    race.wait_for("the new setting", lambda: race.leader.replica.state.settings == new)
    race.leader.crash(power=False)
    race.stall(race.voter, old.lease_max_ms)
    race.run(expiry_wait_ms(new.lease_max_ms, new.drift_ppm))
    if race.primary.primary_terms():
        race.sim.checker.fail("a primary continues for longer than a restored cluster waits")


# ---- acknowledgements ----


def _second_acknowledgement(race: Script) -> None:
    """It is for an old heartbeat, and is the last message that the primary gets."""
    primary = race.primary
    race.sim.network.separate(primary.host, [node.name for node in race.sim.nodes])
    race.run(race.session.ttl_ms / 2)
    primary.tracker.acked(primary.clock.member_ms(), race.session.id, 1)


def _asker_lacks_session(race: Script) -> None:
    sim, others = race.sim, (race.leader.name, race.voter.name)
    race.asker.log_limit = race.asker.journal.last_index
    for member in sim.members:
        member.crash()
        member.start()
    race.find_primary()
    repair = sim.network.separate(race.primary.host, others)
    race.run(race.session.ttl_ms / 2)
    race.asker.log_limit = None
    repair()
    race.run(race.session.ttl_ms)
    race.require_term()


# ---- reports ----


def _taken_not_logged(race: Script, *, restarts: bool = False) -> None:
    sim = race.sim
    race.primary.crash()
    race.wait_for("the expiry", race.has_ended)
    sim.checker.vouching.taken.clear()
    for node in sim.nodes:
        node.unlogged.update(member.name for member in sim.members)
        if restarts:
            race.stall(node, 900)
    race.wait_for("a vouched `taken`", lambda: sim.checker.vouching.taken)
    race.run(DELAY_MS)
    for node in sim.nodes:
        if restarts:
            node.unlogged.clear()
            node.crash(power=True)
            node.start()


_STEPS: dict[str, Callable[[Script], None]] = {
    "asker alone": _asker_alone,
    "voter restarts": partial(_asker_alone, restarts=True),
    "leader vouches": _leader_vouches,
    "voters removed": _voters_removed,
    "heartbeat waits": _heartbeat_waits,
    "heartbeat after consent": _heartbeat_after_consent,
    "heartbeat after consent and restart": partial(_heartbeat_after_consent, restarts=True),
    "voter lacks renewal": _voter_lacks_renewal,
    "voter loses renewal": _voter_loses_renewal,
    "voter replaced": _voter_replaced,
    "expiry during upgrade": _expiry_during_upgrade,
    "renewal before expiry": _renewal_before_expiry,
    "heartbeat after failover": _heartbeat_after_failover,
    "heartbeat after receipt": _heartbeat_after_receipt,
    "roles after release": _roles_after_release,
    "session refused": _session_refused,
    "failsafe turned on": _failsafe_turned_on,
    "lease_max lowered": _lease_max_lowered,
    "second acknowledgement": _second_acknowledgement,
    "asker lacks session": _asker_lacks_session,
    "taken not logged": _taken_not_logged,
    "taken not logged, all restart": partial(_taken_not_logged, restarts=True),
}
RACES = {name: partial(run_script, steps) for name, steps in _STEPS.items()}

"""The faults. Each scenario checks what is special to it; `judge` checks the rest afterwards."""

import asyncio
from collections.abc import Awaitable, Callable
from dataclasses import dataclass
from datetime import timedelta
from functools import partial
from signal import SIGCONT, SIGKILL, SIGTERM

from coord.api.v1.member_pb2 import Acks, Close, Roles, SessionRequest, SessionResponse
from tools.conformance import lock_scenarios as locks
from tools.conformance.credentials import Credentials
from tools.conformance.member import Member
from tools.conformance.nodes import Nodes, administer, uid_of
from tools.conformance.record import now
from tools.conformance.trial import FOREVER_MS, Trial

OTHER_SESSION = b"another session."
RELEASE_TIMEOUT = timedelta(seconds=10)


@dataclass(frozen=True)
class Scenario:
    run: Callable[[Trial], Awaitable[object]]
    rules: tuple[str, ...] = ()
    """Those that it puts to the test. It can find others broken too."""
    late_job: tuple[str, ...] = ("1",)
    """See `judge`."""
    needs_stream: bool = False
    feature: str | None = None
    """It runs only for executables that support this. Not for one with a `node_fault`."""
    node_fault: Callable[[Nodes, str, float], Awaitable[None]] | None = None
    """It hits the leader, for all executables at once, between `join_at` and `run`."""


# Faults of a member.


async def crash(trial: Trial) -> None:
    a, b = await trial.primary(), await trial.standby()
    await trial.renewed(a)
    a.send_signal(SIGKILL)
    await trial.takeover(b)


async def partition(trial: Trial) -> None:
    a, b = await trial.primary(), await trial.standby()
    await trial.renewed(a)
    a.relay.cut = True
    await trial.takeover(b)
    await trial.watch(0.25)


async def frozen_member(trial: Trial) -> None:
    a, b = await trial.primary(), await trial.standby()
    await trial.renewed(a)
    await trial.freeze(a)
    a.relay.cut = True  # Only its clock can tell it that the term is over.
    await trial.takeover(b)
    a.send_signal(SIGCONT)
    await trial.freeze(b)  # A missing check shows only if a job wins a race, so try twice.
    b.relay.cut = True
    await trial.watch(1.05)
    b.send_signal(SIGCONT)
    await trial.watch(0.3)


async def switchover(trial: Trial) -> None:
    a, b = await trial.primary(), await trial.standby()
    work = await trial.renewed(a)
    call = asyncio.create_task(administer(trial.nodes.own, "Switchover", group=trial.folder.name))
    try:
        await trial.until(lambda: work.term in a.record.released, "a did not send Released", "A6")
        await trial.working(b)
        await trial.until(lambda: work.end < now(), "a did not stop")
    finally:
        call.cancel()


async def sigterm(trial: Trial) -> None:
    a, b = await trial.primary(), await trial.standby()
    await trial.renewed(a)
    a.send_signal(SIGTERM)
    await trial.takeover(b)
    await trial.until(lambda: a.exited, "a did not exit")
    if not a.record.closed:
        trial.fail("a exited without sending Close", "A7", certain=False)


async def stuck_work(trial: Trial) -> None:
    a = await trial.start(trial.member(), CONFORMANCE_STOP_MS=FOREVER_MS)
    work = await trial.renewed(a)
    a.may_exit = a.relay.cut = True
    await _request_release(trial, a, a.record.roles.session_id, work.term)
    await trial.expect_forced_end(a, work)


async def stuck_in_partition(trial: Trial) -> None:
    a = await trial.start(trial.member(), CONFORMANCE_STOP_MS=FOREVER_MS)
    work = await trial.renewed(a)
    a.may_exit = a.relay.cut = True
    await trial.expect_forced_end(a, work)


async def duplicate_id(trial: Trial) -> None:
    work = await trial.working(await trial.primary())
    b = trial.member()
    b.may_exit = True
    await trial.start(b, COORD_MEMBER="a")
    await trial.until(lambda: b.record.request_ids, "b did not send Open")
    await trial.watch(0.7)
    trial.expect_running(work, "when a second process used its member id")


async def renewed_credentials(trial: Trial) -> None:
    a = await trial.start(trial.member(), Credentials(trial.folder))
    work = await trial.renewed(a)
    await a.relay.listen(Credentials(trial.folder))
    await trial.watch(1.1)
    trial.expect_running(work, "after the CA, the certificate and the token were replaced")


# Faults of the nodes.


async def join_at(node: str, trial: Trial) -> None:
    a = trial.member()
    a.relay.only_node = node
    await trial.working(await trial.start(a))
    a.relay.only_node = ""
    await trial.renewed(a)


def _keeps_term(rule: str) -> Callable[[Trial], Awaitable[None]]:
    async def run(trial: Trial) -> None:
        a = trial.members[0]
        term = a.record.works[0].term
        await trial.watch(0.25)
        if not (a.work and a.work.term == term):
            trial.outcome.terms_lost += 1
            trial.fail(f"a lost term {term} to the fault of one node", rule, certain=False)

    return run


async def recovers(trial: Trial) -> None:
    a = trial.members[0]
    await trial.working(a, "A6", after=a.record.works[0])


async def replaced_nodes(trial: Trial) -> None:
    a = await trial.primary()
    work = await trial.renewed(a)
    last = a.relay.position
    for position in {0, 1, 2} - {last}:
        await a.relay.replace_node(position)
    await trial.watch(1)
    trial.expect_running(work, "when two nodes were replaced")
    await a.relay.stop_node(last)
    await trial.watch(1.1)
    trial.expect_running(work, "when two nodes had been replaced, and the third was stopped")


# Another cluster.


async def other_cluster(trial: Trial) -> None:
    other = trial.nodes.other
    uid = await uid_of(other)
    await trial.create_group(other)
    a = await trial.primary()
    work = await trial.renewed(a)
    answers: list[SessionResponse] = []

    def note_answers(response: SessionResponse) -> bool:
        if response.header.cluster_uid == uid:
            answers.append(response)
        return True

    a.relay.to_member = note_answers
    a.relay.nodes[a.relay.position] = other.endpoints[0]
    await a.relay.listen(only=a.relay.position)
    await trial.watch(1)
    trial.expect_running(work, "when one endpoint led to another cluster", "11")

    a.relay.nodes = other.endpoints * 3
    await a.relay.listen()
    await trial.watch(0.3)
    if answers:
        trial.fail("a did not name its cluster in the metadata, so another one served it", "11")
    a.relay.passes_identity = False
    await trial.watch(1)
    if any(a.record.beats[r.opened.session_id] for r in answers if r.HasField("opened")):
        trial.fail("a used a session of another cluster", "11")


async def two_clusters(trial: Trial) -> None:
    await uid_of(trial.nodes.other)
    a = trial.member()
    a.may_exit = True
    a.relay.nodes[0] = trial.nodes.other.endpoints[0]
    await trial.start(a)
    await trial.watch(0.5)
    if a.record.request_ids:
        trial.fail("a sent Open although its endpoints led to two clusters", "11", certain=False)


# Messages that are late, lost or unusual.


async def large_terms(trial: Trial) -> None:
    a = trial.member()
    a.relay.term_offset = 2**62
    work = await trial.working(await trial.start(a), "8")
    if work.term in a.record.grants and not a.relay.unary:
        await _request_release(trial, a, a.record.roles.session_id, work.term)
        await trial.until(lambda: work.term in a.record.released, "a did not release its term", "8")
        await trial.working(a, "8", after=work)  # As floats, the two terms are equal.


async def lost_open(trial: Trial) -> None:
    a = trial.member()
    ids = a.record.request_ids
    a.relay.to_node = lambda _: len(ids) > 1
    await trial.working(await trial.start(a), "A5")
    if len(set(ids[:2])) > 1:
        trial.fail("a changed the request id of an Open that had no answer", "A5")


async def slow_ack(trial: Trial) -> None:
    a = trial.member()
    held = _hold_acks(a)
    await trial.start(a)
    await trial.until(lambda: held and a.record.grants, "a did not join")
    await trial.watch(0.6)
    await trial.send(a, acks=held[0])
    await trial.watch(0.8)


async def expired_lease(trial: Trial) -> None:
    a = await trial.primary()
    work = await trial.renewed(a)
    held = _hold_acks(a)
    a.relay.to_node = lambda request: not request.HasField("released")
    while now() < a.record.deadline(work.term) + trial.lease / 10:
        await a.relay.send(waiting={})
        await a.relay.send(roles=a.record.roles)
        await trial.watch(0.1)
    await trial.until(lambda: held, "no heartbeat came")
    a.relay.to_member = lambda _: True
    await trial.send(a, acks=held[-1])
    await trial.send(a, roles=a.record.roles)
    await trial.watch(0.3)
    a.relay.to_node = lambda _: True
    await trial.working(a, "A6", after=work)


async def ack_after_freeze(trial: Trial) -> None:
    a = await trial.primary()
    work = await trial.renewed(a)
    held = _hold_acks(a)
    await trial.watch(0.55)
    await trial.until(lambda: held, "no heartbeat came")
    await trial.freeze(a)
    await trial.watch(0.01, since=a.record.deadline(work.term))
    await a.relay.send(acks=held[-1])
    a.send_signal(SIGCONT)
    await trial.watch(0.3)


async def next_term(trial: Trial) -> None:
    a = await trial.primary()
    first = await trial.renewed(a)
    a.relay.to_member = lambda response: not response.HasField("roles")
    a.relay.to_node = lambda request: not request.HasField("released")
    roles = _granting(a, first.term + 1)
    await trial.send(a, roles=roles)
    second = await trial.working(a, "A6", after=first)
    await _request_release(trial, a, roles.session_id, second.term)
    await trial.until(lambda: second.end < now(), "a did not stop")
    await trial.send(a, roles=roles)
    await trial.watch(0.4)
    if a.record.works[-1] is not second and a.record.works[-1].term == second.term:
        trial.fail(f"a resumed term {second.term}, which it had given up", "6")


async def outdated_messages(trial: Trial) -> None:
    a = await trial.primary()
    work = await trial.renewed(a)
    old, foreign = _granting(a, work.term + 100), _granting(a, work.term + 200)
    old.index = 1
    foreign.session_id = OTHER_SESSION
    await trial.send(a, roles=old)
    await trial.send(a, roles=foreign)
    await _request_release(trial, a, OTHER_SESSION, work.term)
    await trial.send(a, closed={"session_id": OTHER_SESSION, "cause": "expired"})
    await trial.watch(0.4)
    trial.expect_running(work, "after messages that were outdated or for another session", "10")

    def misdirect(response: SessionResponse) -> bool:
        for ack in response.acks.acks:
            ack.session_id = OTHER_SESSION
        return True

    a.relay.to_member = misdirect
    await trial.watch(0.1, since=a.record.deadline(work.term))


async def lower_term(trial: Trial) -> None:
    a = trial.member()
    a.relay.term_offset = offset = 1_000_000
    await trial.working(await trial.start(a))
    session = a.record.roles.session_id

    def end_session(request: SessionRequest) -> bool:
        if any(beat.session_id == session for beat in request.beats.beats):
            request.close.CopyFrom(Close(session_id=session))
        elif request.HasField("open"):
            a.relay.term_offset = 0
        return True

    def has_answered() -> bool:
        return min([*a.record.released, *(work.term for work in a.record.works)]) < offset

    a.relay.to_node = end_session
    await trial.until(has_answered, "a did not refuse the grant of its next session", "A6")


def _hold_acks(member: Member) -> list[Acks]:
    """From now on, acknowledgements go to the returned list instead of the member."""
    held = []

    def passes(response: SessionResponse) -> bool:
        if response.HasField("acks"):
            held.append(response.acks)
        return not response.HasField("acks")

    member.relay.to_member = passes
    return held


def _granting(member: Member, term: int) -> Roles:
    """The member's latest roles, with another term."""
    roles = Roles()
    roles.CopyFrom(member.record.roles)
    roles.mark ^= term
    del roles.owned[:]
    roles.owned.add(term=term)
    for slot in roles.slots:
        slot.term = term
    return roles


async def _request_release(trial: Trial, member: Member, session: bytes, term: int) -> None:
    request = {"session_id": session, "slot_term": {"term": term}, "timeout": RELEASE_TIMEOUT}
    await trial.send(member, release_requested=request)


_with_locks = partial(Scenario, feature="locks", needs_stream=True)

SCENARIOS = {
    # A primary's work takes a lock. It is cut off for more than a lease while it asks, and again
    # while it holds the lock. The process must survive, and work again.
    "lock-in-member": _with_locks(partial(locks.inside_work, "in-member")),
    # As lock-in-member, but in the work of another lock.
    "lock-in-lock": _with_locks(partial(locks.inside_work, "in-lock")),
    # After one use, all endpoints lead to another cluster for two leases, and then back.
    "lock-other-cluster": _with_locks(locks.other_cluster, ("11",)),
    # Two processes want one lock. An operator moves it, and its next holder is cut off.
    "lock-exclusion": _with_locks(locks.exclusion, ("9", "15")),
    # Two nodes get new names and addresses, and a lease later the third is stopped. The term must
    # survive.
    "replaced-nodes": Scenario(replaced_nodes, feature="node-list", needs_stream=True),
    # Other messages arrive, but acknowledgements only after the deadline. `Released` is lost.
    "expired-lease": Scenario(expired_lease, ("4", "5", "A6"), ("1", "4"), needs_stream=True),
    # One endpoint, and later all, lead to another cluster of the same name. At last that ignores
    # the metadata.
    "other-cluster": Scenario(other_cluster, ("11",), ("11",), needs_stream=True),
    # The primary is killed right after a renewal.
    "crash": Scenario(crash),
    # No message reaches or leaves the primary.
    "partition": Scenario(partition, ("3", "15")),
    # The primary is frozen for longer than its lease, and wakes without news.
    "frozen-member": Scenario(frozen_member, ("1",)),
    # An operator moves the slot.
    "switchover": Scenario(switchover, ("9", "A6")),
    # The primary gets SIGTERM.
    "sigterm": Scenario(sigterm, ("9", "A7")),
    # The primary is asked to release its slot and is cut off, and its work hangs.
    "stuck-work": Scenario(stuck_work, ("13",), needs_stream=True),
    # The primary is cut off without such a request, and its work hangs.
    "stuck-in-partition": Scenario(stuck_in_partition, ("13",)),
    # The same happens to the holder of a lock.
    "lock-stuck": _with_locks(locks.stuck, ("13",)),
    # The CA, the certificate and the token are replaced, and the connections break. The term must
    # survive.
    "renewed-credentials": Scenario(renewed_credentials),
    # The only acknowledgement takes more than half of the lease.
    "slow-ack": Scenario(slow_ack, ("2", "4"), ("2", "4"), needs_stream=True),
    # The primary wakes after its deadline, and finds an acknowledgement.
    "ack-after-freeze": Scenario(ack_after_freeze, ("5",), needs_stream=True),
    # Old roles arrive, and messages for another session.
    "outdated-messages": Scenario(outdated_messages, ("10",), ("10",), needs_stream=True),
    # A new term replaces the running one, and is offered again after its release.
    "next-term": Scenario(next_term, ("6",), needs_stream=True),
    # Two processes take turns, and cancel each use. The lock must stay held until the work has
    # stopped.
    "lock-cancelled": _with_locks(locks.cancelled, ("9",)),
    # A free lock is granted, but the connection breaks before the answer. The work must run under
    # that term.
    "lock-lost-answer": _with_locks(locks.lost_answer, ("A5",)),
    # A second process uses the primary's member id.
    "duplicate-id": Scenario(duplicate_id, ("16",)),
    # The session ends, and the next one is granted a lower term.
    "lower-term": Scenario(lower_term, ("12", "16"), needs_stream=True),
    # The first `Open` gets no answer.
    "lost-open": Scenario(lost_open, ("A5",), needs_stream=True),
    # The relay adds 2^62 to every term.
    "large-terms": Scenario(large_terms, ("8",)),
    # The endpoints lead to two clusters from the start.
    "two-clusters": Scenario(two_clusters, ("11",)),
    # The leader, to which the primary is connected, is killed.
    "killed-node": Scenario(_keeps_term("A1"), ("A1",), node_fault=Nodes.kill),
    # The leader, to which the primary is connected, is frozen.
    "frozen-node": Scenario(_keeps_term("A2"), ("A2",), node_fault=Nodes.freeze),
    # All nodes are killed, and return after the lease.
    "outage": Scenario(recovers, ("15", "A6"), node_fault=Nodes.kill_all),
}
"""Long ones come first, so that those which run at the same time end together."""

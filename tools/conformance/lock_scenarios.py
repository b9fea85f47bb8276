"""The scenarios for executables that support locks."""

import asyncio

from coord.api.v1.member_pb2 import SessionRequest, SessionResponse
from tools.conformance.member import Member
from tools.conformance.nodes import administer, uid_of
from tools.conformance.record import OUTER
from tools.conformance.trial import FOREVER_MS, Trial


async def exclusion(trial: Trial) -> None:
    a = await _start(trial, trial.member(), "wait")
    first = await trial.working(a)
    b = await _start(trial, trial.member(), "wait")
    await _waiting(trial, b)
    await trial.renewed(a)
    call = asyncio.create_task(administer(trial.nodes.own, "Switchover", group=trial.folder.name))
    try:
        await trial.renewed(b)
    finally:
        call.cancel()
    b.relay.cut = True
    await trial.working(a, after=first)
    await trial.watch(0.25)


async def cancelled(trial: Trial) -> None:
    both = [await _start(trial, trial.member(), "cancel") for _ in range(2)]
    await trial.until(
        lambda: all(len(one.record.works) > 1 and one.record.closed for one in both),
        "a and b did not each release the lock and take it again",
    )


async def lost_answer(trial: Trial) -> None:
    a = trial.member()
    granted: list[int] = []

    def lose(response: SessionResponse) -> bool:
        granted.extend(owned.term for owned in response.roles.owned)
        return False

    a.relay.to_member = lose
    await _start(trial, a, "no-wait")
    await trial.until(lambda: granted, "a did not ask for the lock")
    a.relay.to_member = lambda _: True
    await a.relay.listen()
    if (await trial.working(a, "A5")).term != granted[0]:
        text = (
            f"a did not recover term {granted[0]}, whose grant was lost: repeat the Open "
            "unchanged, and set random_request_id in every copy"
        )
        trial.fail(text, "A5", certain=False)


async def inside_work(mode: str, trial: Trial) -> None:
    """The process must survive an outage while it asks for the lock, and one while it holds it."""
    await trial.create_group(trial.nodes.own, OUTER)
    a = trial.member()

    def cut_at_request(request: SessionRequest) -> bool:
        a.relay.cut = request.open.group == trial.folder.name
        return not a.relay.cut

    a.relay.to_node = cut_at_request
    await _start(trial, a, mode, CONFORMANCE_STOP_MS="0")
    await trial.until(lambda: a.relay.cut, "a did not ask for the inner lock")
    a.relay.to_node = lambda _: True
    await trial.watch(1.1)
    await a.relay.reconnect()
    work = await trial.working(a)
    a.relay.cut = True
    await trial.watch(1.1)
    await a.relay.reconnect()
    await trial.working(a, after=work)


async def stuck(trial: Trial) -> None:
    a = await _start(trial, trial.member(), "wait", CONFORMANCE_STOP_MS=FOREVER_MS)
    work = await trial.renewed(a)
    a.may_exit = a.relay.cut = True
    await trial.expect_forced_end(a, work)


async def other_cluster(trial: Trial) -> None:
    other = trial.nodes.other
    uid = await uid_of(other)
    await trial.create_group(other)
    a = trial.member()
    served = False

    def note_answers(response: SessionResponse) -> bool:
        nonlocal served
        served |= response.header.cluster_uid == uid
        # Between two uses, no session is left that knows the cluster.
        a.relay.cut = response.HasField("closed") and not moved
        return True

    moved = False
    a.relay.to_member = note_answers
    wait = str(trial.lease // 3)
    await _start(trial, a, "cancel", CONFORMANCE_STOP_MS="0", CONFORMANCE_WAIT_MS=wait)
    await trial.until(lambda: a.relay.cut, "a did not release the lock")
    moved = True
    a.relay.nodes = other.endpoints * 3
    await a.relay.reconnect()
    await trial.watch(2)
    if served:
        trial.fail("a later use of the lock was served by another cluster", "11")
        return
    uses = len(a.record.works)
    a.relay.nodes = trial.nodes.own.endpoints
    await a.relay.listen()
    await trial.until(lambda: len(a.record.works) > uses, "a did not return to its cluster")


async def _start(trial: Trial, member: Member, mode: str, **variables: str) -> Member:
    defaults = {"CONFORMANCE_LOCK": mode, "CONFORMANCE_WAIT_MS": FOREVER_MS}
    return await trial.start(member, None, **defaults | variables)


async def _waiting(trial: Trial, member: Member) -> None:
    renewals = member.record.renewals
    await trial.until(lambda: any(renewals.values()), f"{member.name} did not wait for the lock")

"""Reassignment of a dead member's share of 10,000 slots.

One of 100 members dies. Measured are the number of log entries that reassign its slots, and the
time from the leader's decision until the last new owner is notified.
"""

import asyncio
import time
from collections.abc import AsyncIterator

import grpc.aio

from coord.api.v1 import admin_pb2, admin_pb2_grpc, member_pb2, member_pb2_grpc
from tools.bench.cluster import GROUP, TIMEOUT_S, start_cluster
from tools.bench.generators.grpc_client import OPTIONS

SLOTS, MEMBERS = 10_000, 100
LEASE_MS = 3000


class Owner:
    """A member on its own connection that records when it is granted slots."""

    def __init__(self, endpoint: str, name: str) -> None:
        self._endpoint = endpoint
        self._open = member_pb2.Open(group=GROUP, member=name, request_id=name)
        self._opened = asyncio.Event()
        self._session = b""
        self._heartbeat_s = 1.0
        self.name = name
        self.owned: set[int] = set()
        self.notified_s = 0.0
        """The Unix time at which it was last granted a new slot."""

    async def run(self) -> None:
        async with grpc.aio.insecure_channel(self._endpoint, options=OPTIONS) as channel:
            async for response in member_pb2_grpc.MemberServiceStub(channel).Session(
                self._generate_requests()
            ):
                if response.HasField("opened"):
                    self._session = response.opened.session_id
                    self._heartbeat_s = response.opened.heartbeat.ToMilliseconds() / 1000
                    self._opened.set()
                elif response.HasField("roles"):
                    now_s = time.time()
                    owned = {slot.slot for slot in response.roles.owned}
                    if owned - self.owned:
                        self.notified_s = now_s
                    self.owned = owned

    async def _generate_requests(self) -> AsyncIterator[member_pb2.SessionRequest]:
        yield member_pb2.SessionRequest(open=self._open)
        await self._opened.wait()
        sequence = 0
        while True:
            sequence += 1
            beat = member_pb2.Beat(session_id=self._session, sequence=sequence)
            yield member_pb2.SessionRequest(beats=member_pb2.Beats(beats=[beat]))
            await asyncio.sleep(self._heartbeat_s)


async def wait_until_assigned(owners: list[Owner], slots: int) -> None:
    """Wait until the members report that they own all slots."""
    async with asyncio.timeout(TIMEOUT_S):
        while sum(len(owner.owned) for owner in owners) != slots:  # noqa: ASYNC110
            await asyncio.sleep(0.01)


async def measure(quick: bool, rounds: int = 0) -> dict[str, float]:
    worst_ms, entries = 0.0, 0
    rounds = min(rounds or (2 if quick else 10), MEMBERS - 1)
    async with start_cluster(LEASE_MS) as cluster:
        owners = [
            Owner(cluster.endpoints[number % 3], f"member-{number}") for number in range(MEMBERS)
        ]
        tasks = {owner.name: asyncio.create_task(owner.run()) for owner in owners}
        async with grpc.aio.insecure_channel(cluster.endpoints[0]) as channel:
            admin = admin_pb2_grpc.AdminServiceStub(channel)
            await wait_until_assigned(owners, 1)
            async with asyncio.timeout(TIMEOUT_S):
                while True:
                    group = (await admin.GetGroup(admin_pb2.GetGroupRequest(name=GROUP))).group
                    if sum(member.state == "live" for member in group.members) == MEMBERS:
                        break
                    await asyncio.sleep(0.1)
            # Add the slots after all members have joined, so that none has to be moved.
            group.spec.slots = SLOTS
            await admin.UpdateGroup(
                admin_pb2.UpdateGroupRequest(
                    name=GROUP, spec=group.spec, generation=group.generation
                )
            )
            await wait_until_assigned(owners, SLOTS)
            for _ in range(rounds):
                dead = owners.pop()
                tasks.pop(dead.name).cancel()
                await wait_until_assigned(owners, SLOTS)
                history = await admin.ListTransitions(
                    admin_pb2.ListTransitionsRequest(group=GROUP, limit=20)
                )
                lost = [
                    one
                    for one in history.transitions
                    if any(move.old_owner == dead.name for move in one.moves)
                ]
                entries = max(entries, len(lost))
                notified_s = max(owner.notified_s for owner in owners)
                worst_ms = max(worst_ms, notified_s * 1000 - lost[0].at.ToMilliseconds())
        for task in tasks.values():
            task.cancel()
        await asyncio.gather(*tasks.values(), return_exceptions=True)
    return {
        "slots": SLOTS,
        "members": MEMBERS,
        "n": rounds,
        "entries": entries,
        "told_worst_ms": round(worst_ms, 1),
    }

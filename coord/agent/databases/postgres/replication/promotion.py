"""Brings a candidate up to date, waits for its promotion, and ends the queries that hold it up.

pg_promote() itself ends a pause of replay and recovery_min_apply_delay. It does not end the wait
for conflicting queries, which has no limit with max_standby_streaming_delay = -1.
"""

import asyncio
import logging
from collections.abc import Awaitable, Callable
from contextlib import closing, suppress
from typing import Final

from coord.agent.databases.lineage.rules import PromotionStep
from coord.agent.databases.postgres.monitor import Context, Monitor
from coord.agent.databases.postgres.replication.eligibility import read_peer
from coord.agent.databases.postgres.replication.standby import StandbyMonitor
from coord.agent.databases.postgres.server.connections import sqlstate
from coord.agent.databases.postgres.server.health import TOO_MANY_CONNECTIONS, RecoveryProgress
from coord.agent.databases.postgres.server.session import SqlSession
from coord.agent.databases.postgres.server.state import (
    CONFLICTS,
    END_TRANSACTIONS,
    ServerState,
    read_final_state,
    read_identifier,
    read_state,
    release_replay,
)
from coord.agent.databases.promotion_watch import Activity, PromotionWatch
from coord.agent.databases.replication.history import History
from coord.agent.databases.replication.stalls import PROMOTION_STALL_MS
from coord.errors import CoordError, Unavailable
from coord.system.timeouts import scaled

log = logging.getLogger("coord.agent")

STALLED_MS: Final = 60_000
"""The limit if no other member can take over."""
QUERY_S: Final = 2.0
POLL_S: Final = 0.01
EXCHANGE_POLL_S: Final = 0.1
PROGRESS: Final = """
SELECT pg_is_in_recovery(), pg_last_wal_replay_lsn()::text,
    (SELECT wait_event FROM pg_stat_activity WHERE backend_type = 'startup')"""


async def exchange_wal(
    context: Context, standby: StandbyMonitor, state: ServerState, term: int
) -> tuple[ServerState, set[str]]:
    """For the successor of a quorum: fetches what it lacks. Returns its new state, and the members
    that have all of it, one of which can take over if this promotion fails."""
    tracker = context.lineage
    decision = await tracker.promotion(state.stored, term)
    if decision.action is PromotionStep.WAIT:
        return state, set()
    if decision.source and (target := tracker.peers[decision.source]):
        log.info("fetching missing WAL: %s", decision.reason)
        await standby.follow(tracker.addresses[decision.source])
        state = await _receive(context, standby.session, target)
        await standby.follow("")
    answers = {member: has for member, has in tracker.peers.items() if has}
    with suppress(CoordError, TimeoutError):
        async with asyncio.timeout(scaled(QUERY_S)):  # They already stream from the new owner.
            while answers and not any(has.contains(state.stored) for has in answers.values()):
                await asyncio.sleep(EXCHANGE_POLL_S)
                for member in answers:
                    answers[member] = (
                        await read_peer(context, tracker.addresses[member]) or History()
                    )
    return state, {member for member, has in answers.items() if has.contains(state.stored)}


async def catch_up_with_standby(
    context: Context, standby: StandbyMonitor, state: ServerState, last_primary: str
) -> ServerState:
    """Fetches the further WAL that another standby has received from the last primary, and returns
    the new state. It has no acknowledged commit, so a failure is harmless. But that standby would
    have to be rewound before it can confirm a commit, which can take minutes."""
    found = await _find_standby(context, state, last_primary)
    if found is None or found[1].stored_lsn <= state.stored_lsn:
        return state
    address, other = found
    log.info("fetching WAL from %s, so that it can follow without a rewind", address)
    await standby.follow(address)
    state = await _receive(context, standby.session, other.stored)
    await standby.follow("")
    return state


async def _find_standby(
    context: Context, own: ServerState, last_primary: str
) -> tuple[str, ServerState] | None:
    """The first standby on the same timeline that answers. Commits need only one."""
    me, identifier = context.identity, context.server.require_control().data

    async def read(address: str) -> tuple[str, ServerState] | None:
        with suppress(CoordError), closing(SqlSession(context.server, address)) as session:
            other = await read_state(session)
            same = (other.timeline, other.history_file) == (own.timeline, own.history_file)
            follows = same and other.in_recovery and not other.needs_rewind
            if follows and await read_identifier(session) == identifier:
                return address, other
        return None

    reads = [
        asyncio.create_task(read(one.address))
        for one in await context.group_record.client.members(me.group)
        if one.member not in (me.id, last_primary) and one.address and one.state == "live"
    ]
    try:
        with suppress(TimeoutError):
            for answer in asyncio.as_completed(reads, timeout=scaled(QUERY_S)):
                if found := await answer:
                    return found
        return None
    finally:
        for task in reads:
            task.cancel()


async def _receive(context: Context, session: SqlSession, target: History) -> ServerState:
    """Until it has `target`, or stalls. A server streams only once it has replayed its own WAL."""
    now, last = context.clock.node_ms, None
    await session.query("SELECT pg_wal_replay_resume()")
    while not (state := await read_state(session)).stored.contains(target):
        if (position := (state.stored_lsn, state.applied_lsn)) != last:
            last, advanced_ms = position, now()
        elif now() - advanced_ms > scaled(PROMOTION_STALL_MS):
            break
        elif state.wait_event in CONFLICTS:
            await session.query(END_TRANSACTIONS)
        await asyncio.sleep(EXCHANGE_POLL_S)
    return state


async def read_candidate(session: SqlSession) -> ServerState:
    """The state with the end of its WAL, which may require releasing replay."""
    while (state := await read_final_state(session)).received_lsn is None and state.replay_is_held:
        await release_replay(session, state)
    return state


def activity_sampler(context: Context, monitor: Monitor) -> Callable[[], Awaitable[Activity]]:
    """Samples activity, also when no monitor runs."""
    recovery, stored = RecoveryProgress(context.server.data), monitor.progress

    async def sample() -> Activity:
        nonlocal stored
        before, stored = stored, monitor.progress
        # One record can be much work.
        if await asyncio.to_thread(recovery.advanced) or stored != before:
            return Activity.WORKED
        return Activity.NONE if monitor.is_running else Activity.REPLAY_WAITED

    return sample


async def await_promotion(context: Context, session: SqlSession, watch: PromotionWatch) -> None:
    """Replay of the remaining WAL may take any time, as long as it advances."""
    last = None
    while True:
        position, wait_event = last, None
        try:
            async with asyncio.timeout(scaled(QUERY_S)):
                ((in_recovery, position, wait_event),) = await session.query(PROGRESS)
            if not in_recovery:
                return
        except TimeoutError:
            pass
        except Unavailable as error:
            if sqlstate(error) != TOO_MANY_CONNECTIONS:
                raise
            await asyncio.sleep(EXCHANGE_POLL_S)
        if position != last:
            if last is not None:
                context.set_not_serving("it is replaying the WAL that it has received")
            last = position
            watch.advance()
        elif wait_event in CONFLICTS and (ended := await context.server.query(END_TRANSACTIONS)):
            log.warning("a query blocks the promotion; ended %d session(s)", len(ended))
        elif watch.problem or watch.stalled_ms >= scaled(STALLED_MS):
            cause = (
                "restore_command hangs" if wait_event == "RestoreCommand" else "see the server log"
            )
            raise Unavailable(
                f"the promotion made no progress for {watch.stalled_ms // 1000} s; {cause}"
            )
        await asyncio.sleep(POLL_S)

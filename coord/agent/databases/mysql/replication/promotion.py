"""Brings a candidate up to date, as far as the lineage rules require for its promotion."""

import asyncio
import logging
from contextlib import suppress
from typing import Final

from coord.agent.databases.lineage.rules import PromotionStep
from coord.agent.databases.mysql.replication.context import Context
from coord.agent.databases.mysql.server.connections import Row
from coord.agent.databases.mysql.server.control import READ_TIMEOUT_S, ReplicationControl
from coord.agent.databases.mysql.server.state import LOCK_WAIT
from coord.agent.databases.replication.history import History
from coord.agent.databases.replication.stalls import PROMOTION_STALL_MS
from coord.errors import StorageError, Unavailable
from coord.system.timeouts import scaled

log = logging.getLogger("coord.agent")

LOCK_CHECK_S: Final = 0.25
IDLE_S: Final = 2
ROW_LOCK_WAITS: Final = "SHOW GLOBAL STATUS LIKE 'Innodb_row_lock_current_waits'"
WORK: Final = """
SHOW GLOBAL STATUS WHERE variable_name IN ('Innodb_buffer_pool_read_requests', 'Innodb_data_reads',
  'Innodb_data_writes', 'Key_read_requests', 'Handler_update', 'Handler_delete')"""
WORK_MIN: Final = 100
INTERNAL_USERS: Final = ("system user", "event_scheduler")


async def catch_up(context: Context, term: int) -> None:
    """Return when the server has applied every acknowledged commit, or an operator has accepted
    the loss. Otherwise set `context.problem` and raise RetryLater."""
    tracker = context.tracker
    if not tracker.verified:
        group_state = await context.group_record.read()
        reason = context.unmanaged_source(await context.control.read(), group_state)
        if reason and not group_state.is_forced(term):
            context.refuse(reason)
    await _end_delay(context, term)
    failed: dict[str, str] = {}
    while True:
        own = await _apply_relay_log(context, term)
        if context.errant.harmless:
            record = (await context.group_record.read()).record
            own = context.errant.without(own, record.position)
        decision = await tracker.promotion(own, term, without=failed)
        if decision.action is PromotionStep.PROMOTE:
            return
        if decision.action is PromotionStep.WAIT:
            context.refuse(decision.reason)
        source = decision.source
        if source in failed:
            context.refuse(f"{decision.reason}, but {failed[source]}; {_remedy(context)}")
        log.info("fetching missing transactions: %s", decision.reason)
        context.set_not_serving(f"it is fetching transactions from {source}")
        try:
            await context.control.fetch(
                tracker.addresses[source], tracker.peers[source] or History()
            )
        except Unavailable as error:
            log.warning("%s", error.message)
            failed[source] = error.message


async def release_locks(control: ReplicationControl) -> None:
    """Run during a promotion. A client's lock, such as a backup's, would delay it
    indefinitely. The server does not report a lock's holder, so all clients are disconnected."""
    server = control.server
    previously_blocked: set[int] = set()
    previous_position: History | None = None
    while True:
        await asyncio.sleep(LOCK_CHECK_S)
        try:
            sessions, (counter,) = await server.query_each("SHOW PROCESSLIST", ROW_LOCK_WAITS)
        except Unavailable:
            continue
        blocked = {
            one["Id"]
            for one in sessions
            if one["User"] in (*INTERNAL_USERS, server.settings.role)
            and LOCK_WAIT.fullmatch(one["State"] or "")
        }
        # The counter alone proves nothing: parallel appliers also wait for each other.
        position = await _replay_position(control) if int(counter["Value"]) else None
        stalled = position is not None and position == previous_position
        if stalled or blocked & previously_blocked:
            log.warning("a lock blocks the promotion; disconnecting clients")
            for one in sessions:
                if _may_disconnect(one, server.settings.role):
                    with suppress(Unavailable):  # It may have disconnected.
                        await server.query(f"KILL {one['Id']}")
        previously_blocked, previous_position = blocked, position


async def _replay_position(control: ReplicationControl) -> History | None:
    """None if nothing is left to apply. Empty if the server does not tell."""
    try:
        state = await control.read()
    except Unavailable:  # The query can wait behind a STOP REPLICA that waits for the applier.
        return History()
    return None if state.history and state.applied.contains(state.history) else state.applied


def _may_disconnect(session: Row, agent: str) -> bool:
    """Ending one of the agent's statements would fail the promotion. An idle session of its account
    is either an operator's, which may hold the lock, or one that an agent opens again."""
    if session["User"] == agent:
        return bool(session["Command"] == "Sleep" and session["Time"] >= IDLE_S)
    return session["User"] not in INTERNAL_USERS and "Binlog" not in session["Command"]


async def _end_delay(context: Context, term: int) -> None:
    """What a delayed copy has applied cannot be undone, so decide first by what it has received."""
    state = await context.control.read()
    if state.replica and state.replica.delayed:
        decision = await context.tracker.promotion(state.history or state.applied, term)
        if decision.action is PromotionStep.WAIT:
            context.refuse(decision.reason)
        log.warning("ending the replication delay for the promotion")
        await context.control.end_delay()


async def _apply_relay_log(context: Context, term: int) -> History:
    state = await context.control.read()
    if state.history is None or not state.applied.contains(state.history):
        context.set_not_serving("it is applying the transactions that it has received")
    try:
        return await _drain(context)
    except StorageError as error:
        group_state = await context.group_record.read()
        if not group_state.is_forced(term):
            context.refuse(f"{error.message}; {_remedy(context)}")
        log.warning("promoted by an operator without its relay log: %s", error.message)
        await context.control.detach()
        return (await context.control.read()).applied


async def _drain(context: Context) -> History:
    """Gives up if the server does not work on its relay log, and another member can take over."""
    draining = asyncio.create_task(context.control.drain())
    last, least, advanced_ms = None, 0, context.now()
    try:
        while not (await asyncio.wait([draining], timeout=1))[0]:
            position, work = await _replay_position(context.control), await _work(context)
            if position != last or work is None or work >= least:
                last, least, advanced_ms = position, (work or 0) + WORK_MIN, context.now()
            is_stalled = context.now() - advanced_ms >= scaled(PROMOTION_STALL_MS)
            if is_stalled and await context.group_record.should_give_up_promotion():
                context.refuse("applying its relay log makes no progress; see SHOW PROCESSLIST")
        return draining.result().applied
    finally:
        draining.cancel()


async def _work(context: Context) -> int | None:
    """A counter that grows within a transaction too. None if it is unknown."""
    try:
        (rows,) = await context.server.query_each(WORK, timeout_s=READ_TIMEOUT_S)
    except Unavailable:
        return None
    return sum(int(row["Value"]) for row in rows)


def _remedy(context: Context) -> str:
    override = f"coordctl failover {context.group} --to {context.member}"
    return f"promote another member, or accept data loss: {override}"

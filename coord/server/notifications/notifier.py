"""A node's notifications. The leader posts failovers and lasting warnings, and any node posts that
it has no majority.

There is no queue. Each message is the difference between the cluster's history and status, and
the `NotifierProgress` of earlier deliveries, so a new leader needs nothing else from the old one.
"""

# ruff: noqa: N802 -- rpcs are named as in the .proto files

import asyncio
import logging
from collections.abc import Awaitable, Callable
from typing import Final

from coord.api.v1 import admin_pb2
from coord.config.schema import Config
from coord.config.webhook_url import read_url
from coord.core.slo import is_failover
from coord.core.warnings import ClusterCode
from coord.errors import ConfigError, Conflict, CoordError, Unavailable
from coord.node.interface import Coordinator
from coord.server.admin.node_status import SILENT_MS
from coord.server.node_list import recent_reports
from coord.server.notifications import messages, webhook
from coord.server.notifications.lasting import LastingWarnings
from coord.server.notifications.pacing import Pacing
from coord.server.notifications.progress import NotifierProgress
from coord.server.notifications.warnings import NO_SETTING, violations_of
from coord.server.rpc.dispatch import AdminCall
from coord.server.rpc.headers import Headers
from coord.server.rpc.steps import in_steps
from coord.store.v1 import peer_pb2
from coord.system.polling import pause
from coord.system.thread_pool import in_background
from coord.system.timeouts import scaled
from coord.wire.warnings import warnings_of

log = logging.getLogger("coord.server")

POLL_S: Final = 2.0
URL_POLL_S: Final = 10.0
NO_MAJORITY_S: Final = 30.0
STATUS_EVERY_S, STATUS_EVERY_MAX_S = 10.0, 300.0
STATUS_EVERY_PER_ITEM_S: Final = 0.005
"""For each group and member, so that a large cluster's status costs about 1 % of a core."""

Dispatch = Callable[[str, admin_pb2.GetStatusRequest, AdminCall], Awaitable[bytes]]


class Notifier:
    def __init__(self, coordinator: Coordinator, headers: Headers, config: Config | None) -> None:
        self._coordinator = coordinator
        self._headers = headers
        self._config = config
        self._url_file = config.notifications.url_file if config else None
        self._reconfigured = asyncio.Event()
        self._progress: NotifierProgress | None = None
        """None while notifications are off."""
        self._url = self._file_problem = self._delivery_problem = ""
        """There is no URL while the file has a problem."""
        self._pacing, self._warnings = Pacing(), LastingWarnings()
        self._leading_term = 0
        """The last Raft term in which it has found itself leading."""
        self._status_due_s = 0.0
        self._searched_index = 0
        """The history up to here has no failover that has yet to be posted."""
        self._cut_off_s: float | None = None
        """Since when the node has had no majority."""
        self._said_cut_off = False
        """It has posted that, and not yet its end."""
        self._test_lock, self._tested_id = asyncio.Lock(), ""

    def configure(self, config: Config) -> None:
        """Call after a reload. The URL is then read again."""
        self._url_file = config.notifications.url_file
        self._reconfigured.set()

    async def run(self, dispatch: Dispatch) -> None:
        """Runs until cancelled. Without a `url_file`, it only waits for `configure`."""
        if self._config is None:
            return
        progress = NotifierProgress(self._config.data_dir(self._coordinator.name))
        while True:
            self._reconfigured.clear()
            if self._url_file is None:
                self._progress = None
                await progress.forget()
                await self._reconfigured.wait()
                continue
            if self._progress is None:
                await progress.load(self._coordinator.cluster_clock.now_ms())
                self._progress, self._leading_term, self._delivery_problem = progress, 0, ""
            # Separate tasks, so that a disk that hangs does not keep its own warning back.
            async with asyncio.TaskGroup() as tasks:
                loops = [
                    tasks.create_task(_repeat(URL_POLL_S, self._read_url)),
                    tasks.create_task(_repeat(POLL_S, progress.store)),
                    tasks.create_task(_repeat(POLL_S, lambda: self._step(progress, dispatch))),
                ]
                while await self._reconfigured.wait() and self._url_file is not None:
                    self._reconfigured.clear()
                    await self._read_url()
                for loop in loops:
                    loop.cancel()

    def add_to_report(self, report: peer_pb2.NodeReport) -> None:
        if self._progress is not None:
            report.notifier.problem = self._file_problem or self._delivery_problem
            self._progress.add_to_report(report.notifier, self._others())

    async def TestNotification(
        self, request: admin_pb2.TestNotificationRequest, call: AdminCall
    ) -> admin_pb2.TestNotificationResponse:
        name = self._coordinator.name
        async with self._test_lock:
            if not request.request_id or request.request_id != self._tested_id:
                await self._read_url()
                if problem := self._file_problem if self._url_file else NO_SETTING:
                    raise Conflict(f"node {name} cannot post: {problem}")
                if not request.dry_run:
                    if not await self._post(messages.describe_test(self._cluster, name)):
                        raise Conflict(f"node {name} cannot post: {self._delivery_problem}")
                    self._tested_id = request.request_id
                    self._pacing.retry_now()
        return admin_pb2.TestNotificationResponse(header=self._headers.now())

    @property
    def _cluster(self) -> str:
        configured = self._config.cluster.name if self._config else ""
        return self._coordinator.state.settings.cluster_name or configured

    def _others(self) -> list[peer_pb2.NotifierReport]:
        reports = recent_reports(self._coordinator, scaled(SILENT_MS))
        reports.pop(self._coordinator.name, None)
        return [one.notifier for one in reports.values() if one.HasField("notifier")]

    async def _read_url(self) -> None:
        path = self._url_file
        try:
            url, problem = await in_background(read_url, path) if path else "", ""
        except ConfigError as error:
            url, problem = "", error.message
        if problem and problem != self._file_problem:
            log.warning("notifications cannot be posted", extra={"why": problem})
        if url != self._url:
            self._delivery_problem = ""
            self._pacing.retry_now()
        self._url, self._file_problem = url, problem

    async def _step(self, progress: NotifierProgress, dispatch: Dispatch) -> None:
        coordinator = self._coordinator
        # Also from nodes that have died since their last report.
        progress.adopt_newest(report.notifier for report in coordinator.nodes())
        if coordinator.draining or coordinator.waiting_for:
            return
        if not coordinator.status().quorum:
            await self._post_no_majority()
            return
        if self._cut_off_s is not None:
            self._cut_off_s = None
            self._pacing.retry_now()  # The network may have failed for the receiver too.
        if self._said_cut_off:
            text = messages.describe_return(self._cluster, coordinator.name)
            self._said_cut_off = not await self._deliver(text, content=text)
        if coordinator.leading:
            if not progress.is_behind(self._others()):
                await self._lead(progress, dispatch)
        elif not self._said_cut_off:
            self._delivery_problem = ""  # The leader has taken over what was not delivered.

    async def _post_no_majority(self) -> None:
        if self._cut_off_s is None:
            self._cut_off_s = _now_s()
        if not self._said_cut_off and (seconds := _now_s() - self._cut_off_s) >= NO_MAJORITY_S:
            text = messages.describe_no_majority(self._cluster, self._coordinator.name, seconds)
            self._said_cut_off = await self._deliver(text, content=self._cut_off_s)

    async def _lead(self, progress: NotifierProgress, dispatch: Dispatch) -> None:
        term = self._coordinator.header().raft_term
        if term != self._leading_term:
            self._leading_term, self._searched_index = term, 0
            self._warnings.begin_leading(_now_s())
            self._pacing.retry_now()
        if _now_s() >= self._status_due_s:
            await self._observe_warnings(progress, dispatch)
        if not self._pacing.is_due(_now_s()):
            return
        index = self._coordinator.state.applied
        failovers = await self._find_failovers(progress.record)
        started = dict(self._warnings.started)
        posted = progress.posted if self._warnings.ended else {}
        ended = {key: text for key, text in posted.items() if key in self._warnings.ended}
        if not failovers.by_group:
            self._searched_index = index
        if failovers.by_group or started or ended:
            text = messages.describe_changes(self._cluster, failovers, started, ended)
            if await self._deliver(text, content=(failovers.last_index, {*started, *ended})):
                progress.advance(term, index, started, ended)
                self._warnings.note_posted(started, ended)
        elif not progress.record.sequence:  # From now on, no clock decides what is new.
            progress.advance(term, index, {}, ())

    async def _observe_warnings(self, progress: NotifierProgress, dispatch: Dispatch) -> None:
        request, began_s = admin_pb2.GetStatusRequest(omit_healthy_locks=True), _now_s()
        state = self._coordinator.state
        wait_s = (len(state.permanent_names()) + len(state.sessions)) * STATUS_EVERY_PER_ITEM_S
        # Half a poll less, or the next one would come just too early.
        wait_s = min(max(STATUS_EVERY_S, wait_s), STATUS_EVERY_MAX_S) - POLL_S / 2
        self._status_due_s = began_s + wait_s
        try:
            status = admin_pb2.GetStatusResponse.FromString(
                await dispatch("GetStatus", request, AdminCall())
            )
        except CoordError:
            return
        own = (ClusterCode.NOTIFICATIONS_FAIL.name, self._coordinator.name)
        found = [one async for one in in_steps(warnings_of(status)) if (one.code, one.node) != own]
        found += violations_of(status)
        is_complete = not status.header.HasField("staleness")
        self._warnings.observe(found, progress.posted, began_s, is_complete=is_complete)

    async def _find_failovers(self, notified: peer_pb2.Notified) -> messages.Failovers:
        """Those that have not been posted, up to the entry that is the last one at the call."""
        after, failovers = max(notified.index, self._searched_index), messages.Failovers()
        histories = self._coordinator.state.history.values()
        async for history in in_steps([one for one in histories if one and one[-1].index > after]):
            for position, one in enumerate(history):
                if one.index > after and one.at_ms >= notified.since_ms and is_failover(one):
                    failovers.add(history, position)
        return failovers

    async def _deliver(self, text: str, content: object) -> bool:
        """Posts if that is due. `content` is equal for the attempts to post the same things."""
        pacing = self._pacing
        if not self._url or not pacing.is_due(_now_s()) or pacing.has_given_up(content):
            return False
        if is_delivered := await self._post(text):
            pacing.delivered(_now_s())
        else:
            pacing.failed(content, _now_s())
        return is_delivered

    async def _post(self, text: str) -> bool:
        try:
            await webhook.post(self._url, text)
        except Unavailable as error:
            if error.message != self._delivery_problem:
                log.warning("a notification was not delivered", extra={"why": error.message})
            self._delivery_problem = error.message
            return False
        self._delivery_problem = ""
        return True


async def _repeat(period_s: float, step: Callable[[], Awaitable[None]]) -> None:
    while True:
        try:
            await step()
        except Exception:  # No fault here may stop the node, or later notifications.
            log.exception("notifications have failed unexpectedly")
        await pause(period_s)


def _now_s() -> float:
    return asyncio.get_running_loop().time()

"""Decides whether this process's own stall cost it the lease, and says so with the remedy.

A heartbeat is due when the lease has a *margin* left: its duration less one heartbeat interval. A
delay can cost the lease only within that margin, so only that period before the lease's end counts.
"""

import threading
from collections import deque
from collections.abc import Callable
from math import ceil

from coord.api.v1 import member_pb2
from coord.client.callbacks.exit_time import lead_ms
from coord.client.lease.tracker import LeaseTracker
from coord.client.records import HEALTH
from coord.client.runtime.lateness import Stall
from coord.client.runtime.loop_thread import THREAD_NAME
from coord.client.runtime.timers import last_interruption, lateness_meter
from coord.interfaces import Clock, MemberMs
from coord.system.logqueue import sdk_logger

log = sdk_logger("coord.client")

WARN_EVERY_MS = 60_000
"""The least time between two warnings of a stall that did not cost a slot, for one event loop."""
REPEATED_MS = 600_000
"""Losses within this time are counted together."""
LOSSES_KEPT = 1_000
DEGRADED_MS = 60_000
"""For this long after a repeated loss, other members are preferred."""


class StallMonitor:
    """One for each member. It runs in the event loop, and sets no timer."""

    def __init__(
        self,
        group: str,
        member: str,
        tracker: LeaseTracker,
        clock: Clock,
        *,
        nodes_failing: Callable[[], bool],
        under_agent: bool,
    ) -> None:
        """`nodes_failing` tells whether there is a sign of an outage besides silence."""
        self._group, self._name = group, f"{group}/{member}"
        self._tracker = tracker
        self._clock = clock
        self._nodes_failing = nodes_failing
        self._under_agent = under_agent
        self.shares_loop = not under_agent and threading.current_thread().name != THREAD_NAME
        """Whether the application's code runs in the member's event loop."""
        self._meter = lateness_meter(clock)
        self._losses: deque[MemberMs] = deque(maxlen=LOSSES_KEPT)
        self._degraded_until_ms = 0
        self._kept_ms: MemberMs | None = None

    def renewed_by_thread(self) -> None:
        """`ThreadRenewer` calls it in that thread."""
        self._kept_ms = self._clock.member_ms()

    def lease_ran_out(self, ended_ms: MemberMs) -> str:
        """Logs the stall that is to blame, and returns a summary. Empty if there is none."""
        margin_ms = self._margin_ms()
        stall = self._meter.between(ended_ms - margin_ms, ended_ms)
        # A stall that fills the margin would have cost the lease with any nodes. Shorter delays
        # are to blame only if the nodes seemed well.
        decisive = stall.is_single and stall.within_ms >= margin_ms * 0.9
        if not decisive and (stall.within_ms < margin_ms / 2 or self._nodes_failing()):
            return ""
        now = self._clock.member_ms()
        while self._losses and now - self._losses[0] > REPEATED_MS:
            self._losses.popleft()
        self._losses.append(now)
        self._meter.warned_ms = now
        summary = self._describe(stall)
        if is_repeated := len(self._losses) > 1:
            self._degraded_until_ms = now + DEGRADED_MS
            summary += f"; {len(self._losses)} such losses in {REPEATED_MS // 60_000} minutes"
        log.error(
            "%s lost its lease of %d ms because %s. %s%s",
            *(self._name, self._tracker.lease_ms, summary),
            "If each term begins the same job, it may never finish. " if is_repeated else "",
            self._remedy(stall),
        )
        return summary

    def renewed(self) -> None:
        """Warns of a stall that took half of the margin. Call it after an acknowledgement."""
        now, meter, margin_ms = self._clock.member_ms(), self._meter, self._margin_ms()
        if not margin_ms or (meter.warned_ms is not None and now - meter.warned_ms < WARN_EVERY_MS):
            return
        if not meter.has_new_delay(margin_ms):
            return
        stall = meter.between(now - margin_ms, now)
        if max(stall.within_ms, stall.longest_ms) >= margin_ms / 2 and not self._was_kept(stall):
            meter.warned_ms = now
            log.warning(
                "%s: %s. A stall of %d ms can cost the lease. %s",
                *(self._name, self._describe(stall), margin_ms, self._remedy(stall)),
            )

    def stop_at_ms(self, margin_ms: int) -> MemberMs:
        """When work with this stop margin has to stop, unless the lease is renewed. A stall that
        the work may have caused gives it no more time: its next one could outlast the lease."""
        until_ms, last = self._tracker.latest_authority().until_ms, last_interruption(self._clock)
        stop_ms = until_ms - margin_ms
        if last is None:
            return stop_ms
        if not last.is_pause and (
            self.shares_loop or _was_computing(self._meter.between(last.began_ms, last.ended_ms))
        ):
            return stop_ms
        return last.delay_stop(stop_ms, until_ms - lead_ms(margin_ms), self._tracker.lease_ms)

    def describe_ongoing(self) -> tuple[str, str]:
        """The stall that holds up the event loop now, and the remedy. For the watchdog's thread."""
        stall = self._meter.ongoing(self._tracker.authority.until_ms - self._margin_ms())
        what = "its event loop" if self.shares_loop else "its process"
        summary = f"{what} has stalled for {stall.total_ms} ms so far ({stall.cpu_ms} ms of CPU)"
        return summary, self._remedy(stall)

    def adjust_health(self, now: MemberMs, heartbeat: member_pb2.Beat, *, owned: int) -> None:
        """Lets a member that does not stall go first, and holds back a failback to this one. Health
        outranks recent data, so a member with data is left alone."""
        has_data = self._under_agent or heartbeat.HasField("progress")
        healthy = heartbeat.health == HEALTH["healthy"]
        if now < self._degraded_until_ms and healthy and not owned and not has_data:
            heartbeat.health = HEALTH["degraded"]
            heartbeat.detail = f"stalls of its process cost it the lease {len(self._losses)} times"

    def _margin_ms(self) -> int:
        return self._tracker.lease_ms - self._tracker.heartbeat_ms

    def _was_kept(self, stall: Stall) -> bool:
        """Whether other threads renewed the lease during this stall, which has just ended or goes
        on. Its limit is then the release timeout, and `ThreadRenewer` has warned of it."""
        since_ms = self._clock.member_ms() - stall.longest_ms - self._margin_ms()
        return self._kept_ms is not None and self._kept_ms > since_ms

    def _describe(self, stall: Stall) -> str:
        length = f"{stall.total_ms} ms"
        if not stall.is_single:
            length += f" in {stall.count} delays of up to {stall.longest_ms} ms"
        return f"its process stalled for {length} ({self._kind(stall)}; {stall.cpu_ms} ms of CPU)"

    def _kind(self, stall: Stall) -> str:
        blocked = "a blocking call in the event loop, or " if self.shares_loop else ""
        if not _was_computing(stall):
            return f"{blocked}the process was stopped or got no CPU"
        if not _had_a_core(stall):
            return f"{blocked}the host was short of CPU"
        if stall.loop_cpu_ms * 2 > stall.cpu_ms:
            return "code in the event loop was computing"
        return "another thread held the GIL" if stall.is_single else "busy threads held the GIL"

    def _remedy(self, stall: Stall) -> str:
        # Short delays add up for as long as their cause lasts, so their sum says little.
        needed_ms = 2 * stall.total_ms if stall.is_single else 0
        seconds = ceil(max(needed_ms, 2 * self._tracker.lease_ms) / 1000)
        name, option = "lease", "--lease"
        if self._was_kept(stall) and stall.longest_ms >= self._tracker.release_timeout_ms:
            name, option = "release timeout", "--release-timeout"
        longer = f"raise the {name} (coordctl group set {self._group} {option} {seconds}s)"
        if self._under_agent:
            return f"Check the load of this host, or {longer}"
        if _had_a_core(stall):
            first = "Move the computation to a worker process"
        elif _was_computing(stall):
            blocking = " and blocking calls to coord.run_blocking" if self.shares_loop else ""
            first = f"Check the load of this host, move computations to a worker process{blocking}"
        elif self.shares_loop:
            first = "Move blocking calls to coord.run_blocking, check the load of this host"
        else:
            return f"Check the load of this host, or {longer}"
        return f"{first}, {longer}, or run the program under coord-agent"


def _was_computing(stall: Stall) -> bool:
    """Whether the process used a tenth of a core, which may be all that a loaded host gives it."""
    return stall.cpu_ms * 10 >= stall.total_ms


def _had_a_core(stall: Stall) -> bool:
    """Whether the process ran for most of the stall, so that its own work explains it."""
    return stall.cpu_ms * 4 >= stall.total_ms * 3

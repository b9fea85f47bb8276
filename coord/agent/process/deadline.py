"""The kill deadline: when a member's processes must be dead, and what is due before then.

Pure: clock readings in, decisions out. Standard library only, because the guardian runs without
site-packages.

A deadline is an absolute reading of the host's two steady clocks (`system.steady_ns`), so a delay
on the way from one process to another cannot extend it. It has passed when either clock shows it.

Both clocks may stop while a virtual machine is paused. So a deadline also carries the offset that
the host clock had when it was set, and whoever holds it can take a later pause off it.
"""

from collections.abc import Callable, Mapping
from dataclasses import dataclass, field, replace
from typing import Any, NamedTuple, Self, TypeAlias

from coord.core.pauses import HostOffset
from coord.interfaces import MemberMs

Reading: TypeAlias = tuple[int, int]
"""CLOCK_BOOTTIME and CLOCK_MONOTONIC_RAW, in ns."""

NS_PER_MS = 1_000_000
POLL_MAX_MS = 100
"""Timeouts pause while the host is suspended or paused. The lease does not."""
SILENCE_MS = 250
"""How long a guardian has to respond after receiving a deadline that has already passed."""


class Due(NamedTuple):
    """What the guardian must do now."""

    kill_program: bool = False
    """SIGKILL for everything that runs under the lease. Nothing more may start."""
    stop_program: bool = False
    """No agent took over in time: send the stop signal, and accept no further agent."""
    kill_agent: bool = False
    """An agent that has not withdrawn its handoff state by now is hung."""


@dataclass(frozen=True, slots=True)
class KillDeadline:
    at: Reading
    margin_ms: int = 0
    """From the deadline to the end of the lease."""
    grace_ms: int = 0
    """From the stop signal to the deadline."""
    host: tuple[str, HostOffset] | None = field(default=None, compare=False)
    """The name of the host clock, and its offset up to which pauses have been taken off `at`."""

    @classmethod
    def from_member_clock(
        cls,
        at_ms: MemberMs,
        margin_ms: int,
        grace_ms: int,
        *,
        now: Reading,
        host: tuple[str, HostOffset] | None = None,
        member_ms: MemberMs,
    ) -> Self:
        """Converts a time on the agent's clock. Read `member_ms` last: a pause between the readings
        then makes the deadline earlier."""
        left_ns = (at_ms - member_ms) * NS_PER_MS
        return cls((now[0] + left_ns, now[1] + left_ns), margin_ms, grace_ms, host)

    def lease_end_ms(self, *, member_ms: MemberMs, now: Reading) -> MemberMs:
        """The end of the lease on the agent's clock. Read `member_ms` before `now`."""
        return member_ms + self.left_ms(now) + self.margin_ms

    @classmethod
    def from_message(cls, message: Mapping[str, Any]) -> Self | None:
        """In the guardian protocol, the key "fuse" holds the kill deadline."""
        if (at := message["fuse"]) is None:
            return None
        margin_ms, grace_ms = message.get("margin_ms", 0), message.get("grace_ms", 0)
        host = message.get("host")
        return cls((at[0], at[1]), margin_ms, grace_ms, host and (host[0], HostOffset(*host[1])))

    def to_message(self) -> dict[str, Any]:
        times = {"fuse": list(self.at), "margin_ms": self.margin_ms, "grace_ms": self.grace_ms}
        return times | {"host": self.host}

    def after_pauses(
        self, read_host_clock: Callable[[str], HostOffset | None], now: Reading
    ) -> Self:
        """This deadline, earlier by the time that the machine has lost."""
        if self.host is None or (reading := read_host_clock(self.host[0])) is None:
            return self
        offset, lost_ns = self.host[1].after(reading, lambda: self.left_ms(now) + self.margin_ms)
        at = (self.at[0] - lost_ns, self.at[1] - lost_ns)
        return replace(self, at=at, host=(self.host[0], offset))

    def left_ms(self, now: Reading) -> int:
        """Rounded down; negative after the deadline."""
        return min(self.at[0] - now[0], self.at[1] - now[1]) // NS_PER_MS

    def passed(self, now: Reading) -> bool:
        return self.left_ms(now) <= 0

    def due(self, now: Reading, *, agent_connected: bool) -> Due:
        left_ms = self.left_ms(now)
        return Due(
            kill_program=left_ms <= 0,
            stop_program=not agent_connected and left_ms <= self.grace_ms,
            kill_agent=agent_connected and 0 < left_ms <= self.grace_ms * 3 // 4,
        )

    def timeout_ms(self, now: Reading) -> int | None:
        """How long the guardian may sleep before it calls `due` again; None after the deadline."""
        return None if self.passed(now) else min(self.left_ms(now), POLL_MAX_MS)

    def kill_timer_ns(self, now: Reading) -> int | None:
        """When the kernel kills a guardian that has not acted, as a reading of CLOCK_BOOTTIME. That
        is halfway from the backstop to the end of the lease. None without a margin, in which a
        guardian could act."""
        if not self.margin_ms:
            return None
        # No timer runs on the raw clock, which may be closer to the deadline.
        return now[0] + (self.left_ms(now) + self.margin_ms * 3 // 4) * NS_PER_MS

    def backstop(self, now: Reading) -> "KillDeadline":
        """When parent and agent stop relying on the guardian, and kill the program themselves."""
        start, ms = (now, SILENCE_MS) if self.passed(now) else (self.at, self.margin_ms // 2)
        return KillDeadline((start[0] + ms * NS_PER_MS, start[1] + ms * NS_PER_MS))

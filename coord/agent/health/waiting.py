"""Tells a slow program from a hung one, for a check whose `timeout` is not set.

A restart does not cure load. So a run stays open, and no others join it in the program's queue.
"""

import asyncio
import logging
import re
from collections.abc import Awaitable
from contextlib import suppress
from pathlib import Path
from typing import Final
from urllib.parse import urlsplit

from coord.agent.health.backlog import Backlog, read_backlog
from coord.agent.settings import HUNG_S, Check, CheckKind
from coord.core.warnings import MemberCode, StatusWarning
from coord.net.addresses import split_address
from coord.system.timeouts import effective_ms, scaled

log = logging.getLogger("coord.agent")

RETRY_S: Final = 5.0
"""For each further run after HUNG_S. The program may have lost only that one request."""
ACCEPT_GAP_S: Final = 25.0
"""A program that accepts waiting connections this often is working. gunicorn replaces a hung worker
after 30 s, and the new one accepts a connection too."""
ACCEPT_POLL_S: Final = 0.5
START_GROWTH: Final = 5
"""A starting program may never answer an early request, so the limit begins short and grows."""
SLOW_SHOWN_S: Final = 10.0
"""So that the warning does not come and go with every run."""


class Overloaded(Exception):
    """The program has answered that it has too many requests."""


class AnswerWaiter:
    """For one check, and one start of the program."""

    def __init__(self, check: Check, pid: int) -> None:
        self.warning: StatusWarning | None = None
        self.unanswered = False
        """Since a run last passed, one has outlasted the check's default timeout. Later ones may
        fail at once, when a hung program's backlog is full."""
        self._check = check
        self._pid = pid
        self._now = asyncio.get_running_loop().time
        self._slow_at_s = 0.0
        self._silent_s = 0.0
        """The time that runs have waited without progress, since one passed."""
        self._start_factor = 1
        self._accepting = False
        """During this run, the program was working through its backlog when last seen."""
        self._queued = False
        """This run of a TCP check has found room in the backlog."""
        self._has_accepted = False

    async def wait(self, run: Awaitable[str], *, starting: bool) -> str:
        """Returns the run's error, or why it was given up; empty if it passed."""
        answer = asyncio.ensure_future(run)
        self._accepting = self._queued = False
        try:
            failure = await (self._while_starting if starting else self._while_ready)(answer)
        except Overloaded:
            self._note_slow("is rejected because of too many requests")
            failure = ""
        except OSError as error:
            # The kernel gives up a connection that never finds room in the backlog.
            if not self._accepting or isinstance(error.__cause__ or error, ConnectionRefusedError):
                raise
            failure = ""
        finally:
            answer.cancel()
        if not failure:
            self._silent_s, self.unanswered = 0, False
            if self.warning and self._now() - self._slow_at_s >= SLOW_SHOWN_S:
                log.info("check '%s' is no longer slow", self._check.name)
                self.warning = None
        return failure

    def forget_silence(self) -> None:
        """The agent itself may be why no answer has come."""
        self._silent_s, self.unanswered, self._start_factor = 0, False, 1

    async def until_accepted(self, reader: asyncio.StreamReader) -> None:
        """For a TCP check: the kernel completes connections for a hung program too. Most programs
        close one that has ended, which is cheaper to see than the backlog."""
        self._queued = True
        while True:
            with suppress(TimeoutError):
                async with asyncio.timeout(ACCEPT_POLL_S):
                    with suppress(ConnectionError):
                        await reader.read(1)
                break
            backlog = await asyncio.to_thread(_backlog_of, self._check)
            if not (backlog and backlog.length):
                break
        self._has_accepted = True

    async def _while_starting(self, answer: asyncio.Future[str]) -> str:
        limit_ms = effective_ms(self._check.timeout_ms) * self._start_factor
        limit_ms = min(limit_ms, round(scaled(HUNG_S) * 1000))
        if await _is_done(answer, limit_ms / 1000):
            return answer.result()
        self._start_factor *= START_GROWTH
        return f"no answer within {limit_ms} ms"

    async def _while_ready(self, answer: asyncio.Future[str]) -> str:
        step_ms = effective_ms(self._check.timeout_ms)
        limit_s = max(scaled(HUNG_S), self._silent_s + scaled(RETRY_S))
        stopped, backlog, gap_s = _stop_mark(self._pid), None, 0.0
        sampled_s = self._now()
        while not await _is_done(answer, step_ms / 1000):
            self.unanswered = True
            before, backlog = backlog, await asyncio.to_thread(_backlog_of, self._check)
            was_stopped, stopped = stopped, _stop_mark(self._pid)
            if answer.done():
                break
            if stopped and stopped == was_stopped:
                return "no answer, and the process is stopped"
            if before and not backlog:
                return "no answer, and the port is closed"
            self._note_slow(f"takes more than {step_ms} ms")
            # Limited, so that a pause of the whole host is not held against the program.
            waited_s, sampled_s = min(self._now() - sampled_s, scaled(RETRY_S)), self._now()
            self._silent_s += waited_s
            gap_s += waited_s
            if not (backlog and backlog.length):
                self._accepting, gap_s = False, 0
            elif before and before.length and backlog.advanced_since(before):
                self._accepting = gap_s <= scaled(ACCEPT_GAP_S)
                self._silent_s -= gap_s if self._accepting else 0
                gap_s = 0
            self._accepting &= gap_s <= scaled(ACCEPT_GAP_S)
            if self._silent_s >= limit_s:
                return "" if self._may_work(backlog) else f"no answer for {self._silent_s:.0f} s"
        return answer.result()

    def _may_work(self, backlog: Backlog | None) -> bool:
        """Whether a program that leaves a TCP check in its backlog may be in a long request, or may
        listen only to show that it runs."""
        if not (self._queued and backlog):
            return False
        return backlog.has_caller or not (self._has_accepted or backlog.accepted)

    def _note_slow(self, symptom: str) -> None:
        self._slow_at_s = self._now()
        if not self.warning:
            why = f": check '{self._check.name}' {symptom}"
            self.warning = MemberCode.PROGRAM_SLOW("the program is slow", why)
            log.warning("%s", self.warning)


async def _is_done(answer: asyncio.Future[str], timeout_s: float) -> bool:
    await asyncio.wait([answer], timeout=timeout_s)
    return answer.done()


def _backlog_of(check: Check) -> Backlog | None:
    if check.kind == CheckKind.HTTP:
        url = urlsplit(check.target[0])
        return read_backlog(url.hostname or "", url.port or (443 if url.scheme == "https" else 80))
    if check.kind in (CheckKind.TCP, CheckKind.GRPC):
        return read_backlog(*split_address(check.target[0]))
    return None


def _stop_mark(pid: int) -> tuple[bytes, ...]:
    """A mark of a stopped process, or empty. It changes if the process runs in between, as when
    signals throttle it."""
    with suppress(OSError):
        status = Path(f"/proc/{pid}/status").read_bytes()
        if b"\nState:\tT" in status:
            return tuple(re.findall(rb"(?:\nPid|ctxt_switches):.*", status))
    return ()

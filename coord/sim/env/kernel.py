"""The operating system of a member's host: processes, /proc, the state disk and the log."""

import errno
from collections.abc import Callable
from typing import Any

from coord.agent.witness.monitor import Witness
from coord.sim.env.clock import MS, MachineClock, World
from coord.sim.env.loop import SimLoop, current

FIRST_PID = 1 << 23
"""Above Linux's limit, so that a simulated pid never names a real process."""
TOKEN = "session.json"
BIRTH = 1
"""The start time of every process: pids are not reused."""


class SimKernel:
    def __init__(
        self, host: str, world: World, clock: MachineClock, on_error: Callable[[str], None]
    ) -> None:
        self.processes: dict[int, SimLoop] = {}
        self.witness: tuple[SimLoop, Witness] | None = None
        """Who listens on the agent's socket."""
        self.files: dict[str, Any] = {}
        """The state directory."""
        self.place = {"boot": host, "namespace": "pid", "origin": host}
        """As `agent.wards.place`."""
        self.disk_ms = 0.0
        self.disk_full = False
        self.log_blocked_until_us = 0
        self.failing = ""
        """The way of inspecting processes that fails: "pidfd", "proc" or none."""
        self.link_delay_ms = 0.0
        """Until the guardian reads what the agent sent."""
        self._world = world
        self._clock = clock
        self._on_error = on_error
        self._last_pid = FIRST_PID

    def recover(self) -> None:
        self.disk_ms = self.link_delay_ms = self.log_blocked_until_us = 0
        self.disk_full, self.failing = False, ""
        self.thaw()

    # ---- processes ----

    def fork(self) -> SimLoop:
        pid = self._last_pid = self._last_pid + 1
        process = self.processes[pid] = SimLoop(self._world, self._clock, self, pid, self._on_error)
        process.on_exit.append(lambda: self.processes.pop(pid))
        return process

    def kill(self, pid: int) -> None:
        if pid in self.processes:
            self.processes[pid].kill()

    def thaw(self) -> None:
        self._clock.resume()
        for process in self.processes.values():
            process.thaw()

    def reboot(self) -> None:
        for pid in list(self.processes):
            self.kill(pid)
        self.place = self.place | {"boot": f"{self.place['origin']} {self._last_pid}"}

    def pidfd_open(self, pid: int) -> int:
        """The pid serves as the descriptor."""
        if self.failing == "pidfd":
            raise OSError(errno.EMFILE, "Too many open files")
        if pid not in self.processes:
            raise ProcessLookupError(errno.ESRCH, "No such process")
        return pid

    def birth_of(self, pid: int) -> int | None:
        return BIRTH if pid in self.processes and self.failing != "proc" else None

    # ---- calls that block the calling process ----

    def read(self, name: str) -> Any:
        current().block(self._world.now_us + int(self.disk_ms * MS))
        return self.files.get(name)

    def write_log(self) -> None:
        current().block(self.log_blocked_until_us)

    # ---- called in threads, whose delay `SimLoop.run_in_executor` adds ----

    def write(self, name: str, content: Any) -> None:
        if self.disk_full:
            raise OSError(errno.ENOSPC, "No space left on device")
        self.files[name] = content

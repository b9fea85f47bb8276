"""The operating system of a member's host.

`SimLoop` is a process: an asyncio event loop in simulated time that can be frozen or killed.
`SimKernel` holds the processes and models /proc, the state disk and the log.
"""

import asyncio
import errno
import warnings
from collections import deque
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass, field
from traceback import format_exc
from typing import Any

from coord.agent.witness.monitor import Witness
from coord.errors import CoordError
from tools.sim.env.clock import MS, SECOND, MachineClock, World

FIRST_PID = 1 << 23
"""Above Linux's limit, so that a simulated pid never names a real process."""
TOKEN = "session.json"
START_TIME = 1
"""The start time of every process: pids are not reused."""


class Killed(BaseException):
    """Unwinds the stack of a process that has been killed."""


class Handle:
    """A scheduled callback."""

    __slots__ = ("args", "call")

    def __init__(self, call: Callable[..., object], args: tuple[Any, ...]) -> None:
        self.call: Callable[..., object] | None = call
        self.args = args

    def cancel(self) -> None:
        self.call = None


class SimLoop(asyncio.BaseEventLoop):
    """Runs real tasks, futures and timeouts. It has no sockets and no threads.

    Callbacks take no time unless they call `block`. They only run as events of the world, never
    inside the code that scheduled them.
    """

    def __init__(
        self,
        world: World,
        clock: MachineClock,
        kernel: "SimKernel",
        pid: int,
        on_error: Callable[[str], None],
    ) -> None:
        super().__init__()
        self.set_debug(False)
        self.clock = clock
        self.kernel = kernel
        self.pid = pid
        self.witness_id = ""
        """The ID under which the host's witness monitors this process."""
        self.on_exit: list[Callable[[], object]] = []
        self.alive = True
        self.frozen = False
        self.on_idle: Callable[[], None] = lambda: None
        """Called before time passes, if the process has run."""
        self.on_forced_exit: Callable[[str], None] = on_error
        """Called with the reason before the SDK ends the process."""
        self._world = world
        self._on_error = on_error
        self._queue: deque[Handle] = deque()
        self._tasks: dict[asyncio.Task[Any], None] = {}
        self._busy = False
        self._woken = False

    def __del__(self) -> None:
        """It holds no system resources."""

    # ---- asyncio ----

    def time(self) -> float:
        return self.clock.engine_s()

    def is_running(self) -> bool:
        return asyncio._get_running_loop() is self

    def call_soon(self, callback: Any, *args: Any, context: Any = None) -> Any:  # type: ignore[override]
        handle = Handle(callback, args)
        if self.alive:
            self._queue.append(handle)
            if not self._busy:
                self._wake()
        return handle

    call_soon_threadsafe = call_soon  # type: ignore[assignment]

    def call_later(self, delay: float, callback: Any, *args: Any, context: Any = None) -> Any:  # type: ignore[override]
        return self.call_at(self.clock.engine_s() + delay, callback, *args)

    def call_at(self, when: float, callback: Any, *args: Any, context: Any = None) -> Any:  # type: ignore[override]
        handle = Handle(callback, args)

        def due() -> None:
            if handle.call is not None and self.alive:
                self._queue.append(Handle(self._fire, (when, handle)))
                self._run()

        self._world.after(self.clock.true_span_us((when - self.time()) * SECOND), due)
        return handle

    def _fire(self, when: float, handle: Handle) -> None:
        if self.time() < when:  # The machine was suspended, and its timers with it.
            self.call_at(when, self._fire, when, handle)
        elif handle.call is not None:
            handle.call(*handle.args)

    def create_task(self, coro: Any, **options: Any) -> "asyncio.Task[Any]":
        task = asyncio.Task(coro, loop=self)
        self._tasks[task] = None
        task.add_done_callback(self._task_done)
        return task

    def _task_done(self, task: "asyncio.Task[Any]") -> None:
        """An unexpected exception in a background task is a violation."""
        del self._tasks[task]
        with suppress(CoordError, OSError):
            if not task.cancelled():
                task.result()

    def run_in_executor(self, executor: Any, func: Any, *args: Any) -> Any:  # type: ignore[override]
        """The product uses threads only for the state disk."""

        async def run() -> Any:
            await asyncio.sleep(self.kernel.disk_ms / 1000)
            return func(*args)

        return self.create_task(run())

    def add_reader(self, fd: Any, callback: Any, *args: Any) -> None:  # type: ignore[override]
        """Only for pidfds."""
        self.kernel.processes[fd].on_exit.append(lambda: self.call_soon(callback, *args))

    def remove_reader(self, fd: Any) -> bool:
        return True  # A reader is called only once.

    def call_exception_handler(self, context: dict[str, Any]) -> None:
        """Only the garbage collector calls this, at times that differ from run to run."""

    # ---- the process ----

    def spawn(self, main: Any) -> None:
        """Runs a coroutine. An exception from it is a violation."""
        self._world.on_close(self.close)
        self.create_task(main).add_done_callback(lambda done: done.cancelled() or done.result())

    def freeze(self) -> None:
        self.frozen = True

    def thaw(self) -> None:
        self.frozen = False
        if self._queue:
            self._wake()

    def block(self, until_us: int) -> None:
        """A blocking call in the running callback: the rest of the world runs meanwhile."""
        if not self.alive or until_us <= self._world.now_us:
            return
        self.on_idle()
        task = asyncio.current_task(self)
        if task is not None:
            asyncio.tasks._leave_task(self, task)
        self._world.run_nested(until_us)
        if task is not None:
            asyncio.tasks._enter_task(self, task)
        if not self.alive:
            raise Killed

    def kill(self) -> None:
        if self.alive:
            self.alive = False
            self._wake()
            for call in self.on_exit:
                call()

    def close(self) -> None:
        self.alive = False
        self._run()

    def _wake(self) -> None:
        if not self._woken:
            self._woken = True
            self._world.at(0, self._run)

    def _run(self) -> None:
        self._woken = False
        if self._busy:
            return
        outer, queue = asyncio._get_running_loop(), self._queue
        asyncio._set_running_loop(self)
        self._busy = True
        try:
            while queue and self.alive and not (self.frozen or self.clock.suspended):
                handle = queue.popleft()
                if handle.call is not None:
                    handle.call(*handle.args)
        except (Exception, Killed):
            if self.alive:
                self._on_error(format_exc())
        finally:
            if self.alive:
                self.on_idle()
            else:
                self._discard_tasks()
            self._busy = False
            asyncio._set_running_loop(outer)

    def _discard_tasks(self) -> None:
        """Runs their `finally` blocks now, when they have no effect. The garbage collector would
        run them inside some other process."""
        while self._tasks:
            coroutine: Any = self._tasks.popitem()[0].get_coro()
            while getattr(coroutine, "cr_frame", None) is not None:
                with warnings.catch_warnings(action="ignore"), suppress(BaseException):
                    coroutine.throw(Killed())


def current() -> SimLoop:
    """The process whose code is running."""
    loop = asyncio.get_running_loop()
    assert isinstance(loop, SimLoop)
    return loop


@dataclass(frozen=True, slots=True)
class NetworkNamespace:
    id: str
    """Differs between hosts, and after a reboot."""
    bound: set[str] = field(default_factory=set)
    """The abstract socket names that processes hold."""


class SimKernel:
    def __init__(
        self, host: str, world: World, clock: MachineClock, on_error: Callable[[str], None]
    ) -> None:
        self.processes: dict[int, SimLoop] = {}
        self.witness: tuple[SimLoop, Witness] | None = None
        """The process that listens on the agent's socket, and its witness."""
        self.files: dict[str, Any] = {}
        """The state directory."""
        self.boot_identity = {"boot": host, "namespace": "pid", "origin": host}
        """The boot ID, PID namespace and machine ID that the witness registry stores."""
        self.network_namespace = NetworkNamespace(host)
        self.ports_exhausted = False
        self.disk_ms = 0.0
        self.disk_full = False
        self.log_blocked_until_us = 0
        self.failing = ""
        """The process inspection method that fails: "pidfd", "proc" or none."""
        self.link_delay_ms = 0.0
        """The delay before the guardian reads a message from the agent."""
        self._host = host
        self._world = world
        self._clock = clock
        self._on_error = on_error
        self._last_pid = FIRST_PID

    def recover(self) -> None:
        self.disk_ms = self.link_delay_ms = self.log_blocked_until_us = 0
        self.disk_full, self.ports_exhausted, self.failing = False, False, ""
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

    def kill_all(self) -> None:
        for pid in list(self.processes):
            self.kill(pid)

    def reboot(self) -> None:
        self.kill_all()
        self.network_namespace = NetworkNamespace(f"{self._host} {self._last_pid}")
        self.boot_identity = self.boot_identity | {
            "boot": f"{self.boot_identity['origin']} {self._last_pid}"
        }

    def pidfd_open(self, pid: int) -> int:
        """The pid serves as the descriptor."""
        if self.failing == "pidfd":
            raise OSError(errno.EMFILE, "Too many open files")
        if pid not in self.processes:
            raise ProcessLookupError(errno.ESRCH, "No such process")
        return pid

    def start_time_of(self, pid: int) -> int | None:
        return START_TIME if pid in self.processes and self.failing != "proc" else None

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

"""The agent's client for the parent. `parent.py` describes the protocol."""

import asyncio
import errno
import gc
import json
import os
import signal
import socket
from collections.abc import Sequence
from pathlib import Path
from typing import Any, NamedTuple

from coord.agent.parent import CHANNEL
from coord.agent.process.linux import die_with_parent, receive


class Activation(NamedTuple):
    """What the parent passes to a process when it becomes the active agent."""

    channel: socket.socket
    """The socket to the parent."""
    lock: int | None
    """The state directory's lock, if a previous agent acquired it."""


def wait_until_active(*, watchdog: str, required: bool) -> Activation:
    """Announces that this agent has loaded, and returns when the parent activates it.

    Also forks a spare, which waits in this function. If the agent crashes, the spare takes over at
    once, even on a busy host, because it has nothing to load. The two share memory copy-on-write.
    Call this before any thread is started.
    """
    # Ctrl-C reaches every process of a terminal. Waiting ones should exit without a traceback.
    signal.signal(signal.SIGINT, signal.SIG_DFL)
    gc.unfreeze()  # The imports have left garbage.
    gc.collect()
    gc.freeze()
    channel = socket.socket(fileno=int(os.environ.pop(CHANNEL)))
    _send(channel, {"ready": True, "watchdog": {"device": watchdog, "required": required}})
    while True:
        message, files = receive(channel, 2)
        if not message:
            os._exit(0)  # The parent no longer needs this process.
        spare, *locks = files
        try:
            is_spare = not os.fork()
        except OSError:  # The previous agent is gone, so this one goes on without a spare.
            is_spare = False
        if not is_spare:
            os.close(spare)
            die_with_parent(os.getppid())
            channel.set_inheritable(False)
            channel.setblocking(False)
            return Activation(channel, locks[0] if locks else None)
        for file in locks:
            os.close(file)
        channel.close()
        channel = socket.socket(fileno=spare)
        _send(channel, {"spare": os.getpid()})


class ParentClient:
    """The connection to the parent. Must be created in a running event loop."""

    def __init__(self, channel: socket.socket) -> None:
        self._channel = channel
        self.exited_members: asyncio.Queue[dict[str, Any]] = asyncio.Queue()
        """Members whose programs exited while no agent was running. At most one entry each."""
        self.refused = 0
        """How many replacement agents failed to start."""
        self._guardians: dict[str, asyncio.Future[socket.socket]] = {}
        asyncio.get_running_loop().add_reader(channel, self._receive)

    def hold_lock(self, lock: int) -> None:
        """Passes the state directory's lock to the parent, which holds it as long as any of its
        processes runs."""
        _send(self._channel, {"lock": True}, [lock])

    async def connect_guardian(
        self, name: str, *, cgroup: str, state: Path, exit_report_command: Sequence[str]
    ) -> socket.socket:
        """Returns a socket to a member's guardian. If the previous guardian was killed, all of its
        processes have exited by then."""
        connected: asyncio.Future[socket.socket] = asyncio.get_running_loop().create_future()
        self._guardians[name] = connected
        request = {"guard": name, "cgroup": cgroup, "state": str(state)}
        _send(self._channel, {**request, "last_word": list(exit_report_command)})
        return await connected

    def retain_guardians(self, names: Sequence[str]) -> None:
        """Stops the guardians and programs of all members other than these."""
        _send(self._channel, {"only": list(names)})

    def reload(self) -> None:
        """Has the parent replace this agent, if a new one can start."""
        _send(self._channel, {"reload": True})

    def announce_exit(self, code: int) -> None:
        """Announces that this agent is shutting down, so the parent exits too."""
        _send(self._channel, {"over": code})

    def _receive(self) -> None:
        message, files = receive(self._channel)
        if not message:
            # The parent is gone, and the kernel is about to kill this process.
            asyncio.get_running_loop().remove_reader(self._channel)
            return
        match json.loads(message):
            case {"ended": member}:
                self.exited_members.put_nowait(member)
            case {"refused": _}:
                self.refused += 1
            case {"guard": name} if name in self._guardians and not files:
                # The kernel drops a descriptor that does not fit under the receiver's limit.
                error = OSError(errno.EMFILE, os.strerror(errno.EMFILE))
                self._guardians.pop(name).set_exception(error)
            case {"guard": name} if name in self._guardians:
                self._guardians.pop(name).set_result(socket.socket(fileno=files[0]))


def _send(channel: socket.socket, message: dict[str, object], files: Sequence[int] = ()) -> None:
    socket.send_fds(channel, [json.dumps(message).encode()], files)

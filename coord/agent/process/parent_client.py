"""The agent's end of its parent (see `parent.py`): what outlives this process comes from there."""

import asyncio
import gc
import json
import os
import signal
import socket
from collections.abc import Sequence
from pathlib import Path
from typing import Any, NamedTuple

from coord.agent.parent import CHANNEL
from coord.agent.process.linux import end_with, receive


class Activation(NamedTuple):
    """This process is the agent from now on, and the only one."""

    channel: socket.socket
    """To the parent."""
    lock: int | None
    """Of the state folder, if an agent had it before."""


def wait_until_active(*, watchdog: str, required: bool) -> Activation:
    """Says that an agent can start here, and returns when it may.

    Leaves a copy of this process behind, which waits: when the agent crashes, it goes on at once,
    however busy the machine is, without reading and loading everything first. To be called before
    there are threads. The copy shares this process's memory as long as neither changes it.
    """
    # Ctrl-C reaches every process of a terminal; those that only wait have nothing to say to it.
    signal.signal(signal.SIGINT, signal.SIG_DFL)
    gc.collect()
    gc.freeze()
    channel = socket.socket(fileno=int(os.environ.pop(CHANNEL)))
    _send(channel, {"ready": True, "watchdog": {"device": watchdog, "required": required}})
    while True:
        told, files = receive(channel, 2)
        if not told:
            os._exit(0)  # It is not needed.
        spare, *locks = files
        if os.fork():
            os.close(spare)
            end_with(os.getppid())
            channel.set_inheritable(False)
            channel.setblocking(False)
            return Activation(channel, locks[0] if locks else None)
        for file in locks:
            os.close(file)
        channel.close()
        channel = socket.socket(fileno=spare)
        _send(channel, {"spare": os.getpid()})


class ParentClient:
    """Must be made in a running event loop."""

    def __init__(self, channel: socket.socket) -> None:
        self._channel = channel
        self.ended: asyncio.Queue[dict[str, Any]] = asyncio.Queue()
        """Wards whose programs ended without an agent; few: a member each."""
        self.refused = 0
        """Successors that did not start."""
        self._guardians: dict[str, asyncio.Future[socket.socket]] = {}
        asyncio.get_running_loop().add_reader(channel, self._hear)

    def keep(self, lock: int) -> None:
        """Has the state folder's lock kept for as long as anything of this agent runs."""
        self._send({"lock": True}, [lock])

    async def guardian(
        self, name: str, *, cgroup: str, state: Path, last_word: Sequence[str]
    ) -> socket.socket:
        """A connection to a member's guardian. If the last one was killed, all that ran under it
        has ended when this returns."""
        coming: asyncio.Future[socket.socket] = asyncio.get_running_loop().create_future()
        self._guardians[name] = coming
        self._send(
            {"guard": name, "cgroup": cgroup, "state": str(state), "last_word": list(last_word)}
        )
        return await coming

    def only(self, names: Sequence[str]) -> None:
        """Whoever else has a guardian is no longer a member here: that program ends."""
        self._send({"only": list(names)})

    def reload(self) -> None:
        """Has this agent replaced by another one, if that can start."""
        self._send({"reload": True})

    def over(self, code: int) -> None:
        """This agent ends for good, with its parent."""
        self._send({"over": code})

    def _send(self, told: dict[str, object], files: Sequence[int] = ()) -> None:
        _send(self._channel, told, files)

    def _hear(self) -> None:
        told, files = receive(self._channel)
        if not told:
            # The kernel is about to end this process, too.
            asyncio.get_running_loop().remove_reader(self._channel)
            return
        match json.loads(told):
            case {"ended": ward}:
                self.ended.put_nowait(ward)
            case {"refused": _}:
                self.refused += 1
            case {"guard": name} if name in self._guardians:
                self._guardians.pop(name).set_result(socket.socket(fileno=files[0]))


def _send(channel: socket.socket, told: dict[str, object], files: Sequence[int] = ()) -> None:
    socket.send_fds(channel, [json.dumps(told).encode()], files)

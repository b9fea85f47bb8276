"""Names a successor so that at most one process at a time has that name.

A restarted member should count as the same successor, or a group whose members all restart would
have to wait for the failsafe limit. But a copy of a member must not: the original could go on
promising while the copy takes over. Nothing on disk can tell a restart from a copy. The kernel can:
it lets one process of a network namespace bind an abstract socket name, and frees the name when
that process ends. So the incarnation is derived from the boot, the namespace and the member, and is
valid while the name is bound. After a reboot, or if the name is taken, the member is a new
successor.
"""

import hashlib
import os
import socket
from contextlib import suppress
from weakref import WeakSet

from coord.interfaces import RandomSource
from coord.system.process import boot_id

NETWORK_NAMESPACE = "/proc/thread-self/ns/net"

_sockets: WeakSet[socket.socket] = WeakSet()


class FailsafeIncarnation:
    """Holds the name until `release`."""

    def __init__(
        self, cluster_id: str, group: str, member: str, rng: RandomSource, inherited: str = ""
    ) -> None:
        """`inherited`: the `random_name` of a process that has exited and handed its session to
        this one. No other process knows that name, so it needs no socket."""
        self.name = self.random_name = inherited or rng.token(16).hex()
        self._socket: socket.socket | None = None
        if inherited:
            return
        with suppress(OSError):  # Not Linux, no /proc, or another process has the name.
            self.name = self._bind(f"{cluster_id}/{group}/{member}")
            self.random_name = ""

    def _bind(self, member: str) -> str:
        # The bound socket keeps the namespace alive, so its number is not reused meanwhile.
        place = f"{boot_id()}/{os.stat(NETWORK_NAMESPACE).st_ino}"
        name = hashlib.sha256(f"{place}/{member}".encode()).hexdigest()[:32]
        self._socket = socket.socket(socket.AF_UNIX)
        _sockets.add(self._socket)
        self._socket.bind(f"\0coord-failsafe-{name}")
        return name

    def release(self) -> None:
        if self._socket is not None:
            self._socket.close()


def _release_in_child() -> None:
    """A forked child is never a member, and must not keep the name from its parent's successor."""
    for inherited in list(_sockets):
        inherited.close()


if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=_release_in_child)

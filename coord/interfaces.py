"""Protocols for the clock, random source and disk.

`coord.system` has the real implementations, and the simulator has its own. All layers below
`daemon` take them as arguments, so the simulator can run the production code.
"""

from typing import TYPE_CHECKING, Protocol, Self, overload

if TYPE_CHECKING:

    class _Reading(int):
        """A point in time on one clock. Durations are plain integers. The type checker rejects
        passing, comparing or subtracting the readings of different clocks."""

        def __add__(self, duration: int, /) -> Self: ...
        @overload
        def __sub__(self, other: Self, /) -> int: ...  # type: ignore[overload-overlap]
        @overload
        def __sub__(self, other: "_Reading", /) -> None: ...  # type: ignore[overload-cannot-match, overload-overlap]
        @overload
        def __sub__(self, other: int, /) -> Self: ...
        def __sub__(self, other: int, /) -> int | None: ...
        def __lt__(self, other: Self, /) -> bool: ...  # type: ignore[override]
        def __le__(self, other: Self, /) -> bool: ...  # type: ignore[override]
        def __gt__(self, other: Self, /) -> bool: ...  # type: ignore[override]
        def __ge__(self, other: Self, /) -> bool: ...  # type: ignore[override]

    class NodeMs(_Reading):
        """A reading of `Clock.node_ms`."""

    class MemberMs(_Reading):
        """A reading of `Clock.member_ms`."""

else:
    NodeMs = MemberMs = int


class Clock(Protocol):
    """The machine's clocks. All but `wall_ms` are monotonic and have an arbitrary origin."""

    def node_ms(self) -> NodeMs:
        """Errs on the slow side. For every wait until another's authority has ended: a node's wait
        for a lease, and a member's promise. Advances by the smaller of the CLOCK_BOOTTIME and
        CLOCK_MONOTONIC_RAW increments."""
        ...

    def member_ms(self) -> MemberMs:
        """Errs on the fast side. For every deadline of one's own authority, such as a member's
        lease. Advances by the larger of the two increments, and by the pauses of a virtual machine
        that a host clock shows."""
        ...

    def engine_s(self) -> float:
        """For elections and retries, in seconds. The event loop's timers use it. It may stop
        during a suspend, and a time daemon may change its rate by several percent."""
        ...

    def wall_ms(self) -> int:
        """Milliseconds since 1970 (UTC). It may jump, so no safety rule depends on it."""
        ...


class RandomSource(Protocol):
    """A source of randomness. The simulator's is seeded, so that runs are reproducible."""

    def fraction(self) -> float:
        """Uniform in [0, 1)."""
        ...

    def token(self, size: int) -> bytes:
        """`size` unpredictable bytes."""
        ...


class Disk(Protocol):
    """A node's data directory. It is flat: file names contain no separator.

    Any method may raise OSError. After a failed `append` or `sync` the disk's contents are unknown
    and the process must stop, because fsync does not report the same loss twice.
    """

    def names(self) -> list[str]: ...

    def read(self, name: str) -> bytes: ...

    def size(self, name: str) -> int: ...

    def append(self, name: str, data: bytes) -> None:
        """Adds to the end, creating the file if need be. Durable only after `sync(name)`, and for a
        new file `sync_names()`."""
        ...

    def overwrite(self, name: str, data: bytes) -> None:
        """Replaces the start of a file in place, creating the file if need be. Durable like
        `append`, and not atomic. A file is either overwritten or appended to, never both."""
        ...

    def truncate(self, name: str, size: int) -> None: ...

    def sync(self, name: str) -> None:
        """fdatasync: what was appended to `name` survives power loss from here on."""
        ...

    def rename(self, old: str, new: str) -> None:
        """Atomic replacement; durable after `sync_names()`."""
        ...

    def remove(self, name: str) -> None: ...

    def sync_names(self) -> None:
        """fsync of the directory: creations, renames and removals survive power loss."""
        ...

    def free_bytes(self) -> int: ...

    def free_inodes(self) -> int | None:
        """How many more files can be created. None: the file system has no fixed number."""
        ...

    def lock(self) -> None:
        """Locks the directory for this process. Raises StorageError if another process has it."""
        ...

    def close(self) -> None:
        """Closes all files and releases the lock, without syncing."""
        ...

"""Protocols for the clock, random source and disk.

`coord.system` has the real implementations, and the simulator has its own. All layers below
`daemon` take them as arguments, so the simulator can run the production code.
"""

from typing import Protocol


class Clock(Protocol):
    """The machine's clocks. All but `wall_ms` are monotonic and have an arbitrary origin."""

    def node_ms(self) -> int:
        """For expiring members' leases. Advances by the smaller of the CLOCK_BOOTTIME and
        CLOCK_MONOTONIC_RAW increments, so that a node never expires a lease early."""
        ...

    def member_ms(self) -> int:
        """For a member's own lease. Advances by the larger of the two increments, so that a member
        never steps down late."""
        ...

    def engine_s(self) -> float:
        """For elections and retries, in seconds. Cheap to read, and may stop during a suspend."""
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

    def lock(self) -> None:
        """Locks the directory for this process. Raises StorageError if another process has it."""
        ...

    def close(self) -> None:
        """Closes all files and releases the lock, without syncing."""
        ...

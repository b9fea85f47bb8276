"""What coord needs of the machine it runs on: protocols only.

`system.py` has the real ones, the simulator its own. Everything below `daemon` takes these as
arguments, which is why the simulator can run the real code.
"""

from typing import Protocol


class Clock(Protocol):
    """Steady clocks of this machine, in ms from an arbitrary start; none ever steps back."""

    def node_ms(self) -> int:
        """For judging others' leases: advances by the SMALLER of what CLOCK_BOOTTIME and
        CLOCK_MONOTONIC_RAW show, so that a node never waits too short."""
        ...

    def member_ms(self) -> int:
        """For one's own lease: advances by the LARGER of the two, so that a member never believes
        too long."""
        ...

    def engine_s(self) -> float:
        """For elections and retries, in seconds: cheap, steady, may stand still in suspend."""
        ...

    def wall_ms(self) -> int:
        """UTC since 1970, to show to people. May jump; no rule reads it."""
        ...


class RandomSource(Protocol):
    """Randomness, so that a simulated run can be repeated."""

    def fraction(self) -> float:
        """Uniform in [0, 1)."""
        ...

    def token(self, size: int) -> bytes:
        """`size` bytes that nobody can guess."""
        ...


class Disk(Protocol):
    """One directory of a node, flat: names hold no separator.

    Any method may raise OSError. After a failed `append` or `sync` nobody knows what is on the
    disk: the process must stop (fsync does not report the same loss twice).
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
        """Takes the directory for this process alone; StorageError if another one has it."""
        ...

    def close(self) -> None:
        """Closes every file and gives the lock back. Syncs nothing."""
        ...

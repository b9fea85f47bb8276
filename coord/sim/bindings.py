"""Connects the real client to the simulated operating system while the world runs."""

from collections.abc import Callable, Iterator
from contextlib import contextmanager

from coord.client import aio, callbacks, driver, endpoints, stream
from coord.client.joining import Joining
from coord.sim.loop import current
from coord.sim.patches import Patches


class SimLog:
    """Replaces a module's logger."""

    def __getattr__(self, level: str) -> Callable[..., None]:
        return lambda *args, **named: current().owner.write_log()

    def exception(self, message: str, *args: object) -> None:
        """The product logs a callback's exception and continues. Here it is a finding."""
        raise


class SimJoining(Joining):
    """Keeps the resume token on the simulated host."""

    def _remembered(self) -> bytes:
        return bytes(current().owner.load_token())

    def _store(self, resume_token: bytes) -> None:
        if current().alive:
            current().owner.store_token(resume_token)


async def _register(socket: str, group: str, member: str) -> str:
    return str(current().owner.witness_id)


@contextmanager
def bound(pace: float) -> Iterator[None]:
    """Retry intervals are stretched by `pace`, like leases and elections."""
    patches = Patches()
    try:
        patches.put(aio, "Joining", SimJoining)
        patches.put(aio, "register", _register)
        for module in (driver, callbacks):
            patches.put(module, "log", SimLog())
        patches.put(endpoints, "BACKOFF_MS", tuple(ms * pace for ms in endpoints.BACKOFF_MS))
        for module, name in (
            (driver, "OPEN_PATIENCE_MS"),
            (driver, "RESUME_PATIENCE_MS"),
            (driver, "REOPEN_MS"),
            (driver, "GOODBYE_MS"),
            (endpoints, "HOME_MS"),
            (stream, "SPARE_KEPT_MS"),
        ):
            patches.put(module, name, int(getattr(module, name) * pace))
        yield
    finally:
        patches.undo()

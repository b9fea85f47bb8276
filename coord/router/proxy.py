"""What the router needs from a proxy. Callers' data passes only through the proxy's process."""

from typing import Protocol

from coord.router.settings import RouterSettings


class Proxy(Protocol):
    """One proxy process. It starts out holding requests. Only one method runs at a time, but
    `drain` may be cancelled, and `wait` runs beside the others."""

    async def start(self) -> None:
        """Returns when the proxy accepts callers."""

    async def send_to(self, address: str) -> None:
        """Sends held and new requests to IP:port. Another address than before follows only
        after `disconnect`."""

    async def reload(self, settings: RouterSettings) -> None:
        """Applies other limits and files without refusing a caller. Follows only `send_to`."""

    async def hold(self) -> None:
        """Holds new requests from now on, up to a bounded number and time. Does not wait."""

    async def drain(self) -> None:
        """Like `hold`, but returns only when no request is in flight."""

    async def disconnect(self) -> None:
        """Like `hold`, and ends the requests in flight, which are not sent again. May return before
        they have ended."""

    async def wait(self) -> str:
        """Returns when the proxy's process has ended, with the cause."""

    async def stop(self) -> None:
        """Lets requests in flight finish for a bounded time, and ends the process."""

"""Asking the cluster: any node that answers will do.

A call that changes something carries a request id, so asking the next node after a lost connection
can never do it twice. What is still in doubt after the last try is said to be, with the command
that settles it.
"""

import asyncio
import getpass
import socket
import sys
from collections.abc import AsyncIterator, Callable, Coroutine
from contextlib import aclosing, asynccontextmanager
from typing import Any, TypeVar

import click
import grpc
from google.protobuf.message import Message

from coord.cli.rpc.channels import Links, Unreachable
from coord.client.channel import error_of, metadata_for
from coord.errors import (
    CoordError,
    OutcomeUnknown,
    TooMuch,
    Unavailable,
    cause_text,
    settles_request,
)

Answer = TypeVar("Answer", bound=Message)
Result = TypeVar("Result")

USUAL_MS = 10_000
"""Patience for commands that wait for nothing but a commit."""
ELECTION_S = 0.3
"""Pause before all nodes are asked again, when none could do it: about one election."""
OVERLOAD_MAX_S = 2.0
"""While nodes are overloaded, the pause doubles up to this."""
SHARE_LEAST_S = 1.0
"""A node gets at least this long to answer before the next one is asked."""
TICK_S = 0.2


class Wish:
    """One request, and what became of it so far."""

    def __init__(self, request: Message) -> None:
        self.request = request
        self.method = method_for(request)
        self.request_id = str(getattr(request, "request_id", ""))
        rehearsed = getattr(request, "dry_run", False)
        self.changes = hasattr(request, "request_id") and not rehearsed
        self.under_way = False
        """Sent and not answered: an interruption now would leave it in doubt."""
        self.in_doubt = False
        """A node may have done it without our hearing of it."""
        self.troubles: dict[str, Exception] = {}
        """Endpoint: why it did not do it, the last time it was asked."""
        self._backoff_s = ELECTION_S

    def failed(self, endpoint: str, error: CoordError) -> None:
        self.under_way = False
        self.in_doubt |= self.changes and isinstance(error, OutcomeUnknown)
        self.troubles[endpoint] = error

    @property
    def anybody_there(self) -> bool:
        return not all(isinstance(error, Unreachable) for error in self.troubles.values())

    @property
    def overloaded(self) -> bool:
        return any(isinstance(error, TooMuch) for error in self.troubles.values())

    def next_pause_s(self) -> float:
        """How long to wait before all nodes are asked again."""
        if not self.overloaded:
            return ELECTION_S
        pause_s, self._backoff_s = self._backoff_s, min(2 * self._backoff_s, OVERLOAD_MAX_S)
        return pause_s

    def given_up(self) -> CoordError:
        """The error for when no node did it."""
        errors = [e for e in self.troubles.values() if not isinstance(e, Unreachable)]
        if self.in_doubt:
            return self.unknown(
                "; ".join(dict.fromkeys(map(cause_text, errors))) or "the node is gone"
            )
        if errors:
            kind = TooMuch if all(isinstance(e, TooMuch) for e in errors) else Unavailable
            return kind("; ".join(dict.fromkeys(map(str, errors))))
        told: dict[str, list[str]] = {}
        for endpoint, error in self.troubles.items():
            told.setdefault(str(error), []).append(endpoint)
        where = "; ".join(f"{', '.join(sorted(those))}: {why}" for why, those in told.items())
        return Unavailable(
            f"no node answers ({where})",
            next="name a node that runs (-e HOST:PORT), or start one: "
            "coordd --config cluster.toml --node NAME",
        )

    def unknown(self, why: str) -> OutcomeUnknown:
        return OutcomeUnknown(f"it may or may not have happened: {why}", request_id=self.request_id)


class Cluster:
    """The nodes, as one that answers. Blocking; made for one command and closed at its end."""

    def __init__(self, links: Links, *, timeout_ms: int | None = None, token: str = "") -> None:
        self.links = links
        # Shown in the audit log where no certificate says who asks.
        actor = f"{getpass.getuser()}@{socket.gethostname()}"
        self.metadata = (("x-coord-actor", actor), *metadata_for(token))
        self._timeout_ms = timeout_ms
        self._runner = asyncio.Runner()

    def timeout_s(self, usual_ms: int = USUAL_MS) -> float:
        """The operator's timeout, or else `usual_ms`."""
        return (self._timeout_ms or usual_ms) / 1000

    def run(self, work: Coroutine[Any, Any, Result]) -> Result:
        return self._runner.run(work)

    def close(self) -> None:
        self._runner.run(self.links.close())
        self._runner.close()

    def ask(
        self,
        request: Message,
        answer: type[Answer],
        *,
        usual_ms: int = USUAL_MS,
        waiting: str = "",
        enough: Callable[[Answer], bool] = lambda _: True,
    ) -> Answer:
        """The first answer that any node gives, and that is `enough`; else the first of the others.

        `usual_ms`: patience where the operator named none. `waiting`: given when the answer takes
        as long as something in the cluster takes; shown on a terminal, with the seconds. Raises the
        CoordError that the cluster answers with; Unavailable or OutcomeUnknown if no node did it.
        """
        return self.run(self._ask(Wish(request), answer, self.timeout_s(usual_ms), waiting, enough))

    async def _ask(
        self,
        wish: Wish,
        answer: type[Answer],
        timeout_s: float,
        waiting: str,
        enough: Callable[[Answer], bool],
    ) -> Answer:
        loop = asyncio.get_running_loop()
        ends = loop.time() + timeout_s
        try:
            async with ticking(waiting):
                while True:
                    found = await self._ask_each(wish, answer, ends, enough, whole=bool(waiting))
                    if found is not None:
                        return found
                    hopeless = not wish.anybody_there and not wish.in_doubt
                    pause_s = wish.next_pause_s()
                    if hopeless or loop.time() + pause_s >= ends:
                        raise wish.given_up()
                    await asyncio.sleep(pause_s)
        except asyncio.CancelledError:
            if wish.in_doubt or (wish.under_way and wish.changes):
                raise wish.unknown("it was interrupted while under way") from None
            raise

    async def _ask_each(
        self,
        wish: Wish,
        answer: type[Answer],
        ends: float,
        enough: Callable[[Answer], bool],
        *,
        whole: bool,
    ) -> Answer | None:
        """Asks every node that can be reached, once. None: no node did it.

        `whole`: the first node gets all the time there is, since the answer itself takes long.
        """
        loop = asyncio.get_running_loop()
        left = len(self.links.endpoints)
        second_best: Answer | None = None
        async with aclosing(self.links.each()) as links:
            async for endpoint, channel in links:
                if isinstance(channel, Unreachable):
                    wish.troubles[endpoint] = channel
                else:
                    rest_s = max(0.0, ends - loop.time())
                    share_s = rest_s if whole else max(SHARE_LEAST_S, rest_s / left)
                    try:
                        found = await self._call(channel, wish, answer, share_s)
                        if enough(found):
                            return found
                        second_best = second_best or found
                    except (Unavailable, OutcomeUnknown) as error:
                        wish.failed(endpoint, error)
                    except CoordError as error:
                        if isinstance(error, TooMuch) and not settles_request(error):
                            wish.failed(endpoint, error)
                        elif wish.in_doubt and not settles_request(error):
                            why = f"one attempt got no answer, and the next failed: {cause_text(error)}"
                            raise wish.unknown(why) from None
                        else:
                            raise
                left -= 1
        return second_best

    async def _call(
        self, channel: grpc.aio.Channel, wish: Wish, answer: type[Answer], timeout_s: float
    ) -> Answer:
        call = channel.unary_unary(
            wish.method,
            request_serializer=type(wish.request).SerializeToString,
            response_deserializer=answer.FromString,
        )
        wish.under_way = True
        try:
            given: Answer = await call(wish.request, timeout=timeout_s, metadata=self.metadata)
        except grpc.aio.AioRpcError as failure:
            raise meant(failure, changing=wish.changes) from None
        return given


def meant(failure: grpc.aio.AioRpcError, *, changing: bool = False) -> CoordError:
    """The node's own error; or, where it is gRPC that speaks, that in plain words."""
    if failure.code() is grpc.StatusCode.UNIMPLEMENTED:
        return Unavailable("a node is too old for this command: upgrade every node first")
    error = error_of(failure, changing=changing)
    if any(key == "grpc-status-details-bin" for key, _ in failure.trailing_metadata() or ()):
        return error
    plain = {
        grpc.StatusCode.DEADLINE_EXCEEDED: "no answer in time",
        grpc.StatusCode.UNAVAILABLE: "the connection to the node was lost",
    }
    return type(error)(plain.get(failure.code(), error.message))


def method_for(request: Message) -> str:
    """The path of the one method that takes this kind of request."""
    kind = request.DESCRIPTOR
    return next(
        f"/{service.full_name}/{method.name}"
        for service in kind.file.services_by_name.values()
        for method in service.methods
        if method.input_type is kind
    )


@asynccontextmanager
async def ticking(text: str) -> AsyncIterator[None]:
    """Shows `text` and the seconds on stderr while something lasts; only where somebody looks."""
    if not text or not sys.stderr.isatty():
        yield
        return

    async def tick() -> None:
        loop = asyncio.get_running_loop()
        since = loop.time()
        while True:
            click.echo(f"\r{text} ... {loop.time() - since:.1f} s", nl=False, err=True)
            await asyncio.sleep(TICK_S)

    ticker = asyncio.create_task(tick())
    try:
        yield
    finally:
        ticker.cancel()
        click.echo("\r\x1b[K", nl=False, err=True)

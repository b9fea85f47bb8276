"""An HTTP server for a fake node on loopback."""

from collections.abc import AsyncIterator, Callable
from contextlib import AbstractAsyncContextManager, asynccontextmanager
from dataclasses import dataclass

import aiohttp
import pytest

from coord.config.access import Access, Role, token_digest
from coord.server.rpc.auth import Authorizer
from coord.system import SystemClock
from coord.web.app import NodeHttpServer, start_http
from coord.web.sessions import OperatorSessions
from tests.support.web.fake_node import FakeApi, FakeNode
from tools.sim.env.rng import SimRandomSource


@dataclass
class Port:
    node: FakeNode
    api: FakeApi
    server: NodeHttpServer
    client: aiohttp.ClientSession
    authorizer: Authorizer

    async def get(self, path: str, method: str = "GET", **headers: str) -> tuple[int, str]:
        """Return the response's status and body."""
        async with self.client.request(method, path, headers=headers) as response:
            return response.status, await response.text()


Serving = Callable[..., AbstractAsyncContextManager[Port]]
ACCESS = [
    Access(name=name, role=role, token_sha256=token_digest(f"{name}'s token"))
    for name, role in (("otto", Role.OPERATOR), ("vera", Role.VIEWER))
]


@asynccontextmanager
async def _serving(
    *, insecure: bool = False, closed: bool = False, read_only: bool = False, **options
) -> AsyncIterator[Port]:
    """Serve with the operator otto and the viewer vera.

    `insecure` allows everyone to act. `closed` requires a token for all pages, or for those that
    the option `pages` names.
    """
    node, api = FakeNode(), FakeApi()
    authorizer = Authorizer(SystemClock(), (), ACCESS, insecure=insecure)
    sessions = OperatorSessions(
        authorizer,
        None if read_only else api,
        SystemClock(),
        SimRandomSource("pages"),
        host="n1.internal",
    )
    if closed:
        options |= {"authenticate": authorizer.authenticate_page, "authorize": authorizer.authorize}
    options.setdefault("address", "127.0.0.1:0")
    server = await start_http(node, call=api, sessions=sessions, **options)
    try:
        async with aiohttp.ClientSession(f"http://127.0.0.1:{server.port}") as client:
            yield Port(node, api, server, client, authorizer)
    finally:
        await server.close()


@pytest.fixture
def serving() -> Serving:
    return _serving

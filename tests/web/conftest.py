"""A node's HTTP port on loopback, and a browser to look at it."""

from collections.abc import AsyncIterator, Callable, Iterator
from contextlib import AbstractAsyncContextManager, asynccontextmanager
from dataclasses import dataclass

import aiohttp
import pytest

from coord.config.access import Access, Role, token_digest
from coord.server.rpc.auth import Authorizer
from coord.sim.env.rng import SimRandomSource
from coord.system import SystemClock
from coord.web.app import HttpServer, start_http
from coord.web.sessions import Signing
from tests.web.browser import browser
from tests.web.fake_node import FakeApi, FakeNode


@dataclass
class Port:
    node: FakeNode
    api: FakeApi
    server: HttpServer
    client: aiohttp.ClientSession
    doors: Authorizer

    async def get(self, path: str, method: str = "GET", **headers: str) -> tuple[int, str]:
        """Status and text."""
        async with self.client.request(method, path, headers=headers) as response:
            return response.status, await response.text()


Serving = Callable[..., AbstractAsyncContextManager[Port]]
STAFF = [
    Access(name=name, role=role, token_sha256=token_digest(f"{name}'s token"))
    for name, role in (("otto", Role.OPERATOR), ("vera", Role.VIEWER))
]


@asynccontextmanager
async def _serving(
    *, insecure: bool = False, closed: bool = False, **options
) -> AsyncIterator[Port]:
    """Otto may act there, Vera may only look. `insecure`: everybody may act. `closed`:
    pages need a token."""
    node, api = FakeNode(), FakeApi()
    doors = Authorizer(SystemClock(), (), STAFF, insecure=insecure)
    signing = Signing(doors, api, SystemClock(), SimRandomSource("pages"), host="n1.internal")
    if closed:
        options |= {"knows": doors.authenticate_page, "admit": doors.authorize}
    server = await start_http(node, address="127.0.0.1:0", call=api, signing=signing, **options)
    try:
        async with aiohttp.ClientSession(f"http://127.0.0.1:{server.port}") as client:
            yield Port(node, api, server, client, doors)
    finally:
        await server.close()


@pytest.fixture
def serving() -> Serving:
    return _serving


@pytest.fixture(scope="session")
def chromium() -> Iterator[int]:
    """Its debugging port. Started once, since that takes longer than all tests with it."""
    with browser() as port:
        yield port

"""An HTTP client that signs in and acts as the dashboard's script does."""

import json
from typing import Any

import aiohttp


class Browser:
    """Sends requests as the dashboard's script does, with a cookie jar."""

    def __init__(self, port: Any, host: str = "127.0.0.1") -> None:
        self.root = f"http://{host}:{port.server.port}"
        self._client = aiohttp.ClientSession(cookie_jar=aiohttp.CookieJar(unsafe=True))

    async def __aenter__(self) -> "Browser":
        return self

    async def __aexit__(self, *_: object) -> None:
        await self._client.close()

    async def fetch(
        self, path: str, body: object = None, *, method: str = "POST", **headers: str
    ) -> tuple[int, Any]:
        headers = {"Origin": self.root, "Content-Type": "application/json"} | headers
        data = body if body is None or isinstance(body, bytes) else json.dumps(body)
        async with self._client.request(
            method, self.root + path, data=data, headers=headers
        ) as response:
            self.headers = response.headers
            return response.status, await response.json()

    async def sign_in(self, name: str) -> tuple[int, Any]:
        return await self.fetch("/v1/session", {"token": f"{name}'s token"})

"""An HTTP service on the SDK. Arguments: GROUP NAME HOST PORT FILE SECONDS.

`POST /NUMBER` appends the number to the file that all members share, and takes that many seconds.
`GET` does nothing. A standby answers both with 503.
"""

import asyncio
import os
import sys
from collections.abc import Awaitable, Callable
from typing import Any

import uvicorn

import coord

Message = dict[str, Any]


async def main(group: str, name: str, host: str, port: str, path: str, work_s: str) -> None:
    executed = os.open(path, os.O_WRONLY | os.O_CREAT | os.O_APPEND)
    member = coord.Member(group, name, address=f"{host}:{port}")

    async def serve(scope: Message, _: object, send: Callable[[Message], Awaitable[None]]) -> None:
        primary = member.is_primary()
        if primary and scope["method"] == "POST":
            os.write(executed, f"{scope['path'][1:]}\n".encode())
            await asyncio.sleep(float(work_s))
        status, headers = 200 if primary else 503, [(b"content-length", b"0")]
        await send({"type": "http.response.start", "status": status, "headers": headers})
        await send({"type": "http.response.body"})

    config = uvicorn.Config(serve, host=host, port=int(port), lifespan="off", log_level="warning")
    server = uvicorn.Server(config)
    serving = asyncio.create_task(server.serve())
    while not (server.started or serving.done()):  # noqa: ASYNC110
        await asyncio.sleep(0.01)
    async with member:
        await serving


if __name__ == "__main__":
    asyncio.run(main(*sys.argv[1:]))

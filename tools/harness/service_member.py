"""A service on the SDK that accepts writes only as primary. It prints its port once it has joined.

Arguments: GROUP NAME. The variables COORD_CA and COORD_TOKEN hold its credentials.

Each request is a line. "beat" also sends a heartbeat at once. The reply is a line of JSON with the
term, or null on a standby, and the monotonic time at which that term was valid.
"""

import asyncio
import json
import os
import sys
import time
from contextlib import closing, suppress
from pathlib import Path

import coord


async def main(group: str, name: str) -> None:
    tls, token = coord.Tls(ca=Path(os.environ["COORD_CA"])), os.environ["COORD_TOKEN"]

    async def serve(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        with closing(writer), suppress(ConnectionError):
            async for line in reader:
                if line == b"beat\n":
                    member.send_heartbeat()
                before, at_s = member.term(), time.monotonic()
                term = before if before == member.term() else None
                writer.write(json.dumps({"term": term, "at_s": at_s}).encode() + b"\n")
                await writer.drain()

    async with coord.Member(group, name, tls=tls, token=token) as member:
        server = await asyncio.start_server(serve, "127.0.0.1", 0)
        print(server.sockets[0].getsockname()[1], flush=True)
        await server.serve_forever()


if __name__ == "__main__":
    asyncio.run(main(*sys.argv[1:]))

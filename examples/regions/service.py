"""A service that runs in every region and responds only where it is primary.

    python service.py SERVICE REGION PORT

The primary sends its region to each client. A standby closes the connection.
"""

import asyncio
import sys

import coord


async def main(service: str, region: str, port: int) -> None:
    address = f"127.0.0.1:{port}"
    async with coord.Member(
        service, region, region=region, address=address, join_in_background=True
    ) as member:

        async def handle(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
            if member.is_primary():
                writer.write(region.encode())
            writer.close()

        server = await asyncio.start_server(handle, *address.split(":"))
        await server.serve_forever()


if __name__ == "__main__":
    asyncio.run(main(sys.argv[1], sys.argv[2], int(sys.argv[3])))

"""A service that uses the SDK. Its work never asks for its role: it runs until it is cancelled.

It reports twenty times a second that it runs. Start it in a directory that has certs/.

Usage: sdk_member.py GROUP MEMBER
"""

import asyncio
import os
import socket
import sys
from contextlib import suppress

import coord

OBSERVER = ("10.0.0.254", 9003)
ENDPOINTS = [f"10.0.0.{number}:7101" for number in (1, 2, 3)]

group, name = sys.argv[1:]
reports = socket.socket(type=socket.SOCK_DGRAM)


async def work(grant: coord.Grant) -> None:
    while True:
        with suppress(OSError):
            reports.sendto(f"program {name} {grant.term} {os.getpid()}".encode(), OBSERVER)
        await asyncio.sleep(0.05)


async def main() -> None:
    tls = coord.Tls(ca="certs/ca.crt", cert="certs/anna.crt", key="certs/anna.key")
    async with coord.Member(
        group, name, endpoints=ENDPOINTS, tls=tls, open_timeout_ms=300_000
    ) as member:
        await member.run_while_primary(work)


asyncio.run(main())

"""Fail over three MariaDB or MySQL servers while a client writes: ./run [mariadb|mysql]

The primary's host is killed, then the new primary is switched over.
"""

import asyncio
import sys
import time

from tools.harness.mysql import MariaDbGroup, MysqlGroup, MysqlPaymentClient


async def main(kind: str) -> None:
    print(f"starting three nodes, three {kind} servers and a client ...", flush=True)
    async with GROUPS[kind](synchronous="strict") as group:
        client = MysqlPaymentClient(group)
        await client.wait_for_payment()
        for event in ("primary's host killed", "switchover"):
            primary = await group.wait_until_healthy()
            began_s = time.monotonic()
            if event == "switchover":
                await group.switchover()
            else:
                await group.kill_host(primary)
            now = await group.primary(other_than=primary)
            await client.wait_for_payment()
            took_s = time.monotonic() - began_s
            print(
                f"{event:<26} writes resumed after {took_s:4.1f} s   {primary} -> {now}", flush=True
            )
            if event != "switchover":
                await group.restart_host(primary)
        await group.wait_until_healthy()
        print(f"payments lost: {len(await client.lost())} of {len(client.acknowledged)}")


GROUPS = {"mariadb": MariaDbGroup, "mysql": MysqlGroup}

if __name__ == "__main__":
    asyncio.run(main(*(sys.argv[1:] or ["mariadb"])))

"""Three PostgreSQL servers behind HAProxy, and a customer who pays all the time.

The server of the primary is killed, then all of its host's processes, then the role is handed over.
The table says how long nobody could pay, and what was lost.
"""

import argparse
import asyncio
import sys
import time

from tools.harness.haproxy import haproxy
from tools.harness.postgres import PostgresGroup
from tools.harness.workload import PaymentClient

CALM_S = 1.0
"""Between failures, for something to be paid."""


async def show(*, keep: bool) -> bool:
    print("starting three nodes, three PostgreSQL servers, HAProxy and a customer ...", flush=True)
    async with PostgresGroup(synchronous="on") as group, haproxy(group) as dsn:
        payer = PaymentClient(dsn)
        payer.start()
        print(f"\n{'what happened':<34}{'nobody could pay for':>22}   primary")
        for event in ("server killed (SIGKILL)", "its host lost its power", "switchover"):
            primary = await group.wait_until_healthy()
            await asyncio.sleep(CALM_S)
            since_s = time.monotonic()
            if event.startswith("server"):
                await group.kill_server(primary)
            elif event.startswith("its"):
                await group.kill_host(primary)
                await group.primary(other_than=primary)
            else:
                await group.switchover()
                await group.primary(other_than=primary)
            gap_s = await payer.back_after(since_s) - since_s
            now = await group.primary()
            print(f"{event:<34}{gap_s * 1000:>19.0f} ms   {primary} -> {now}", flush=True)
            if event.startswith("its"):
                await group.restart_host(primary)
        await group.wait_until_healthy()
        if keep:
            nodes = " ".join(f"http://{node.http}/" for node in group.cluster.nodes.values())
            print(f"\nstill running until Ctrl-C. Dashboards: {nodes}\npsql '{dsn}'", flush=True)
            await asyncio.Event().wait()
        await payer.stop()
        lost = await payer.lost()
    print(f"\npayments acknowledged: {len(payer.payments)}, lost: {len(lost)}")
    return not lost


def main() -> None:
    options = argparse.ArgumentParser(prog="./examples/postgres/run", description=__doc__)
    options.add_argument("--keep", action="store_true", help="leave everything running at the end")
    chosen = options.parse_args()
    try:
        good = asyncio.run(show(keep=chosen.keep))
    except KeyboardInterrupt:
        good = True
    sys.exit(0 if good else 1)


if __name__ == "__main__":
    main()

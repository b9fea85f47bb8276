"""Power cuts and a lost majority, on the hosts that `operation` has installed."""

import asyncio
import time

from tools.vm.checks import require
from tools.vm.databases import DATABASES, ORDERS, STOCK, Database
from tools.vm.guest import Guest
from tools.vm.manual import commands, section
from tools.vm.ssh import create_replacement
from tools.vm.steps.deploy import primary_of, require_no_change
from tools.vm.steps.operation import require_health
from tools.vm.testbed import Testbed

CUTS = 20


async def cut_power(testbed: Testbed) -> None:
    """Cut the power 20 times; all must return, with every acknowledged row."""
    rows: dict[Database, set[str]] = {database: set() for database in DATABASES}
    writers = [asyncio.create_task(one.keep_inserting(testbed, rows[one])) for one in DATABASES]
    try:
        await require_health(testbed)
        for number in range(CUTS):
            guests = await _choose_guests(testbed, number)
            await asyncio.gather(*(guest.power_off() for guest in guests))
            start_s = time.monotonic()
            await asyncio.gather(*(guest.power_on() for guest in guests))
            await require_health(testbed)
            names = " ".join(guest.name for guest in guests)
            print(f"  {names}: all members were back after {time.monotonic() - start_s:.0f} s")
            for database in DATABASES:
                await database.require_rows(testbed, rows[database])
            await testbed.running_program()
    finally:
        for writer in writers:
            writer.cancel()
    counts = {database.name: len(found) for database, found in rows.items()}
    require(min(counts.values()) > CUTS, f"too few rows were written: {counts}")
    print(f"  acknowledged rows: {counts}")
    await testbed.healthy_nodes()
    warnings = await testbed.run_everywhere("sudo journalctl --quiet -p warning -u 'coordd@*'")
    require("lost the connection" in str(warnings), "the journals show no warning of a node")


async def lose_majority(testbed: Testbed) -> None:
    """Destroy n2 and n3, and bring everything back from the workstation."""
    workstation, lost = testbed.workstation, testbed.guests[1:]
    rows = {database: await database.rows(testbed) for database in DATABASES}
    if (await primary_of(testbed, ORDERS.name))[0] == "n1":
        await workstation.run("coordctl switchover orders")
    await require_health(testbed)
    program = await testbed.running_program()
    await asyncio.gather(*(guest.destroy() for guest in lost))
    await asyncio.gather(*(create_replacement(testbed, guest) for guest in lost))

    answers = {"type `n2 n3`:\r\n": "n2 n3", "[y/N]: ": "y"}
    restore = section("how-to/backup.md", "## Restore after losing").block().strip()
    choose, deploy = commands(section("how-to/backup.md", "### Name each database").block())
    await workstation.run_in_terminal(f"{restore} --wheels {testbed.checkout}/wheels", answers)
    for database in DATABASES:
        await workstation.run_in_terminal(choose.replace(ORDERS.name, database.name), answers)
    await workstation.run(deploy)

    await require_health(testbed)
    for database in DATABASES:
        await database.require_rows(testbed, rows[database])
    await testbed.running_program(after=program)
    await testbed.healthy_nodes()
    await require_no_change(testbed, ORDERS.name)


async def _choose_guests(testbed: Testbed, number: int) -> list[Guest]:
    """In turn: a database's primary, one standby, both standbys, primary and standby, and all."""
    name, _ = await primary_of(testbed, (ORDERS, STOCK)[number % 2].name)
    guests = sorted(testbed.guests, key=lambda guest: guest.name != name)
    return (guests[:1], guests[2:], guests[1:], guests[:2], guests)[number % 5]

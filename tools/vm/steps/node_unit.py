"""When systemd restarts a node, and when it does not."""

import asyncio

from tools.vm.checks import eventually, require
from tools.vm.guest import Guest
from tools.vm.testbed import Testbed

RESTART_DELAY_S = 3
"""Longer than the unit's RestartSec."""


async def restart_policy(testbed: Testbed) -> None:
    """Start a node before it has its address, then remove it."""
    primary = testbed.guest_of(await testbed.healthy_service())
    guest = next(guest for guest in testbed.guests if guest is not primary)
    unit, address = f"coordd@{guest.name}", f"{guest.address}/24 dev eth0"

    await guest.run(f"sudo systemctl stop {unit}; sudo ip address del {address}")
    await guest.run(f"sudo systemctl start --no-block {unit}")
    journal = f"sudo journalctl _SYSTEMD_INVOCATION_ID={await _property(guest, 'InvocationID')}"
    await eventually(lambda: guest.run(f"{journal} | grep {guest.address}"), interval_s=3)
    await guest.run(f"sudo ip address replace {address}")
    await testbed.healthy_nodes()

    await testbed.workstation.run(f"coordctl node remove {guest.name}")

    async def stopped() -> None:
        state = await _property(guest, "SubState")
        require(state in ("failed", "dead"), f"the removed node is in the state {state}")

    await eventually(stopped)
    invocation = await _property(guest, "InvocationID")
    await asyncio.sleep(RESTART_DELAY_S)
    require(await _property(guest, "InvocationID") == invocation, "the removed node was restarted")
    await testbed.serving_program()


async def _property(guest: Guest, name: str) -> str:
    return await guest.run(f"systemctl show --value --property {name} coordd@{guest.name}")

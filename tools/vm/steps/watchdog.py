"""The watchdog of docs/how-to/install-manually.md, with an agent that cannot stop its program."""

import asyncio
import time

from tools.vm.checks import eventually, require
from tools.vm.manual import section
from tools.vm.steps.install import LEASE_S
from tools.vm.steps.service import UNIT
from tools.vm.testbed import Testbed
from tools.vm.virtual_machine import VirtualMachine

ARMED = "grep -qx active /sys/class/watchdog/watchdog0/state"
FREEZE = """
cgroup=/sys/fs/cgroup$(systemctl show --value --property ControlGroup {unit})
pids=$(sudo find "$cgroup" -name cgroup.procs -exec cat {{}} + | grep -vx {program})
sudo kill -STOP $pids || true
"""
"""`kill` fails if a check's process has just ended."""
DISABLE = f"""
sudo sed -i '/^\\[watchdog\\]/,$d' /etc/coord/agents/payments.toml
sudo systemctl reload {UNIT}
"""


async def freeze_agent(testbed: Testbed) -> None:
    """Freeze the primary's agent; the watchdog must reset the machine."""
    first = await testbed.healthy_service()
    if not isinstance(testbed.guest_of(first), VirtualMachine):
        await testbed.workstation.run("coordctl switchover payments --to gateway-1")
        await testbed.serving_program(after=first)
    async with testbed.undisturbed_primary():
        old = await testbed.running_program()
        guest = testbed.guest_of(old)
        assert isinstance(guest, VirtualMachine)
        await guest.run(section("how-to/install-manually.md", "### Enable the watchdog").block())
        await eventually(lambda: guest.run(ARMED), interval_s=3)

    async with guest.expecting_reset():
        await guest.start(FREEZE.format(unit=UNIT, program=old.pid))
        frozen_s = time.monotonic()
    reset_s = time.monotonic()
    new, _ = await asyncio.gather(testbed.serving_program(after=old), guest.booted())
    require(old.last_s > frozen_s, "the program ended before the watchdog could act")
    require(reset_s < new.first_s, f"{new} started before the machine was reset")
    print(
        f"  the machine was reset after {reset_s - frozen_s:.1f} s, and the next program ran"
        f" {new.first_s - reset_s:.1f} s later"
    )

    # The device and its permissions must also be there after a boot.
    await testbed.healthy_service()
    await testbed.workstation.run(f"coordctl switchover payments --to {old.member}")
    await testbed.serving_program(after=new)
    await guest.run(ARMED)
    # A healthy primary is not reset.
    async with testbed.undisturbed_primary():
        await asyncio.sleep(LEASE_S / 2)
        await guest.run(DISABLE)
        await eventually(lambda: guest.run(f"if {ARMED}; then exit 1; fi"), interval_s=3)

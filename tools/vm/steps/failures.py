"""An agent that is killed, a machine that loses power, and a reboot of all machines."""

import time

from tools.vm.checks import require
from tools.vm.steps.install import LEASE_S
from tools.vm.steps.service import UNIT
from tools.vm.testbed import Testbed


async def kill_agent(testbed: Testbed) -> None:
    """Kill the primary's agent; the virtual IP must not stay behind."""
    old = await testbed.healthy_service()
    guest = testbed.guest_of(old)
    # As the OOM killer might, without a chance to run on_demote.
    await guest.run(f"sudo systemctl kill --signal=KILL {UNIT}")
    await testbed.serving_program(after=old)
    await testbed.healthy_service()


async def power_off(testbed: Testbed) -> None:
    """Cut the power of the primary's machine, then start it again."""
    old = await testbed.healthy_service()
    guest = testbed.guest_of(old)
    await guest.power_off()
    off_s = time.monotonic()
    new = await testbed.serving_program(after=old)
    print(
        f"  the next program ran after {new.first_s - off_s:.1f} s and had the address after"
        f" {time.monotonic() - off_s:.1f} s, with a lease of {LEASE_S} s"
    )
    await guest.power_on()
    returned = await testbed.healthy_service()
    require(returned is new, f"the return of {guest.name} replaced {new} with {returned}")


async def reboot(testbed: Testbed) -> None:
    """Reboot all machines at once."""
    old = await testbed.healthy_service()
    await testbed.workstation.run("coordctl group create before-reboot")
    await testbed.each(lambda guest: guest.reboot())
    await testbed.serving_program(after=old)
    await testbed.healthy_service()
    await testbed.workstation.run("coordctl group delete before-reboot")
    failed = await testbed.run_everywhere("systemctl list-units --failed --no-legend 'coord*'")
    require(not any(failed), f"units failed: {failed}")

"""The rotation of the CA in docs/how-to/maintain-manually.md."""

import asyncio
from functools import partial

from tools.vm.checks import eventually, require
from tools.vm.guest import Guest
from tools.vm.manual import section
from tools.vm.steps.install import LEASE_S
from tools.vm.testbed import Testbed

HEADINGS = ("### 1. Trust both", "### 2. Replace every", "### 3. Stop trusting")
AGENT_RELOAD_S = 10
"""How long the manual says that agents take to load replaced files."""


async def rotate_ca(testbed: Testbed) -> None:
    """Replace the CA and all certificates without moving the primary."""
    workstation = testbed.workstation
    await workstation.run("cp certs/ca.crt old-ca.crt")

    async def copy_certificates(guest: Guest) -> None:
        names = ("ca.crt", "gateway.crt", "gateway.key", f"{guest.name}.crt", f"{guest.name}.key")
        await guest.receive(workstation.directory / "certs", *names, into="certs")

    async with testbed.undisturbed_primary():
        for heading in HEADINGS:
            for block in section("how-to/maintain-manually.md", heading).blocks():
                if block.startswith("# on the workstation"):
                    await workstation.run(block)
                    await testbed.each(copy_certificates)
                else:
                    await testbed.run_everywhere(block)
            await asyncio.sleep(AGENT_RELOAD_S)
        for guest in testbed.guests:
            for port in (7001, 7101, 7201):
                await eventually(partial(_require_new_ca, testbed, f"{guest.address}:{port}"))
        # Established connections would hide a certificate that is no longer accepted.
        await testbed.run_everywhere("sudo ss --kill 'dport = :7001 or dport = :7101'")
        await asyncio.sleep(LEASE_S)


async def _require_new_ca(testbed: Testbed, address: str) -> None:
    # The exit code also depends on whether the port wants a client certificate.
    connect = f"openssl s_client -alpn h2,http/1.1 -connect {address} 2>&1 || true"
    await testbed.workstation.run(f"({connect}) | openssl x509 -out served.crt")
    await testbed.workstation.run("openssl verify -CAfile certs/ca.crt served.crt")
    output = await testbed.workstation.run("openssl verify -CAfile old-ca.crt served.crt || true")
    require("OK" not in output, f"{address} still serves a certificate of the old CA")

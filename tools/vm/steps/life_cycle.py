"""docs/how-to/maintain.md and a lost host, on guests that are behind a jump host.

One service runs at a time, on two guests: more would take all the CPU time of emulated ones.
"""

import asyncio
import re
from collections import Counter

import aiohttp

from tools.vm.checks import eventually, require
from tools.vm.manual import commands, section
from tools.vm.ssh import SUDO_PASSWORD, create_replacement, grant_access, harden, use_jump_host
from tools.vm.testbed import Testbed

GUIDE = "how-to/maintain.md"
BACKUPS = "how-to/databases/point-in-time-recovery.md"
ADD_PROGRAM = "web --port 8000 --http-check / --router 8080 -- /etc/coord-web/serve"
ADD = "coordctl service add --host n2 --host n3"
PROGRAM = "#!/bin/sh\nprintf {version} >index.html\nexec python3 -m http.server 8000\n"
LEFT = "ls -d /opt/coord /etc/coord* /etc/systemd/system/coord* || pgrep -u coord || true"


async def install(testbed: Testbed) -> None:
    """Install a program behind a jump host; n3 is hardened."""
    workstation = testbed.workstation
    await grant_access(testbed)
    await harden(testbed, testbed.guests[2])
    await use_jump_host(testbed)
    workstation.programs = testbed.checkout / "venv/bin"
    await workstation.run(commands(section("how-to/install.md", "## 1.").block())[0])
    workstation.cluster /= "shop"
    _write_program(testbed, "old")
    await workstation.run(f"{ADD} {ADD_PROGRAM}")
    await _run(testbed, f"coordctl deploy --wheels {testbed.checkout}/wheels")


async def roll_out(testbed: Testbed) -> None:
    """Deploy a new program under load; no request may fail."""
    answers: Counter[str] = Counter()
    _write_program(testbed, "new")
    deployment = asyncio.create_task(_run(testbed, "coordctl deploy"))

    async def call(router: str) -> None:
        async with aiohttp.ClientSession(raise_for_status=True) as http:
            while not deployment.done():
                try:
                    async with http.get(f"http://{router}:8080/") as response:
                        answers[await response.text()] += 1
                except (aiohttp.ClientError, TimeoutError) as error:
                    answers[repr(error)] += 1
                await asyncio.sleep(0.5)

    await asyncio.gather(deployment, *(call(guest.address) for guest in testbed.guests[1:]))
    require(answers.keys() == {"old", "new"}, f"the callers got {answers}")
    print(f"  answers: {dict(answers)}")


async def replace_host(testbed: Testbed) -> None:
    """Destroy n2, and install a new guest in its place."""
    lost = testbed.guests[1]
    await lost.destroy()
    await create_replacement(testbed, lost)
    command = section("how-to/nodes.md", "## Replace a lost host").block().strip()
    await eventually(lambda: _require_gone(testbed, lost.name))
    await _run(testbed, f"{command} --wheels {testbed.checkout}/wheels")
    await testbed.workstation.run("coordctl switchover web --to n2")
    async with aiohttp.request("GET", f"http://{lost.address}:8080/") as response:
        require(response.ok, f"the new host answers with {response.status}")


async def restore(testbed: Testbed) -> None:
    """Remove the program, add PostgreSQL, and restore a dropped table from a backup."""
    workstation = testbed.workstation
    await _run(testbed, section(GUIDE, "## Remove a service").block())
    await workstation.run(f"{ADD} orders --database postgres")
    output = await _run(testbed, f"coordctl deploy --wheels {testbed.checkout}/wheels")
    (workstation.directory / "database").write_text(re.findall(r"postgresql://\S+", output)[0])
    await _sql(testbed, "CREATE TABLE items AS SELECT 7 AS n")
    await _run(testbed, section(BACKUPS, "## Back up").block())
    await _sql(testbed, "DROP TABLE items")
    await _run(testbed, section(BACKUPS, "## Restore a database").block())
    require(await _sql(testbed, "TABLE items") == "7", "the row is not back")


async def uninstall(testbed: Testbed) -> None:
    """Remove coord; only the data may stay."""
    await _run(testbed, section(GUIDE, "## Uninstall").block())
    left = await testbed.run_everywhere(LEFT)
    require(not any(left), f"the guests still have {left}")
    await testbed.run_everywhere("sudo ls /var/lib/coord/n1")
    if (testbed.workstation.directory / "database").exists():
        await testbed.guests[2].run("sudo ls /var/lib/coord-orders/data/PG_VERSION")


async def _require_gone(testbed: Testbed, host: str) -> None:
    groups = (await testbed.workstation.query("status"))["groups"]
    states = [one["state"] for group in groups for one in group["members"] if one["id"] == host]
    require("live" not in states, f"the members on {host} are {states}")


def _write_program(testbed: Testbed, version: str) -> None:
    program = testbed.workstation.cluster / "services/web/serve"
    program.parent.mkdir(parents=True, exist_ok=True)
    program.write_text(PROGRAM.format(version=version))
    program.chmod(0o755)


async def _run(testbed: Testbed, command: str) -> str:
    answers = {"sudo on n3: ": SUDO_PASSWORD, "[y/N]: ": "y"}
    return await testbed.workstation.run_in_terminal(command.strip(), answers)


async def _sql(testbed: Testbed, statement: str) -> str:
    """As an application in the guests' network, with the string that `deploy` has printed."""
    return await testbed.workstation.run(
        f"PGPASSWORD=$(cat services/orders/app-password) "
        f'psql -XAt "$(cat ~/database)" -c "{statement}"'
    )

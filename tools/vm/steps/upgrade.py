"""The upgrade of docs/how-to/maintain-manually.md, from the previous release to the checkout."""

import filecmp
import hashlib
from pathlib import Path

from coord.core.levels import FEATURE_LEVEL
from tools.vm.checks import eventually, require
from tools.vm.guest import Guest
from tools.vm.manual import for_machine, section
from tools.vm.steps.service import UNIT
from tools.vm.testbed import Testbed

SITE_PACKAGES = "/opt/coord/lib/python3*/site-packages"
# The dependencies stay, which saves minutes in an emulated guest.
REMOVE_COORD = f"""
sudo systemctl stop coordd@n1
sudo rm -rf /var/lib/coord /var/lib/coord-agent {SITE_PACKAGES}/coord {SITE_PACKAGES}/coord-*
"""
INSTALL_PREVIOUS = f"""
sudo previous/deploy/setup-debian --node n1 --config cluster.toml --wheels previous/wheels
sudo systemctl start {UNIT}
"""


async def upgrade(testbed: Testbed) -> None:
    """Upgrade from the previous release without moving the primary."""
    workstation = testbed.workstation

    async def copy_releases(guest: Guest) -> None:
        await guest.run("rm -rf deploy wheels previous")
        await guest.receive(testbed.checkout, "deploy", "wheels")
        await guest.receive(testbed.previous_release, "deploy", "wheels", into="previous")

    await testbed.each(copy_releases)
    await testbed.run_everywhere(f"sudo systemctl stop {UNIT}")
    await testbed.run_everywhere(REMOVE_COORD)
    await testbed.run_everywhere(INSTALL_PREVIOUS)

    guide = section("how-to/maintain-manually.md", "## Upgrade")
    set_up, verify = guide.block("setup-debian").splitlines()
    async with testbed.undisturbed_primary():
        await require_code(testbed, testbed.previous_release)
        await workstation.run(section("how-to/upgrade.md", "## Prepare").block())
        for guest in testbed.guests:
            await guest.run(f"{for_machine(set_up, guest.number)} --wheels wheels")
            await workstation.run(verify)
        await require_code(testbed, testbed.checkout)
        await eventually(lambda: require_newest_level(testbed))
        await testbed.each(_reload_agent)

    old = await testbed.running_program()
    await workstation.run("coordctl switchover payments")
    await testbed.serving_program(after=old)
    await testbed.healthy_service()


async def _reload_agent(guest: Guest) -> None:
    agent = "sudo ss -Htnp 'dport = :7101' | grep -o 'pid=[0-9]*' | sort -u"
    before = await eventually(lambda: guest.run(agent))
    await guest.run(
        section("how-to/maintain-manually.md", "## Change or upgrade").inline("reload coord-agent")
    )

    async def replaced() -> None:
        after = await guest.run(agent)
        require(not set(before.split()) & set(after.split()), f"{guest.name} runs its old agent")

    await eventually(replaced, interval_s=3)


async def require_code(testbed: Testbed, release: Path) -> None:
    sample = _changed_module(testbed.previous_release, testbed.checkout)
    digest = hashlib.sha256((release / sample).read_bytes()).hexdigest()
    for line in await testbed.run_everywhere(f"sha256sum {SITE_PACKAGES}/{sample}"):
        require(digest in line, "another release is installed")


def _changed_module(old: Path, new: Path) -> str:
    """A file that both releases have, with different contents."""
    modules = sorted(str(path.relative_to(old)) for path in old.glob("coord/**/*.py"))
    _, changed, _ = filecmp.cmpfiles(old, new, modules, shallow=False)
    require(bool(changed), "no module has changed since the previous release")
    return changed[0]


async def require_newest_level(testbed: Testbed) -> None:
    nodes = (await testbed.workstation.query("node list"))["nodes"]
    levels = {int(node["feature_level"]) for node in nodes}
    require(levels == {FEATURE_LEVEL}, f"the nodes have the feature levels {levels}")

"""The backup of docs/how-to/backup.md, and the restore of maintain-manually.md."""

from tools.vm.checks import require
from tools.vm.manual import section
from tools.vm.testbed import Testbed


async def back_up_and_restore(testbed: Testbed) -> None:
    """Back up, lose two nodes' data, and restore from the survivor."""
    workstation, (survivor, *others) = testbed.workstation, testbed.guests
    guide = section("how-to/maintain-manually.md", "## Restore after losing")
    old = await testbed.healthy_service()
    await survivor.run(section("how-to/backup.md", "## Take a backup\n").block())
    await workstation.run("coordctl group create after-backup")
    await testbed.healthy_nodes()

    for guest in others:
        node = guest.name
        await guest.run(f"sudo systemctl stop coordd@{node}; sudo rm -r /var/lib/coord/{node}")
    await survivor.run(section("how-to/backup.md", "## Take a backup without").block())

    await testbed.run_everywhere(guide.block("disable --now"))
    await survivor.run(guide.block("backup save"))
    backup = await survivor.run("base64 last.backup")
    for guest in others:
        await guest.run(f"umask 077; base64 -d >last.backup <<<'{backup}'")
    await testbed.run_everywhere(guide.block("shop-2"))
    epoch = await survivor.run(guide.block("date +%s"))
    await testbed.run_everywhere(f"{epoch}\n{guide.block('backup restore')}")
    await testbed.run_everywhere(guide.block("enable --now"))

    # The agents keep running throughout.
    await testbed.serving_program(after=old)
    await testbed.healthy_service()
    output = await survivor.run(guide.block("audit"))
    require("from a backup of 'shop-1'" in output, f"the audit log lacks the restore:\n{output}")
    status = await workstation.query("status")
    require(status["header"]["cluster_id"] == "shop-2", "the cluster has its old id")
    await workstation.run("coordctl group delete after-backup")

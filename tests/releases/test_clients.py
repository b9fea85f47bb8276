"""The previous release's agent against this release. test_upgrade.py runs its SDK."""

import os
import signal
import sys
from contextlib import suppress
from pathlib import Path

import pytest

import coord
from coord.daemon.local import LocalCluster
from tests.support.agent.group import WRITER, AgentGroup
from tests.support.releases.installations import python, succeeds
from tests.support.releases.recordings import PREVIOUS
from tools.polling import eventually

pytestmark = pytest.mark.slow

PRIMARY_ONLY = '[process]\nrun = "primary"\n'


@pytest.mark.parametrize("fault", ["frozen agent", "stopped service"])
async def test_reload_upgrades_the_agent_and_the_old_guardian_still_fences(tmp_path, fault):
    previous_release = PREVIOUS.unpack(tmp_path / "previous")
    settings = '[[group]]\nname = "g"\nlease = "6s"\n'
    async with LocalCluster(tmp_path / "cluster", nodes=1, settings=settings) as cluster:
        hosts = AgentGroup(tmp_path, cluster.endpoints, "g")
        config = tmp_path / "a/agent.toml"
        config.parent.mkdir()
        config.write_text(
            f'[member]\ngroup = "g"\nid = "a"\n[agent]\nstate = "state"\n{PRIMARY_ONLY}'
        )
        agent = ("-m", "coord.agent.main", "--config", str(config))
        program = ("--", sys.executable, "-ISc", WRITER, str(hosts.book))
        try:
            a = hosts.watch(
                "a", config.parent, await python(previous_release, cluster, *agent, *program)
            )
            before = await a.until(role="primary")
            b = await hosts.agent("b", PRIMARY_ONLY)
            await b.until(role="standby")

            installed, new = previous_release / "coord", Path(coord.__file__).parent
            installed.symlink_to(old := installed.rename(tmp_path / "old-coord"))
            after = before
            # In one case, the new agent also hands back to the old one.
            for package in (new, old, new) if fault == "frozen agent" else (new,):
                installed.unlink()
                installed.symlink_to(package)
                await succeeds(previous_release, cluster, *agent, "reload")
                replaced, after = after, await a.until(role="primary")
                assert after["agent"] != replaced["agent"]
            # The program outlives the last deadline that the old agent gave its guardian.
            beyond_ns = hosts.entries()[-1][2] + 7 * 10**9
            await eventually(lambda: hosts.entries()[-1][2] > beyond_ns, interval_s=0.25)
            assert {entry[:2] for entry in hosts.entries()} == {(before["term"], before["pid"])}

            if fault == "frozen agent":
                os.kill(after["agent"], signal.SIGSTOP)
            else:
                a.process.terminate()
            try:
                await eventually(lambda: hosts.entries()[-1][0] > before["term"], interval_s=0.25)
            finally:
                with suppress(ProcessLookupError):
                    os.kill(after["agent"], signal.SIGCONT)
        finally:
            await hosts.close()
        hosts.check()

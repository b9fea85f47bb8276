"""coordctl, the HTTP port and the alerts for a group in failsafe mode, on a real cluster."""

import asyncio
import json
import sys

import pytest

import coord
from coord.daemon.local import LocalCluster, spawn
from tests.support.cluster.coordctl import invoke_coordctl
from tests.support.cluster.monitoring import firing_alerts, get, until_page_has

pytestmark = pytest.mark.slow

MEMBER = "import coord.sync, time\nwith coord.sync.Member('g', 'a'): time.sleep(600)"
READY = 'coord_failsafe_ready{group="g"} 1'


@pytest.mark.needs("promtool")
async def test_the_recommended_commands_end_a_wait_and_an_exposure(tmp_path):
    settings = '[[group]]\nname = "g"\nlease = "2s"\nfailsafe = "off"\n'
    async with LocalCluster(tmp_path, nodes=1, settings=settings) as cluster:
        [node] = cluster.running
        assert "coord_failsafe_ready{" not in (await get(node, "/metrics"))[1]
        assert (await invoke_coordctl(cluster, "group set g --failsafe 1h")).exit_code == 0
        log = tmp_path / "a.log"
        first = await spawn(sys.executable, "-c", MEMBER, log=log, endpoints=cluster.endpoints)
        try:
            await until_page_has(node, "/metrics", READY)
        finally:
            first.kill()
            await first.wait()
        await until_page_has(node, "/metrics", 'coord_failsafe_wait_left_seconds{group="g"} 36')
        alerts = await firing_alerts(cluster)
        assert "CoordFailsafeWaiting" in alerts
        assert "CoordGroupWithoutPrimary" not in alerts

        async with coord.Member("g", "b", endpoints=cluster.endpoints):
            await until_page_has(node, "/v1/groups/g", "coordctl failover g --to b --now")
            refused = await invoke_coordctl(cluster, "failover g --to b --now")
            assert refused.exit_code != 0
            assert "an earlier primary that is still running" in refused.output
            await asyncio.sleep(2)  # After more than a lease, the failover's duration is unknown.
            assert (await invoke_coordctl(cluster, "failover g --to b --now --yes")).exit_code == 0
            await until_page_has(node, "/v1/groups/g", "coordctl member remove g a")
            await until_page_has(node, "/metrics", 'coord_last_failover_seconds{group="g"} NaN')
            assert "CoordFailsafeNotReady" in await firing_alerts(cluster)
            assert (await invoke_coordctl(cluster, "member remove g a")).exit_code == 0
            await until_page_has(node, "/metrics", READY)
            shown = json.loads((await invoke_coordctl(cluster, "group show g -o json")).stdout)
            assert [one["member"] for one in shown["group"]["failsafe"]["successors"]] == ["b"]

            assert (await invoke_coordctl(cluster, "group set g --failsafe off")).exit_code == 0
            async with asyncio.timeout(60):
                while "Failsafe" in (await invoke_coordctl(cluster, "group show g")).stdout:  # noqa: ASYNC110
                    await asyncio.sleep(0.1)

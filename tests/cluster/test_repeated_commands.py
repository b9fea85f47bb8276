"""A script can ask for a state that already holds."""

import json

import pytest

import coord
from coord.daemon.local import LocalCluster
from tests.support.cluster.coordctl import invoke_coordctl
from tests.support.cluster.monitoring import until_page_has
from tools.polling import eventually

pytestmark = pytest.mark.slow


async def test_only_a_state_that_holds_is_a_success(tmp_path):
    async with LocalCluster(tmp_path, nodes=1) as cluster:

        async def run(*lines, code=0, times=2):
            for line in lines:
                for _ in range(times):
                    result = await invoke_coordctl(cluster, f"{line} -o json")
                    assert result.exit_code == code, f"{line}\n{result.output}"
            return result.stdout

        await run("group create g --lease 20s", "group create h")
        # Another node may win the election.
        await eventually(lambda: run("node transfer-leader n1"), ignoring=(AssertionError,))
        await run("pause g", "resume g", "group end-wait g", "backup end-wait --yes")
        async with coord.Member("g", "a", endpoints=cluster.endpoints):
            await until_page_has(cluster.running[0], "/v1/groups/g", '"serving"')
            await run("switchover g --to a", "failover g --to a")
            await run("switchover g --to b", "group create g --lease 19s", code=3)
            scheduled = json.loads(await run("switchover g --at +2h", times=1))
            await run(f"agenda cancel {scheduled['appointment']['id']}")
        await run("member drain g a", "member undrain g a", "member remove g a")
        await run("pause g --request-id r")
        await run("pause h --request-id r", code=3)
        peer, api, http = (f"127.0.0.1:{port}" for port in cluster.spare_ports[:3])
        add = f"node add n2 --peer {peer} --api {api} --http {http}"
        await run(add)
        await run(f"{add} --observer", code=3)
        await run("node remove n2", "group delete h")
        await run("node remove x", "group delete x", "member remove g x", "agenda cancel 1", code=3)

"""Real nodes and coordctl with wall clocks that the test sets."""

import asyncio
import json
import sys
from datetime import UTC, datetime

import aiohttp
import pytest

import coord
from coord.daemon.local import LocalCluster, Place, spawn
from tools.polling import eventually

pytestmark = pytest.mark.slow

SKEWED_CLOCK = """
import os, time
def time_ns(real=time.time_ns):
    return real() + int(os.readlink(os.environ["SKEW_LINK"])) * 10**9
time.time_ns = time_ns
"""


async def test_wrong_wall_clocks_are_reported_and_move_no_deadline(tmp_path):
    (tmp_path / "sitecustomize.py").write_text(SKEWED_CLOCK)

    def set_clock(name, skew_s):
        (tmp_path / "link").symlink_to(str(skew_s))
        (tmp_path / "link").replace(tmp_path / name)

    def machine(name, skew_s=0):
        set_clock(name, skew_s)
        return ("/usr/bin/env", f"PYTHONPATH={tmp_path}", f"SKEW_LINK={tmp_path / name}")

    async def coordctl(*arguments):
        process = await spawn(
            *(*machine("workstation", -7200), sys.executable, "-c"),
            *("from coord.cli.main import main; main()", *arguments, "-o", "json"),
            log=tmp_path / "coordctl.log",
            pipe=True,
            endpoints=[cluster.nodes["n1"].api],
        )
        return json.loads((await process.communicate())[0])

    places = [Place(enter=machine(name)) for name in ("n1", "n2", "n3")]
    cluster = LocalCluster(tmp_path / "cluster", places=places)
    async with (
        asyncio.timeout(100),
        cluster,
        coord.Member("payments", "a", endpoints=cluster.endpoints) as a,
    ):
        term = (await a.until_primary()).term
        async with coord.Member("payments", "b", endpoints=cluster.endpoints):
            set_clock("n1", -3600)
            await coordctl("pause", "payments", "--for", "30m")
            scheduled = await coordctl("switchover", "payments", "--at", "+10m")
            ahead = datetime.fromisoformat(scheduled["appointment"]["at"]) - datetime.now(UTC)
            assert 500 < ahead.total_seconds() <= 602

            for name in ("n2", "n3"):
                set_clock(name, 3600)
            logs = [cluster.folder / f"{name}.log" for name in cluster.nodes]
            await eventually(
                lambda: all(log.read_text().count("clock differs") == 3 for log in logs)
            )
            status = await coordctl("status")
            warnings = "\n".join(status["warnings"])
            assert "wall clock of node n1 is 3600 s behind" in warnings
            assert "wall clock of node n2 is 3600 s ahead" in warnings
            async with aiohttp.request("GET", f"http://{cluster.nodes['n2'].http}/metrics") as page:
                offset = (
                    (await page.text()).partition("\ncoord_clock_offset_seconds ")[2].split()[0]
                )
            assert round(float(offset)) == 3600

            [group] = status["groups"]
            assert group["pause"]
            assert [one["begun"] for one in group["appointments"]] == [False]
            assert a.term() == term

"""An edited cluster.toml is reported until it is in effect, and applying it moves no primary."""

import asyncio
import json
import signal

import pytest
from click.testing import CliRunner

import coord
from coord.cli.main import cli
from coord.daemon.local import LocalCluster
from tools.polling import eventually

pytestmark = pytest.mark.slow

GROUP = '[[group]]\nname = "payments"\n'
TIMING = '[timing]\nlease_default = "10s"\n'
EDITED = """hold = "1s"
[[group]]
name = "slow"
lease = "2m"
[timing]
lease_default = "20s"
lease_max = "5m"
max_clock_drift = "2%"
"""


async def test_an_edited_file_is_reported_and_applied(tmp_path, monkeypatch):
    monkeypatch.delenv("COORD_ENDPOINTS", raising=False)
    cluster = LocalCluster(tmp_path, settings=GROUP + TIMING)

    async def coordctl(*args, code=0, **options):
        line = ["--config", str(cluster.config), *args]
        result = await asyncio.to_thread(CliRunner().invoke, cli, line, **options)
        assert result.exit_code == code, result.output
        return json.loads(result.stdout) if "json" in args else result.output

    async def warnings():
        status = await cluster.status("n1")
        found = status.warnings if status else ["configuration unknown"]
        return "\n".join(warning for warning in found if warning.startswith("configuration"))

    async def logged():
        return (tmp_path / "n2.log").read_text()

    async def until(text, condition):
        async def reached():
            return condition(await text())

        await eventually(reached, interval_s=0.1)

    def edit(old, new):
        cluster.config.write_text(cluster.config.read_text().replace(old, new))

    async with cluster, coord.Member("payments", "a", endpoints=cluster.endpoints) as primary:
        term = (await primary.until_primary()).term
        assert "matches" in await coordctl("config", "diff")
        await coordctl("group", "set", "payments", "--max-lag", "9")
        await coordctl("group", "create", "other")

        # A node with another drift than its peers and its own log starts, and warns.
        edit(TIMING, EDITED)
        await cluster.stop("n2")
        await cluster.start("n2")
        await cluster.ready()
        expected = "timing.lease_default is 20s in the file, but 10s in effect"
        await until(logged, lambda text: expected in text)
        await until(warnings, lambda text: f"n1, n2, n3: {expected}" in text)
        diff = await coordctl("config", "diff", "-o", "json", code=6)
        assert {one["key"] for one in diff["differences"]} >= {
            "timing.lease_default",
            "timing.lease_max",
            "timing.max_clock_drift",
            "group[payments].hold",
        }

        await coordctl("config", "apply", "--dry-run")
        await coordctl("config", "apply", input="n\n", code=1)
        assert "timing.lease_max" in await coordctl("config", "diff", code=6)
        assert "keep their lease" in await coordctl("config", "apply", input="y\n")
        await until(warnings, lambda text: not text)
        assert "Nothing to apply" in await coordctl("config", "apply")
        assert (await coordctl("audit")).count("config apply") == 1
        groups = (await coordctl("group", "list", "-o", "json"))["groups"]
        assert [group["name"] for group in groups] == ["other", "payments", "slow"]
        kept = (await coordctl("config", "diff", "-o", "json"))["kept"]
        assert [one["key"] for one in kept] == ["group[payments].max_lag", "group[other]"]
        async with coord.Member("payments", "b", endpoints=cluster.endpoints):
            members = (await coordctl("member", "list", "payments", "-o", "json"))["members"]
        assert [member["lease"] for member in members] == ["10s", "20s"]
        assert primary.term() == term

        edit("[timing]\n", '[timing]\nelection_max = "500ms"\n')
        cluster.nodes["n2"].process.send_signal(signal.SIGHUP)
        expected = "election_max is 500ms in the file, but 400ms in effect; this needs a restart"
        await until(logged, lambda text: expected in text)
        assert "restart n1, n2, n3" in await coordctl("config", "apply")

        edit("election_max", "election_maximum")
        await until(warnings, lambda text: "the next start would fail" in text)

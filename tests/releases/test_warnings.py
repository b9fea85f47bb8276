"""This release's coordctl with the warnings of released nodes, which have no codes up to 0.2.0."""

import json

import pytest

import coord
from coord.daemon.local import LocalCluster
from tests.support.cluster.coordctl import coordctl
from tests.support.releases.installations import run_from

pytestmark = pytest.mark.slow


async def test_coordctl_supplies_the_records_that_an_old_node_lacks(tmp_path, previous_release):
    settings, places = '[[group]]\nname = "g"\nlease = "30s"\n', [run_from(previous_release)]
    async with (
        LocalCluster(tmp_path / "cluster", nodes=1, settings=settings, places=places) as cluster,
        coord.Member("g", "a", endpoints=cluster.endpoints) as member,
    ):
        await member.until_primary()
        status = json.loads(await coordctl(cluster, "status", "-o", "json"))
    for source in (status, *status["groups"]):
        assert [one["message"] for one in source["warning_details"]] == source["warnings"]
        found = [(one["group"], one["summary"]) for one in source["warning_details"]]
        assert {("g", "no standby is eligible"), ("g", "no standby is fit")} & set(found)

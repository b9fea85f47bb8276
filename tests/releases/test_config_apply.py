"""`coordctl config apply` in a cluster of mixed versions."""

import pytest

from coord.daemon.local import LocalCluster
from tests.support.cluster.coordctl import coordctl
from tests.support.releases.installations import run_from
from tests.support.releases.recordings import RELEASES, releases_below

pytestmark = pytest.mark.slow


@releases_below(4)
async def test_apply_is_refused_and_names_the_old_node(tmp_path, previous_release):
    cluster = LocalCluster(tmp_path / "cluster")
    cluster.nodes["n3"].place = run_from(previous_release)
    async with cluster:
        edited = tmp_path / "edited.toml"
        edited.write_text(cluster.config.read_text() + '[timing]\nlease_default = "5s"\n')
        output = await coordctl(cluster, "config", "apply", str(edited), "--yes", fails=True)
        assert "feature level 4: upgrade or start" in output
        assert "n3 first" in output
        await cluster.ready()


async def test_a_setting_that_an_old_leader_would_ignore_is_refused(tmp_path):
    old = run_from(RELEASES[1].installed)
    async with LocalCluster(tmp_path / "cluster", nodes=1, places=[old]) as cluster:
        edited = tmp_path / "edited.toml"
        group = '[[group]]\nname = "g"\nserve_timeout = "5s"\n'
        edited.write_text(cluster.config.read_text() + group)
        output = await coordctl(cluster, "config", "apply", str(edited), "--yes", fails=True)
        assert "serve_timeout needs feature level 8 on every node: upgrade n1" in output

"""Which standbys a database's primary should keep promotable."""

from coord.core.planning.preference import preferences
from coord.core.planning.ranking import FAILED
from tests.support.core.harness import set_promotable


def test_standbys_are_preferred_by_priority_then_in_another_zone_of_the_same_region(cluster):
    cluster.create()
    cluster.join("primary", region="eu", zone="1")
    cluster.run_planner()
    set_promotable(cluster, "primary")
    cluster.join("beside", region="eu", zone="1")
    cluster.join("far", region="us", zone="2")
    cluster.join("near", region="eu", zone="3")
    cluster.join("chosen", region="eu", zone="1", priority=1000)
    cluster.join("excluded", nofailover=True)
    cluster.join("failed")
    cluster.report("failed", health=FAILED)
    group = cluster.state.groups[cluster.group]
    order = preferences(cluster.state, group, cluster.view.candidates(group), -1)
    assert order == {"beside": 1, "far": 2, "near": 3, "chosen": 4}

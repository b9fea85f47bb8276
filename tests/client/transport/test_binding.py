"""Which cluster a client chooses, follows and remembers."""

import json

import pytest

from coord.api.v1 import types_pb2
from coord.client.transport.binding import VERDICT_MS, Answer, ClusterBinding, expected_cluster
from coord.client.transport.directory import NodeDirectory
from coord.core.identity import ClusterIdentity
from coord.errors import InvalidArgument

ENDPOINTS = ("e1", "e2", "e3")
ORIGINAL = ClusterIdentity("shop", "aa")
TWIN = ClusterIdentity("shop", "bb")
RESTORED = ClusterIdentity("shop-2", "cc", 10, ("shop/aa",))
GRANDCHILD = ClusterIdentity("shop-3", "dd", 20, ("shop-2/cc", "shop/aa"))
SIBLING = ClusterIdentity("shop-3", "ee", 20, ("shop/aa",))


def up(identity):
    return Answer(identity, has_leader=True)


def settle(binding, *answers, now=0):
    binding.settle({name: one for name, one in zip(ENDPOINTS, answers, strict=False) if one}, now)
    return binding.identity


def bound_to(identity, expected=""):
    binding = ClusterBinding(ENDPOINTS, expected_cluster(expected))
    assert settle(binding, up(identity)) == identity
    return binding


def header(identity):
    return types_pb2.ResponseHeader(cluster_id=identity.id, cluster_uid=identity.uid)


def test_no_response_decides_between_several_endpoints():
    binding = ClusterBinding(ENDPOINTS)
    settle(binding, Answer(ClusterIdentity()))
    assert not binding.admit(header(ORIGINAL))
    assert dict(binding.metadata()) == {"coord-cluster-id-bin": b"?"}


@pytest.mark.parametrize("other", [up(TWIN), up(RESTORED)])
def test_a_first_contact_with_two_running_clusters_is_an_error(other):
    binding = ClusterBinding(ENDPOINTS)
    assert not settle(binding, up(ORIGINAL), up(ORIGINAL), other)
    assert "'shop/aa' at e1, e2" in binding.verdict(0).message
    assert binding.verdict(VERDICT_MS) is None


def test_a_lagging_node_and_a_survivor_of_a_restore_are_no_disagreement():
    lagging = Answer(ClusterIdentity("shop-2", "", 10, ("shop/aa",)))
    assert settle(ClusterBinding(ENDPOINTS), Answer(ORIGINAL), lagging, up(RESTORED)) == RESTORED


@pytest.mark.parametrize(
    ("expected", "chosen"), [("shop/bb", TWIN), ("shop-3", GRANDCHILD), ("shop/aa", GRANDCHILD)]
)
def test_a_named_cluster_or_its_descendant_is_chosen(expected, chosen):
    binding = ClusterBinding(ENDPOINTS, expected_cluster(expected))
    assert settle(binding, up(TWIN), up(GRANDCHILD)) == chosen
    assert "Remove it" in binding.problem


@pytest.mark.parametrize("other", [TWIN, ClusterIdentity("bank", "aa")])
def test_another_cluster_is_never_used(other):
    binding = bound_to(ORIGINAL)
    assert not binding.admit(header(other))
    assert settle(binding, *[up(other)] * 3) == ORIGINAL
    assert "as after a rebuild" in binding.verdict(0).message


def test_a_silent_endpoint_may_still_lead_to_the_own_cluster():
    binding = bound_to(ORIGINAL)
    settle(binding, up(TWIN), up(TWIN))
    assert binding.verdict(0) is None
    assert "'shop/bb' at e1, e2" in binding.refusal("e1").message


def test_the_uid_is_learned_when_the_cluster_is_upgraded():
    binding = bound_to(ClusterIdentity("shop"))
    assert binding.admit(header(ORIGINAL))
    assert not binding.admit(header(TWIN))


@pytest.mark.parametrize("descendant", [RESTORED, GRANDCHILD])
def test_a_restore_is_followed_and_never_undone(descendant):
    binding = bound_to(ORIGINAL)
    assert settle(binding, Answer(ORIGINAL), up(descendant)).matches(descendant)
    assert settle(binding, *[up(ORIGINAL)] * 3).matches(descendant)
    assert not binding.admit(header(ORIGINAL))


def test_a_restored_copy_is_not_followed_while_the_original_may_be_running():
    binding = bound_to(ORIGINAL)
    binding.stay_until(1000)
    assert settle(binding, None, up(RESTORED), now=999) == ORIGINAL
    assert settle(binding, up(ORIGINAL), up(RESTORED), now=1000) == ORIGINAL
    assert settle(binding, None, Answer(RESTORED), now=1000) == ORIGINAL
    assert settle(binding, None, up(RESTORED), now=1000) == RESTORED


@pytest.mark.parametrize(("own", "new"), [(ORIGINAL, RESTORED), (RESTORED, SIBLING)])
def test_a_restored_cluster_is_awaited_until_it_has_a_leader(own, new):
    binding = bound_to(own)
    assert settle(binding, *[Answer(new)] * 3) == own
    assert binding.verdict(0) is None
    assert "restart" not in binding.problem
    assert settle(binding, *[up(new)] * 3).matches(new)


def test_a_second_restore_of_one_backup_is_followed_only_if_it_took_every_endpoint():
    binding = bound_to(RESTORED, expected="shop-2")
    assert settle(binding, up(SIBLING), up(SIBLING)) == RESTORED
    assert settle(binding, *[up(SIBLING)] * 3).matches(SIBLING)
    assert settle(binding, *[up(RESTORED)] * 3).matches(SIBLING)

    restarted = ClusterBinding(ENDPOINTS, expected_cluster("shop-2"))
    restarted.restore(json.loads(json.dumps(binding.snapshot())))
    assert restarted.identity == binding.identity


def test_a_learned_address_does_not_lead_to_a_restored_cluster():
    binding = bound_to(ORIGINAL)
    binding.settle({"learned": up(RESTORED)}, 0)
    assert binding.identity == ORIGINAL


@pytest.mark.parametrize(("expected", "kept"), [("", True), ("shop", True), ("shop/bb", False)])
def test_a_stored_cluster_holds_unless_the_user_names_another(expected, kept):
    binding = ClusterBinding(ENDPOINTS, expected_cluster(expected))
    assert binding.restore(bound_to(ORIGINAL).snapshot())
    assert settle(binding, up(TWIN)) == (ORIGINAL if kept else TWIN)


@pytest.mark.parametrize(
    ("answer", "chosen"),
    [
        (up(ORIGINAL), ORIGINAL),
        (up(RESTORED), RESTORED),
    ],
)
def test_a_stored_id_does_not_choose_between_two_clusters_that_have_it(answer, chosen):
    binding = ClusterBinding(ENDPOINTS)
    binding.restore({"id": "shop"})
    assert not binding.admit(header(TWIN))
    settle(binding, up(ORIGINAL), up(TWIN))
    assert "different clusters" in binding.verdict(0).message
    settle(binding, answer, up(ClusterIdentity("bank", "ff")))
    assert binding.admit(header(chosen))


def test_members_of_one_connection_cannot_come_from_different_clusters():
    assert not bound_to(TWIN).restore(bound_to(ORIGINAL).snapshot())
    assert bound_to(RESTORED).restore(bound_to(ORIGINAL).snapshot())


def test_an_older_agents_file_names_the_cluster_also_for_other_endpoints():
    directory = NodeDirectory(["new:1"], enabled=False)
    directory.restore({"configured": ["old:1"], "cluster_id": "shop", "nodes": {}, "reachable": []})
    assert directory.cluster.identity == ClusterIdentity("shop")


def test_the_argument_overrides_the_variable_and_both_are_checked(monkeypatch):
    monkeypatch.setenv("COORD_CLUSTER", "shop/")
    assert expected_cluster("shop/aa") == ORIGINAL
    with pytest.raises(InvalidArgument, match=r"COORD_CLUSTER.*ID/UID"):
        expected_cluster("")

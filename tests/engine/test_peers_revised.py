"""Links follow the cluster's list of nodes while it changes."""

from tests.engine.linked import N1, N2, N3, Node, book, running, until


async def test_a_node_that_came_later_is_linked_with_and_was_refused_before() -> None:
    one, two = Node(N1, book(N1)), Node(N2, book(N1, N2))
    async with running(one, two):
        two.addresses[N1] = one.links.address
        await until(lambda: one.links._warnings)
        assert not two.links.connected
        one.links.update_peers({N1: one.links.address, N2: two.links.address}, ())
        await until(lambda: one.linked(N2) and two.linked(N1))


async def test_a_removed_node_is_told_and_never_let_in_again() -> None:
    one, two, three = (Node(name, book(N1, N2, N3)) for name in (N1, N2, N3))
    async with running(one, two, three):
        places = {node.name: node.links.address for node in (one, two, three)}
        for node in (one, two, three):
            node.addresses.update(places)
        await until(lambda: one.linked(N2, N3) and two.linked(N1, N3))
        del places[N2]
        one.links.update_peers(places, [b"n2"])
        await until(lambda: two.removed)
        assert "removed from the cluster" in two.removed[0]
        await until(lambda: one.linked(N3))
        told = len(two.removed)
        await until(lambda: len(two.removed) > told)
        assert one.linked(N3)


async def test_a_node_with_an_older_list_lets_in_whoever_has_a_newer_one() -> None:
    old, new = Node(N1, book(N1)), Node(N2, book(N1, N2))
    new.links._hello.epoch = 2
    async with running(old, new):
        new.addresses[N1] = old.links.address
        await until(lambda: old.linked(N2) and new.linked(N1))

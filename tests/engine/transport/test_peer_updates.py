"""Links follow membership changes."""

from tests.support.engine.linked_nodes import N1, N2, N3, Node, address_table, running
from tests.support.waiting import until


async def test_a_new_node_is_refused_until_it_is_added() -> None:
    one, two = Node(N1, address_table(N1)), Node(N2, address_table(N1, N2))
    async with running(one, two):
        two.addresses[N1] = one.links.address
        await until(lambda: one.links._warnings)
        assert not two.links.connected
        one.links.update_peers({N1: one.links.address, N2: two.links.address}, ())
        await until(lambda: one.linked(N2) and two.linked(N1))


async def test_a_removed_node_is_notified_and_stays_refused() -> None:
    one, two, three = (Node(name, address_table(N1, N2, N3)) for name in (N1, N2, N3))
    async with running(one, two, three):
        addresses = {node.name: node.links.address for node in (one, two, three)}
        for node in (one, two, three):
            node.addresses.update(addresses)
        await until(lambda: one.linked(N2, N3) and two.linked(N1, N3))
        del addresses[N2]
        one.links.update_peers(addresses, [b"n2"])
        await until(lambda: two.removed)
        assert "removed from the cluster" in two.removed[0]
        await until(lambda: one.linked(N3))
        logged = len(two.removed)
        await until(lambda: len(two.removed) > logged)
        assert one.linked(N3)


async def test_a_node_accepts_a_peer_with_a_newer_configuration() -> None:
    old, new = Node(N1, address_table(N1)), Node(N2, address_table(N1, N2))
    new.links._hello.epoch = 2
    async with running(old, new):
        new.addresses[N1] = old.links.address
        await until(lambda: old.linked(N2) and new.linked(N1))

"""What a reload of the certificates does to the links between nodes."""

from pathlib import Path

import pytest

from coord.config.tls import TlsIdentity
from tests.support.engine.linked_nodes import N1, N2, Node, address_table, running
from tests.support.pki import authority, leaf
from tests.support.waiting import until

pytestmark = pytest.mark.slow

OLD, NEW = authority("old"), authority("new")


def contexts(name, issuer, *trusted):
    own = leaf(issuer, name, hosts=[name])
    ca = b"".join(ca.pem for ca in trusted)
    return TlsIdentity(Path(), Path(), Path(), ca, own.pem, own.key).peer_contexts()


async def test_a_peer_of_a_removed_ca_loses_its_link_until_it_renews(caplog):
    one = Node(N1, address_table(N1, N2), tls=contexts(N1, NEW, OLD, NEW))
    two = Node(N2, address_table(N1, N2), tls=contexts(N2, OLD, OLD, NEW))
    async with running(one, two):
        one.addresses[N2] = two.links.address
        await until(lambda: one.linked(N2) and two.linked(N1))
        one.links.reload_tls(contexts(N1, NEW, NEW), reconnect=True)
        await until(
            lambda: any("verify failed" in vars(r).get("reason", "") for r in caplog.records)
        )
        assert one.events == ["+n2", "-n2"]
        two.links.reload_tls(contexts(N2, NEW, OLD, NEW))
        await until(lambda: one.linked(N2) and two.linked(N1))

"""Optional servers are started if they are configured."""

import asyncio
from pathlib import Path

import dns.asyncquery
import dns.message
import dns.rcode
import pytest

from coord.daemon.local import LocalCluster

pytestmark = pytest.mark.slow

TIMEOUT_S = 60


async def test_a_node_with_an_address_for_dns_answers_there(tmp_path: Path) -> None:
    cluster = LocalCluster(tmp_path, nodes=1)
    port = cluster.spare_ports[0]
    config = cluster.config.read_text()
    cluster.config.write_text(config.replace("[[node]]", f'[[node]]\ndns = "127.0.0.1:{port}"'))
    async with cluster:
        query = dns.message.make_query("payments.coord.internal", "A")
        async with asyncio.timeout(TIMEOUT_S):
            # The new leader may not have created the group yet.
            while True:
                answer = await dns.asyncquery.tcp(query, "127.0.0.1", TIMEOUT_S, port)
                if answer.rcode() == dns.rcode.NOERROR:
                    break

"""A driver's access to nodes that require TLS and a token."""

from types import SimpleNamespace

import pytest

from coord import Tls
from coord.agent.databases.lineage.group_record import GroupRecord
from coord.system import SystemClock
from tools.harness.secure_cluster import SecureCluster

pytestmark = pytest.mark.slow


async def test_the_record_and_the_members_are_read_with_the_members_credentials(tmp_path):
    async with SecureCluster(tmp_path, '[[group]]\nname = "g"\n') as cluster:
        access = {"tls": Tls(ca=cluster.ca), "token": cluster.tokens["member"]}
        identity = SimpleNamespace(group="g", endpoints=cluster.endpoints, discover=False, **access)
        record = GroupRecord(identity, SystemClock())
        async with record.client:
            assert (await record.read()).promotable == ()
            assert list(await record.members()) == []

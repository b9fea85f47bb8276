"""Mutual TLS on three real nodes: authentication, authorization and certificate renewal."""

import asyncio
import signal
import ssl
from pathlib import Path

import pytest

import coord
from coord.client.transport.channel import Tls
from coord.config.certs import create_authority, issue, renew
from coord.daemon.local import LocalCluster
from coord.errors import CoordError, PermissionDenied
from tests.support.cluster.coordctl import run_coordctl

pytestmark = pytest.mark.slow

TIMEOUT_S = 60

SECURITY = """
ca = "certs/ca.crt"
cert = "certs/{node}.crt"
key = "certs/{node}.key"
[client]
cert = "certs/otto.crt"
key = "certs/otto.key"
[[access]]
name = "gateway"
role = "member"
groups = ["payments"]
[[access]]
name = "otto"
role = "operator"
"""


def create_certificates(folder: Path) -> dict[str, Tls]:
    """Creates the CA, and a certificate for each node and each client."""
    certs = folder / "certs"
    ca = create_authority(certs)
    for node in ("n1", "n2", "n3"):
        issue(certs, node, hosts=["127.0.0.1"])
    clients = {}
    for name in ("gateway", "otto", "unlisted"):
        cert, key = issue(certs, name, kind="client")
        clients[name] = Tls(ca=ca, cert=cert, key=key)
    return clients


async def server_serial(address: str, tls: Tls) -> str:
    """The serial number of the certificate that a gRPC port presents to new connections."""
    context = ssl.create_default_context(cafile=str(tls.ca))
    context.load_cert_chain(str(tls.cert), str(tls.key))
    context.set_alpn_protocols(["h2"])
    host, port = address.split(":")
    _, writer = await asyncio.open_connection(host, int(port), ssl=context)
    try:
        return str(writer.get_extra_info("peercert")["serialNumber"])
    finally:
        writer.close()


async def test_a_cluster_with_certificates_serves_only_authorized_clients(
    tmp_path: Path,
) -> None:
    clients = create_certificates(tmp_path)
    groups = '[[group]]\nname = "payments"\n[[group]]\nname = "ledger"\n'
    async with LocalCluster(
        tmp_path,
        settings=groups,
        security=SECURITY,
        credentials=clients["otto"].credentials(),
    ) as cluster:
        gateway = {"endpoints": cluster.endpoints, "tls": clients["gateway"]}
        async with coord.Member("payments", "a", **gateway) as first:
            await first.until_primary()
            async with coord.Member("payments", "b", **gateway) as second:
                code, output = await run_coordctl(cluster, "switchover", "payments")
                assert code == 0, output
                await second.until_primary()

            with pytest.raises(PermissionDenied, match="may be a member of payments"):
                async with coord.Member("ledger", "a", open_timeout_ms=5000, **gateway):
                    pass
            for tls in (clients["unlisted"], Tls(ca=clients["otto"].ca), None):
                with pytest.raises(CoordError):
                    async with coord.Client(cluster.endpoints, tls=tls, timeout_ms=1000) as client:
                        await client.primary("payments")
            code, output = await run_coordctl(
                cluster, "backup", "save", str(tmp_path / "no.backup")
            )
            assert code == 3, output
            assert "'otto' has the role operator and may not call Backup" in output
            assert " otto " in (await run_coordctl(cluster, "audit"))[1]

            api = cluster.nodes["n1"].api
            before = await server_serial(api, clients["otto"])
            renew(tmp_path / "certs", "n1")
            process = cluster.nodes["n1"].process
            assert process is not None
            process.send_signal(signal.SIGHUP)
            async with asyncio.timeout(TIMEOUT_S):
                while await server_serial(api, clients["otto"]) == before:  # noqa: ASYNC110
                    await asyncio.sleep(0.05)
            await cluster.ready()

"""Three real nodes that trust certificates only, and everybody who wants something of them."""

import asyncio
import signal
import ssl
import sys
from pathlib import Path

import pytest

import coord
from coord.client.channel import Tls
from coord.config.certs import create_authority, issue, renew
from coord.daemon.local import LocalCluster, spawn
from coord.errors import CoordError, PermissionDenied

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


def papers(folder: Path) -> dict[str, Tls]:
    """Makes the authority, and a certificate for each node and each client."""
    certs = folder / "certs"
    ca = create_authority(certs)
    for node in ("n1", "n2", "n3"):
        issue(certs, node, hosts=["127.0.0.1"])
    clients = {}
    for name in ("gateway", "otto", "stranger"):
        cert, key = issue(certs, name, kind="client")
        clients[name] = Tls(ca=ca, cert=cert, key=key)
    return clients


async def coordctl(cluster: LocalCluster, *words: str) -> tuple[int | None, str]:
    """Its exit code, and all that it said."""
    log = cluster.folder / f"coordctl-{'-'.join(words[:2])}.log"
    entry = "from coord.cli.main import main; main()"
    command = await spawn(
        *(sys.executable, "-c", entry, "--config", str(cluster.config), *words), log=log, pipe=True
    )
    async with asyncio.timeout(TIMEOUT_S):
        told, _ = await command.communicate()
    return command.returncode, told.decode() + log.read_text()


async def serial_shown(address: str, tls: Tls) -> str:
    """Of the certificate that a gRPC port shows to new connections."""
    context = ssl.create_default_context(cafile=str(tls.ca))
    context.load_cert_chain(str(tls.cert), str(tls.key))
    context.set_alpn_protocols(["h2"])
    host, port = address.split(":")
    _, writer = await asyncio.open_connection(host, int(port), ssl=context)
    try:
        return str(writer.get_extra_info("peercert")["serialNumber"])
    finally:
        writer.close()


async def test_a_cluster_with_certificates_serves_whom_it_should_and_nobody_else(
    tmp_path: Path,
) -> None:
    known = papers(tmp_path)
    groups = '[[group]]\nname = "payments"\n[[group]]\nname = "ledger"\n'
    async with LocalCluster(
        tmp_path,
        settings=groups,
        security=SECURITY,
        credentials=known["otto"].credentials(),
    ) as cluster:
        gateway = {"endpoints": cluster.endpoints, "tls": known["gateway"]}
        async with coord.Member("payments", "a", **gateway) as first:
            await first.until_primary()
            async with coord.Member("payments", "b", **gateway) as second:
                code, told = await coordctl(cluster, "switchover", "payments")
                assert code == 0, told
                await second.until_primary()

            with pytest.raises(PermissionDenied, match="may be a member of payments"):
                async with coord.Member("ledger", "a", open_timeout_ms=5000, **gateway):
                    pass
            for tls in (known["stranger"], Tls(ca=known["otto"].ca), None):
                with pytest.raises(CoordError):
                    async with coord.Client(cluster.endpoints, tls=tls, timeout_ms=1000) as client:
                        await client.primary("payments")
            code, told = await coordctl(cluster, "backup", "save", str(tmp_path / "no.backup"))
            assert code == 3, told
            assert "'otto' has the role operator and may not call Backup" in told
            assert " otto " in (await coordctl(cluster, "audit"))[1]

            api = cluster.nodes["n1"].api
            before = await serial_shown(api, known["otto"])
            renew(tmp_path / "certs", "n1")
            process = cluster.nodes["n1"].process
            assert process is not None
            process.send_signal(signal.SIGHUP)
            async with asyncio.timeout(TIMEOUT_S):
                while await serial_shown(api, known["otto"]) == before:  # noqa: ASYNC110
                    await asyncio.sleep(0.05)
            await cluster.ready()

"""A real node reports when its certificates expire, and why it ignores new files."""

import asyncio
import json
import signal
import ssl

import aiohttp
import pytest

import coord
from coord.daemon.local import LocalCluster
from tests.support.cluster.coordctl import run_coordctl
from tests.support.pki import authority, leaf

pytestmark = pytest.mark.slow

SECURITY = 'ca = "ca.pem"\ncert = "n1.pem"\nkey = "n1.pem"'


async def status_with(cluster, condition):
    async with asyncio.timeout(30):
        while True:
            status = await cluster.status("n1")
            if status and condition(status.nodes[0]):
                return status
            await asyncio.sleep(0.05)


async def test_expiry_and_unusable_files_show_in_status_and_metrics(tmp_path):
    root = authority("root")
    middle = authority("middle", root, days=(-1, 10))
    node, ca, own = leaf(middle), tmp_path / "ca.pem", tmp_path / "n1.pem"
    ca.write_bytes(authority("unused", days=(-9, -1)).pem + root.pem)
    own.write_bytes(node.pem + middle.pem + node.key)
    credentials = coord.Tls(ca=ca, cert=own).credentials()
    async with LocalCluster(
        tmp_path, nodes=1, security=SECURITY, credentials=credentials
    ) as cluster:
        status = await status_with(cluster, lambda node: node.certificates_expire)
        end = middle.certificate.not_valid_after_utc
        [warning] = [warning for warning in status.warnings if "certificate" in warning]
        assert warning.startswith(f"an intermediate certificate of node n1 expires on {end:%F}")
        options = ("--cert", str(own), "--key", str(own))
        _, text = await run_coordctl(cluster, "status", *options)
        assert f"an intermediate of n1, on {end:%F}" in text
        _, text = await run_coordctl(cluster, "status", "-ojson", *options)
        assert json.loads(text)["nodes"][0]["certificates_expire"]["chain"] == f"{end:%FT%T}Z"

        own.write_bytes(node.pem + middle.pem + middle.key)
        cluster.nodes["n1"].process.send_signal(signal.SIGHUP)
        status = await status_with(cluster, lambda node: node.certificate_problem)
        assert any("`key` does not belong to `cert`" in warning for warning in status.warnings)

        context = ssl.create_default_context(cafile=ca)
        context.verify_flags &= ~ssl.VERIFY_X509_STRICT
        async with aiohttp.ClientSession() as session:
            response = await session.get(f"https://{cluster.nodes['n1'].http}/metrics", ssl=context)
            lines = (await response.text()).splitlines()
        metrics = dict(line.rsplit(" ", 1) for line in lines if line.startswith("coord_cert"))
        chain = 'coord_certificate_expiry_timestamp_seconds{certificate="chain"}'
        assert float(metrics[chain]) == end.timestamp()
        assert float(metrics["coord_certificate_reload_failed"]) == 1

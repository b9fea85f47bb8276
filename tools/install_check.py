"""Checks an installation of coord: runs a cluster with TLS, a member, coordctl and the agent.

scripts/long/test-installations runs this file with the Python of each installation, so it imports
nothing else from the checkout.
"""

import asyncio
import json
import pkgutil
import platform
import ssl
import sys
import tempfile
from importlib import import_module
from importlib.metadata import requires, version
from pathlib import Path
from re import split

import aiohttp

import coord
from coord.config.certs import create_authority, issue
from coord.daemon.local import LocalCluster, spawn

TIMEOUT_S = 120
PROGRAMS = Path(sys.executable).parent

SECURITY = """
ca = "certs/ca.crt"
cert = "certs/{node}.crt"
key = "certs/{node}.key"
[client]
cert = "certs/admin.crt"
key = "certs/admin.key"
[[access]]
name = "admin"
role = "admin"
"""
AGENT = """
[member]
group = "payments"
id = "agent"
ca = "{tls.ca}"
cert = "{tls.cert}"
key = "{tls.key}"
endpoints = {endpoints}
[process]
run = "primary"
"""


def print_versions() -> None:
    names = [split(r"[^\w-]", line)[0] for line in requires("coord") or () if "extra" not in line]
    print(f"Python {platform.python_version()}:", ", ".join(f"{n} {version(n)}" for n in names))


def import_everything() -> None:
    assert Path(coord.__file__).is_relative_to(sys.prefix), f"not installed: {coord.__file__}"
    for module in pkgutil.walk_packages(coord.__path__, "coord."):
        try:
            import_module(module.name)
        except ModuleNotFoundError as error:
            # Integrations with libraries that the application brings.
            if not module.name.startswith(("coord.fencing.", "coord.testing")):
                raise
            print(f"not imported: {module.name} needs {error.name}")


async def coordctl(cluster: LocalCluster, *arguments: str) -> str:
    command = (str(PROGRAMS / "coordctl"), "--config", str(cluster.config), *arguments)
    process = await spawn(*command, log=cluster.folder / "coordctl.log", pipe=True)
    output, _ = await process.communicate()
    assert process.returncode == 0, f"coordctl {arguments} failed: {output.decode()}"
    return output.decode()


async def check_http(cluster: LocalCluster, tls: coord.Tls) -> None:
    context = ssl.create_default_context(cafile=tls.ca)
    async with aiohttp.ClientSession(raise_for_status=True) as session:
        for path, expected in (("/", "<html"), ("/metrics", "coord_")):
            async with session.get(
                f"https://{cluster.running[0].http}{path}", ssl=context
            ) as response:
                assert expected in await response.text(), path


async def check_failovers(cluster: LocalCluster, tls: coord.Tls) -> None:
    """The role moves from a member to a program under the agent, and back after a node has died."""
    config, term_file = cluster.folder / "agent.toml", cluster.folder / "term"
    config.write_text(AGENT.format(tls=tls, endpoints=json.dumps(cluster.endpoints)))
    async with coord.Member("payments", "sdk", endpoints=cluster.endpoints, tls=tls) as member:
        first = await member.until_primary()
        agent = await spawn(
            *(str(PROGRAMS / "coord-agent"), "--config", str(config), "--"),
            *("sh", "-c", f'echo "$COORD_TERM" >{term_file}; exec sleep {TIMEOUT_S}'),
            log=cluster.folder / "agent.log",
        )
        try:
            while "agent" not in await coordctl(cluster, "member", "list", "payments"):
                assert agent.returncode is None, "the agent has exited"
            await coordctl(cluster, "switchover", "payments")
            while not (term_file.exists() and term_file.read_text()):  # noqa: ASYNC110
                await asyncio.sleep(0.05)
            assert int(term_file.read_text()) > first.term
            assert not member.is_primary()
            assert "agent" in await coordctl(cluster, "status")
            json.loads(await coordctl(cluster, "-o", "json", "history", "payments"))
            await cluster.kill(await cluster.leader())
            await cluster.ready()
        finally:
            if agent.returncode is None:
                agent.terminate()
        assert await agent.wait() == 0
        assert (await member.until_primary()).term > int(term_file.read_text())


async def check(folder: Path) -> None:
    certs = folder / "certs"
    ca = create_authority(certs)
    for node in ("n1", "n2", "n3"):
        issue(certs, node, hosts=["127.0.0.1"])
    cert, key = issue(certs, "admin", kind="client")
    tls = coord.Tls(ca=ca, cert=cert, key=key)
    cluster = LocalCluster(folder, security=SECURITY, credentials=tls.credentials())
    async with asyncio.timeout(TIMEOUT_S), cluster:
        await check_http(cluster, tls)
        await check_failovers(cluster, tls)


def main() -> None:
    print_versions()
    import_everything()
    with tempfile.TemporaryDirectory() as name:
        folder = Path(name)
        try:
            asyncio.run(check(folder))
            assert not any("Traceback" in log.read_text() for log in folder.glob("*.log"))
        except BaseException:
            for log in sorted(folder.glob("*.log")):
                print(f"--- {log.name}", *log.read_text().splitlines()[-30:], sep="\n")
            raise


if __name__ == "__main__":
    main()

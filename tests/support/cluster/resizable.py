"""A cluster of real nodes that can grow and shrink."""

import asyncio
import sys
from pathlib import Path

from google.protobuf import json_format

from coord.api.v1 import admin_pb2
from coord.daemon.local import LocalCluster, spawn
from tools.polling import eventually

TIMEOUT_S = 60


class ResizableCluster(LocalCluster):
    """A cluster whose membership changes. Each new node gets its own configuration file."""

    def __init__(self, folder: Path) -> None:
        super().__init__(folder)
        self.added: dict[str, asyncio.subprocess.Process] = {}
        self.addresses = {
            name: (node.peer, node.api, node.http) for name, node in self.nodes.items()
        }
        ports = iter(self.spare_ports)
        for name in ("n4", "n5"):
            self.addresses[name] = tuple(f"127.0.0.1:{next(ports)}" for _ in range(3))

    async def coordctl(self, *arguments: str) -> str:
        """Runs `coordctl` with all endpoints, including stopped nodes, and returns its output."""
        apis = ",".join(api for _, api, _ in self.addresses.values())
        process = await asyncio.create_subprocess_exec(
            *(sys.executable, "-c", "from coord.cli.main import main; main()"),
            *("--endpoints", apis, "--timeout", "30s"),
            *arguments,
            stdout=asyncio.subprocess.PIPE,
            stderr=asyncio.subprocess.STDOUT,
        )
        output, _ = await process.communicate()
        assert process.returncode == 0, output.decode()
        return output.decode()

    async def make_leader(self, name: str) -> None:
        """Tries again if another node wins the election."""
        command = ("node", "transfer-leader", name)
        await eventually(lambda: self.coordctl(*command), ignoring=(AssertionError,))

    async def add(self, name: str) -> None:
        peer, api, http = self.addresses[name]
        await self.coordctl("node", "add", name, "--peer", peer, "--api", api, "--http", http)
        await self.join(name)

    async def join(self, name: str) -> None:
        peer, api, http = self.addresses[name]
        config = self.folder / f"{name}.toml"
        text = self.config.read_text()
        if f'name = "{name}"' not in text:
            text += f'[[node]]\nname = "{name}"\npeer = "{peer}"\napi = "{api}"\nhttp = "{http}"\n'
        config.write_text(text)
        self.added[name] = await spawn(
            *(sys.executable, "-m", "coord.daemon.main", "--config", str(config)),
            *("--node", name),
            log=self.folder / f"{name}.log",
        )

    async def list_nodes(self) -> admin_pb2.GetStatusResponse:
        response = admin_pb2.GetStatusResponse()
        return json_format.Parse(await self.coordctl("node", "list", "-o", "json"), response)

    async def until_voting(self, *names: str) -> None:
        async with asyncio.timeout(TIMEOUT_S):
            while True:
                roles = {node.name: node.role for node in (await self.list_nodes()).nodes}
                if roles.keys() == set(names) and set(roles.values()) <= {"leader", "follower"}:
                    return
                await asyncio.sleep(0.1)

    async def __aexit__(self, *error: object) -> None:
        for process in self.added.values():
            if process.returncode is None:
                process.kill()
                await process.wait()
        await super().__aexit__(*error)  # type: ignore[arg-type]

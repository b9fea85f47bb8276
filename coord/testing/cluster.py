"""A real cluster for tests, with a blocking interface that does not depend on an event loop."""

import asyncio
import json
import subprocess
import tempfile
import threading
from asyncio.tasks import sleep
from collections.abc import Callable, Coroutine, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from pathlib import Path
from typing import Any, Self, TypeVar

import grpc

from coord.api.v1 import admin_pb2, admin_pb2_grpc
from coord.client.locks.connections import connections
from coord.config import parse
from coord.daemon.local import CALL_S, POLL_S, START_S, LocalCluster
from coord.errors import InvalidArgument, Unavailable
from coord.testing.real_time import real_grpc_deadlines, real_loop_timers

Result = TypeVar("Result")

NODES_MAX = 5
"""The ports of more nodes do not fit in the block that `LocalCluster` reserves."""


class Cluster:
    """Nodes n1, n2, ... as processes on free loopback ports, for the duration of a `with` block.

        with coord.testing.Cluster(groups=["jobs"]) as cluster:
            with coord.sync.Member("jobs", "a", endpoints=cluster.endpoints) as member:
                member.until_primary()
                cluster.kill(cluster.leader())

    Entering returns when the groups exist. Leaving kills the nodes; on Linux, so does the death of
    this process. The methods block, so an async test whose members must keep their leases meanwhile
    calls them through `asyncio.to_thread`.
    """

    def __init__(
        self,
        *,
        nodes: int = 3,
        groups: Sequence[str] = ("payments",),
        settings: str = "",
        folder: str | Path | None = None,
    ) -> None:
        """`groups` are created with default settings. `settings` is appended to cluster.toml, for
        example a [timing] section or further [[group]] sections. `folder` keeps the configuration,
        data and logs; by default it is temporary."""
        if not 1 <= nodes <= NODES_MAX:
            raise InvalidArgument(f"a test cluster has 1 to {NODES_MAX} nodes, not {nodes}")
        names = [groups] if isinstance(groups, str) else groups
        sections = [f"[[group]]\nname = {json.dumps(name)}\n" for name in names]
        self._settings = "\n".join([*sections, settings])
        self._size = nodes
        self._folder = folder
        self._local: _Nodes | None = None

    @property
    def endpoints(self) -> list[str]:
        """The gRPC address of each node."""
        return self._require_started().endpoints

    @property
    def nodes(self) -> list[str]:
        """The names of all nodes, in the order of `endpoints`."""
        return list(self._require_started().nodes)

    @property
    def folder(self) -> Path:
        """Holds cluster.toml and the logs n1.log, n2.log, ..."""
        return self._require_started().folder

    def leader(self) -> str:
        """Waits until a majority of the nodes has a leader, and returns its name."""
        return self._run(self._require_started().leader())

    def kill(self, node: str) -> None:
        """Ends a node with SIGKILL."""
        self._run(self._require_node(node).kill(node))

    def stop(self, node: str) -> None:
        """Shuts a node down gracefully."""
        self._run(self._require_node(node).stop(node))

    def start(self, node: str) -> None:
        """Restarts a node with its data. If a majority is then running, waits until all running
        nodes have the same leader."""
        local = self._require_node(node)
        _refuse_mocks()
        self._run(local.start(node))
        if len(local.running) > self._size // 2:
            self._run(local.ready())

    def __enter__(self) -> Self:
        if self._local is not None:
            raise InvalidArgument("this cluster is already running: create another one")
        _refuse_mocks()
        with ExitStack() as stack:
            stack.enter_context(real_loop_timers)
            stack.enter_context(real_grpc_deadlines)
            folder = self._folder or stack.enter_context(
                tempfile.TemporaryDirectory(prefix="coord-")
            )
            # One thread starts all nodes and outlives them: Linux kills them when it ends.
            self._thread = stack.enter_context(ThreadPoolExecutor(1, "coord-test-cluster"))
            self._runner = asyncio.Runner(loop_factory=asyncio.new_event_loop)
            stack.callback(lambda: self._thread.submit(self._runner.close).result())
            local = _Nodes(Path(folder).absolute(), nodes=self._size, settings=self._settings)
            stack.callback(lambda: self._run(local.close()))
            connections.forget_clusters(local.endpoints)
            stack.callback(connections.forget_clusters, local.endpoints)
            config = parse(local.config.read_text(), local.config)
            self._run(local.__aenter__())
            self._run(local.wait_for_groups([name for name, _ in config.groups]))
            self._local, self._cleanup = local, stack.pop_all()
        return self

    def __exit__(self, *exception: object) -> None:
        self._local = None
        self._cleanup.close()

    def _run(self, work: Coroutine[Any, Any, Result]) -> Result:
        return self._thread.submit(self._runner.run, work).result()

    def _require_started(self) -> "_Nodes":
        if self._local is None:
            raise Unavailable("the cluster is not running: use it inside `with`")
        return self._local

    def _require_node(self, node: str) -> "_Nodes":
        if node not in self.nodes:
            raise InvalidArgument(f"there is no node '{node}': choose from {', '.join(self.nodes)}")
        return self._require_started()


def _refuse_mocks() -> None:
    for module, name in (threading, "Thread"), (subprocess, "Popen"):
        found = getattr(module, name)
        is_spy = getattr(found, "_mock_wraps", None) or getattr(found, "side_effect", None)
        if hasattr(found, "mock_calls") and not is_spy:
            raise InvalidArgument(
                f"a node cannot start while {module.__name__}.{name} is a mock: start it first, "
                f"or use coord.testing.Locks or Member, which need no nodes"
            )


class _Nodes(LocalCluster):
    """Queries the nodes with blocking gRPC calls: grpc.aio logs errors if a second event loop uses
    it beside the test's own."""

    async def status(self, name: str) -> admin_pb2.GetStatusResponse | None:
        request = admin_pb2.GetStatusRequest()
        return await self._call(name, lambda stub: stub.GetStatus(request, timeout=CALL_S))

    async def wait_for_groups(self, groups: Sequence[str]) -> None:
        """The first leader creates the configured groups shortly after its election."""
        try:
            async with asyncio.timeout(START_S):
                for group in groups:
                    while not await self._has_group(group):
                        await sleep(POLL_S)
        except TimeoutError:
            raise Unavailable(
                f"the groups were not created within {START_S:g} s; see the logs in {self.folder}"
            ) from None

    async def _has_group(self, group: str) -> bool:
        request = admin_pb2.GetGroupRequest(name=group)
        return bool(await self._call("n1", lambda stub: stub.GetGroup(request, timeout=CALL_S)))

    async def _call(self, name: str, method: Callable[[Any], Result]) -> Result | None:
        options = [("grpc.enable_http_proxy", 0), ("grpc.use_local_subchannel_pool", 1)]
        with grpc.insecure_channel(self.nodes[name].api, options) as channel:
            try:
                return await asyncio.to_thread(method, admin_pb2_grpc.AdminServiceStub(channel))
            except grpc.RpcError:
                return None

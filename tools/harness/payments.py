"""The payment example on this machine: three nodes, three gateways, a ledger and clients.

Each is a separate process on its own ports. All files are in one directory.
"""

import asyncio
import json
import sqlite3
import sys
import time
from contextlib import AsyncExitStack, closing
from pathlib import Path
from types import TracebackType
from typing import NamedTuple, Self

import grpc.aio

import coord
from coord.api.v1 import admin_pb2, admin_pb2_grpc
from coord.daemon.local import LOOPBACK, NO_PROXY, LocalCluster, spawn
from tools.harness.ownership import Claim, overlaps, read_claims
from tools.harness.processes import COORDCTL, running

LEASE_MS = 1000
SETTINGS = f'[[group]]\nname = "payments"\nlease = "{LEASE_MS}ms"\n'
GATEWAYS = ("gateway-1", "gateway-2", "gateway-3")
EXAMPLE = "examples.payments"
TIMEOUT_S = 30.0
"""For steps that take a second or two on an idle machine."""
STALE_NS = 200_000_000
"""A claim that was not updated for this long has ended, or its gateway hangs."""
POLL_S = 0.01


class PrimaryClaim(NamedTuple):
    gateway: str
    claim: Claim


class Accounts(NamedTuple):
    """The acknowledged payments compared with the ledger."""

    acknowledged: int
    lost: int
    duplicated: int


class Call(NamedTuple):
    """One payment as its client saw it."""

    failed: int
    """Requests that failed. Only a client that retries can have several."""
    wait_ms: float


class PaymentService:
    def __init__(self, folder: Path, cluster: LocalCluster | None = None) -> None:
        self.folder = folder
        self.cluster = cluster or LocalCluster(folder / "coord", settings=SETTINGS)
        self.acknowledged: list[str] = []
        self.calls: list[Call] = []
        self.gateways: dict[str, asyncio.subprocess.Process] = {}
        self._customers: asyncio.subprocess.Process | None = None
        self._reader: asyncio.Task[None] | None = None
        self._router_address = ""
        self._stack = AsyncExitStack()

    async def __aenter__(self) -> Self:
        async with AsyncExitStack() as stack:
            await stack.enter_async_context(self.cluster)
            stack.push_async_callback(self._close)
            for name in GATEWAYS:
                await self.start_gateway(name)
            await self.wait_until_healthy()
            self._stack = stack.pop_all()
        return self

    async def __aexit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        trace: TracebackType | None,
    ) -> None:
        await self._stack.aclose()

    async def start_gateway(self, name: str) -> None:
        self.gateways[name] = await self._run(
            "gateway", name, f"--ledger={self.ledger}", f"--claims={self._claims(name)}"
        )

    async def start_router(self) -> None:
        """Start a router, and wait until it accepts connections. It needs HAProxy."""
        port = self.cluster.spare_ports[0]
        self._router_address = f"{LOOPBACK}:{port}"
        router = running(
            *(*COORDCTL, "router", "payments", "--listen", self._router_address),
            *("--state", str(self.folder / "router")),
            log=self.folder / "router.log",
            port=port,
            endpoints=self.cluster.endpoints,
        )
        await self._stack.enter_async_context(router)

    async def start_clients(self) -> None:
        """Start the clients, which pay until `stop_clients`.

        With a router they are plain HTTP clients. Otherwise they follow a watch, and retry.
        """
        program = ("callers", self._router_address) if self._router_address else ("customers",)
        self._customers = await self._run(*program, pipe=True)
        self._reader = asyncio.create_task(self._read_acknowledgements(self._customers))

    async def stop_clients(self) -> None:
        """Stop the clients after their payments in progress."""
        if self._customers and self._reader:
            self._customers.terminate()
            async with asyncio.timeout(TIMEOUT_S):
                await self._reader

    async def switchover(self) -> None:
        async with grpc.aio.insecure_channel(self.cluster.endpoints[0], NO_PROXY) as channel:
            request = admin_pb2.SwitchoverRequest(group="payments")
            await admin_pb2_grpc.AdminServiceStub(channel).Switchover(request, timeout=TIMEOUT_S)

    async def kill_gateway(self, name: str) -> None:
        """Send SIGKILL and wait for the process to exit."""
        self.gateways[name].kill()
        await self.gateways[name].wait()

    def alive(self, name: str) -> bool:
        return name in self.gateways and self.gateways[name].returncode is None

    @property
    def ledger(self) -> Path:
        return self.folder / "payments.db"

    def claims(self) -> dict[str, list[Claim]]:
        return {
            name: read_claims(self._claims(name))
            for name in GATEWAYS
            if self._claims(name).exists()
        }

    def primary(self, after_term: int = 0) -> PrimaryClaim | None:
        """Return the gateway that claims to be primary now, under a term above `after_term`."""
        cutoff_ns = time.monotonic_ns() - STALE_NS
        candidates = [
            PrimaryClaim(name, claims[-1])
            for name, claims in self.claims().items()
            if claims and self.alive(name) and claims[-1].to_ns > cutoff_ns
        ]
        candidates = [candidate for candidate in candidates if candidate.claim.term > after_term]
        return max(candidates, key=lambda candidate: candidate.claim, default=None)

    async def wait_for_primary(self, after_term: int = 0) -> PrimaryClaim:
        """Wait for a primary with a term above `after_term`."""
        async with asyncio.timeout(TIMEOUT_S):
            while True:
                if found := self.primary(after_term):
                    return found
                await asyncio.sleep(POLL_S)

    async def wait_until_healthy(self) -> None:
        """Wait until all nodes agree, and the gateways are one primary and two standbys."""
        await self.cluster.ready()
        async with asyncio.timeout(TIMEOUT_S), coord.Client(self.cluster.endpoints) as client:
            while True:
                members = await client.members("payments")
                if sorted(one.role for one in members) == ["primary", "standby", "standby"]:
                    return
                await asyncio.sleep(POLL_S)

    def overlaps(self) -> int:
        return overlaps(self.claims().values())

    def booked(self) -> set[str]:
        """Return the IDs of the payments in the ledger."""
        with closing(sqlite3.connect(self.ledger)) as database:
            return {row[0] for row in database.execute("SELECT id FROM payments")}

    def accounts(self) -> Accounts:
        """Every payment has the amount 1, so the balance counts how often payments were applied."""
        with closing(sqlite3.connect(self.ledger)) as database:
            # Read both in one query, because payments may still be arriving.
            rows = database.execute(
                "SELECT id, (SELECT balance FROM account) FROM payments"
            ).fetchall()
        booked = {payment for payment, _ in rows}
        balance = rows[0][1] if rows else 0
        return Accounts(
            acknowledged=len(self.acknowledged),
            lost=len(set(self.acknowledged) - booked),
            duplicated=balance - len(booked),
        )

    def _claims(self, name: str) -> Path:
        return self.folder / f"{name}.claims"

    async def _run(
        self, program: str, *arguments: str, pipe: bool = False
    ) -> asyncio.subprocess.Process:
        log = self.folder / f"{arguments[0] if program == 'gateway' else program}.log"
        return await spawn(
            *(sys.executable, "-m", f"{EXAMPLE}.{program}", *arguments),
            log=log,
            pipe=pipe,
            endpoints=self.cluster.endpoints,
        )

    async def _read_acknowledgements(self, customers: asyncio.subprocess.Process) -> None:
        assert customers.stdout is not None
        async for line in customers.stdout:
            result = json.loads(line)
            self.calls.append(Call(result["failed"], result["ms"]))
            if result["paid"]:
                self.acknowledged.append(result["paid"])

    async def _close(self) -> None:
        if self._reader:
            self._reader.cancel()
        processes = [*self.gateways.values(), *([self._customers] if self._customers else [])]
        for process in processes:
            if process.returncode is None:
                process.kill()
        await asyncio.gather(*(process.wait() for process in processes))

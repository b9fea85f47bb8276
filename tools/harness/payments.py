"""Everything that the demonstration runs: three nodes, three gateways, a ledger and customers.

All are processes of their own, on ports of their own, with their files in one folder.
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

import coord
from coord.daemon.local import LocalCluster, spawn
from tools.harness.ownership import Claim, overlaps, read_claims

LEASE_MS = 1000
SETTINGS = f'[[group]]\nname = "payments"\nlease = "{LEASE_MS}ms"\n'
GATEWAYS = ("gateway-1", "gateway-2", "gateway-3")
EXAMPLE = "examples.payments"
TIMEOUT_S = 30.0
"""For anything that takes a second or two on an idle machine."""
SILENT_NS = 200_000_000
"""A claim not brought up to date for so long is over, or its gateway hangs."""
POLL_S = 0.01


class Reign(NamedTuple):
    gateway: str
    claim: Claim


class Accounts(NamedTuple):
    """What customers were told against what the ledger says."""

    acknowledged: int
    lost: int
    duplicated: int


class Stage:
    def __init__(self, folder: Path, cluster: LocalCluster | None = None) -> None:
        self.folder = folder
        self.cluster = cluster or LocalCluster(folder / "coord", settings=SETTINGS)
        self.acknowledged: list[str] = []
        self.gateways: dict[str, asyncio.subprocess.Process] = {}
        self._customers: asyncio.subprocess.Process | None = None
        self._listening: asyncio.Task[None] | None = None
        self._ending = AsyncExitStack()

    async def __aenter__(self) -> Self:
        async with AsyncExitStack() as ending:
            await ending.enter_async_context(self.cluster)
            ending.push_async_callback(self._close)
            for name in GATEWAYS:
                await self.start_gateway(name)
            await self.complete()
            self._ending = ending.pop_all()
        return self

    async def __aexit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        trace: TracebackType | None,
    ) -> None:
        await self._ending.aclose()

    async def start_gateway(self, name: str) -> None:
        self.gateways[name] = await self._run(
            "gateway", name, f"--ledger={self.ledger}", f"--claims={self._claims(name)}"
        )

    async def open_doors(self) -> None:
        """Customers come, and pay until `close_doors`."""
        self._customers = await self._run("customers", pipe=True)
        self._listening = asyncio.create_task(self._listen(self._customers))

    async def close_doors(self) -> None:
        """Every customer finishes the payment at hand."""
        if self._customers and self._listening:
            self._customers.terminate()
            async with asyncio.timeout(TIMEOUT_S):
                await self._listening

    async def kill_gateway(self, name: str) -> None:
        """SIGKILL, at once; returns when the process is gone."""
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

    def primary(self, after_term: int = 0) -> Reign | None:
        """Who says "I am primary" now, under a term later than this one."""
        lately = time.monotonic_ns() - SILENT_NS
        reigns = [
            Reign(name, claims[-1])
            for name, claims in self.claims().items()
            if claims and self.alive(name) and claims[-1].to_ns > lately
        ]
        reigns = [reign for reign in reigns if reign.claim.term > after_term]
        return max(reigns, key=lambda reign: reign.claim, default=None)

    async def reign(self, after_term: int = 0) -> Reign:
        """Waits until there is a primary, under a term later than this one."""
        async with asyncio.timeout(TIMEOUT_S):
            while True:
                if found := self.primary(after_term):
                    return found
                await asyncio.sleep(POLL_S)

    async def complete(self) -> None:
        """Waits until all nodes agree, and all gateways are there: a primary and its standbys."""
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
        """The payments that stand in the ledger."""
        with closing(sqlite3.connect(self.ledger)) as database:
            return {row[0] for row in database.execute("SELECT id FROM payments")}

    def accounts(self) -> Accounts:
        """Every payment is of 1, so the account holds as much as payments had an effect."""
        with closing(sqlite3.connect(self.ledger)) as database:
            # One look at both: payments may still be coming in.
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
        log = self.folder / f"{arguments[0] if arguments else program}.log"
        return await spawn(
            *(sys.executable, "-m", f"{EXAMPLE}.{program}", *arguments),
            log=log,
            pipe=pipe,
            endpoints=self.cluster.endpoints,
        )

    async def _listen(self, customers: asyncio.subprocess.Process) -> None:
        assert customers.stdout is not None
        async for line in customers.stdout:
            self.acknowledged.append(json.loads(line)["paid"])

    async def _close(self) -> None:
        if self._listening:
            self._listening.cancel()
        processes = [*self.gateways.values(), *([self._customers] if self._customers else [])]
        for process in processes:
            if process.returncode is None:
                process.kill()
        await asyncio.gather(*(process.wait() for process in processes))

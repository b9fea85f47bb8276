"""A PostgreSQL primary's monitor with an imitated server, standbys and nodes, in simulated time."""

import asyncio
from dataclasses import dataclass, replace
from types import SimpleNamespace
from unittest.mock import Mock

from coord.agent.databases import signs
from coord.agent.databases.lineage.group_record import GroupState
from coord.agent.databases.lineage.rules import LineageRecord
from coord.agent.databases.postgres.replication import commit_waits, primary, slots, verify
from coord.agent.databases.postgres.server.local import NO_STANDBY, slot_of
from coord.agent.databases.postgres.server.state import STATE
from coord.agent.databases.replication.history import History
from coord.agent.databases.replication.leaving import LeavingStandby
from coord.agent.databases.settings import SynchronousMode
from coord.agent.databases.signs import Sign, Signs
from coord.client.records import MemberStatus
from coord.core.replication import Replication, ReplicationState, SyncMode
from coord.errors import OutcomeUnknown

OTHER_JOBS = ("_release_rows", "_maintain_roles", "_check_archive", "_maintain_subscriptions")


@dataclass
class Standby:
    has_session: bool = True
    has_sender: bool = True
    confirms: bool = True
    nosync: bool = False
    flushed: int = 0


async def nothing(*_):
    return None


async def agree():
    return True


class Group:
    """The primary `a`. It fails the test if the record promises a commit that standbys lack."""

    def __init__(self, monkeypatch, mode="on", count=0, quorum=0):
        self.standbys = {"b": Standby(), "c": Standby()}
        self.record = LineageRecord(promotable=("a",))
        self.in_doubt = 0
        """So many of the next changes of the list take effect, but get no answer."""
        self.wal = 1
        self.cycles = 0
        self._mode, self._count, self._quorum = SynchronousMode[mode.upper()], count, quorum
        self._written = self._loaded = ((), 0)
        """The awaited standbys and the slack: in the server's files, and in effect."""
        self._waiting = set()
        """The positions of the commits that wait."""
        self._acknowledged = []
        """For each commit, the standbys that had it at that time, and its position."""
        self._monitor = None
        self._now_s = asyncio.get_running_loop().time
        session = SimpleNamespace(query=self._query, close=lambda: None, connected=False)
        monkeypatch.setattr(signs, "monotonic_s", self._now_s)
        monkeypatch.setattr(primary, "SqlSession", lambda _: session)
        monkeypatch.setattr(primary, "data_version", lambda _: 16)
        monkeypatch.setattr(primary, "PostgresCancellations", lambda _: Mock(run=nothing))
        for job in (*OTHER_JOBS, "_measure"):
            monkeypatch.setattr(primary.PrimaryMonitor, job, nothing)

    # ---- what a test does and sees ----

    async def start_agent(self, *, server_runs=False):
        """A new agent, which knows only the record."""
        if self._monitor:
            self._monitor.stop()
        self.signs, self.leaving = Signs(), LeavingStandby(self._mode is SynchronousMode.STRICT)
        self.signs.begin()
        monitor = self._monitor = primary.PrimaryMonitor(self._context(), Mock())
        state = GroupState("db", self.record.promotable, self.record)
        await monitor.claim(state, "db", History(), runs=server_runs)
        if not server_runs:
            await monitor.write_settings()
            await self._reload()
        await monitor.start()

    async def restart_server(self):
        """Within its term, so the monitor continues."""
        self._monitor.stop()
        await asyncio.sleep(5)
        self.signs.note()
        await self._monitor.start()

    def change(self, name, **fields):
        standby = self.standbys.setdefault(name, Standby())
        if fields.get("has_sender", standby.has_sender) != standby.has_sender:
            self.signs.note()  # As the probe of the server would.
        self.standbys[name] = replace(standby, **fields)
        self._replicate()

    async def commit(self):
        """Returns how many seconds it has waited."""
        began_s, position = self._now_s(), self._write_wal()
        self._waiting.add(position)
        self._replicate()
        while position in self._waiting:
            assert self._now_s() < began_s + 60, "the commit waits for ever"
            await asyncio.sleep(0.05)
        return self._now_s() - began_s

    async def rest(self):
        """Waits until the monitor has seen everything, and runs no more than its rare cycles."""
        await asyncio.sleep(10)
        before = self.cycles
        await asyncio.sleep(signs.REST_S)
        assert self.cycles - before <= 2, "it does not rest"

    @property
    def lists(self):
        """The promotable standbys, and those that commits wait for."""
        return "".join(sorted(self.record.promotable[1:])), "".join(sorted(self._loaded[0]))

    # ---- the server ----

    def _write_wal(self):
        self.wal += 2
        self.signs.note(Sign.WORK)
        return self.wal

    def _replicate(self):
        for one in self.standbys.values():
            if one.has_sender and one.confirms:
                one.flushed = self.wal
        names, slack = self._loaded
        needed = max(len(names) - slack, self._mode is SynchronousMode.STRICT)
        for position in sorted(self._waiting):
            holders = {name for name, one in self.standbys.items() if one.flushed >= position}
            if len(holders & set(names) & self._senders.keys()) >= needed:
                self._waiting.remove(position)
                self._acknowledged.append((holders, position))
        self._check_record()

    def _check_record(self):
        for holders, position in self._acknowledged:
            holders |= {name for name, one in self.standbys.items() if one.flushed >= position}
            lacking = set(self.record.promotable[1:]) - holders
            assert len(lacking) <= self.record.slack, f"{lacking} lack an acknowledged commit"

    @property
    def _senders(self):
        return {name: one for name, one in self.standbys.items() if one.has_sender}

    def _configure(self, names, slack):
        self._written = tuple(names), slack

    async def _reload(self):
        self._loaded = self._written
        self.signs.note()
        self._replicate()

    async def _query(self, query, *_):
        (names, slack), senders = self._loaded, self._senders
        match query:
            case primary.STANDBYS:
                self.cycles += 1
                return [
                    (slot_of(name), one.flushed, "sync" if name in names else "async")
                    for name, one in senders.items()
                ]
            case primary.LISTED_SENDERS:
                return [(slot_of(name),) for name in names if name in senders]
            case commit_waits.WAITS:
                return sorted(self._waiting)[:1]
            case slots.SLOTS:
                return [
                    (slot_of(name), False, True, 1, False, False, False, False, ord(name))
                    for name in senders
                ]
            case verify.EFFECTIVE:
                strict = [NO_STANDBY] * (self._mode is SynchronousMode.STRICT)
                listed = [*map(slot_of, names)] or strict
                text = f"{'ANY' if slack else 'FIRST'} {len(listed) - slack} ({', '.join(listed)})"
                return [
                    ("synchronous_standby_names", text if listed else "", "file"),
                    ("synchronous_commit", "on", "file"),
                ]
        if query == STATE:
            return [(False, self.wal, None, self.wal, False, False, "", False, False, 0, 1, "")]
        if query == commit_waits.END_OF_RECORD or (query == primary.WAKE_COMMITS and self._waiting):
            self._write_wal()
            self._replicate()
        return []

    # ---- the nodes ----

    async def _members(self, _):
        streaming = Replication(state=ReplicationState.STREAMING, sync=SyncMode.ASYNC)
        return [
            MemberStatus(
                member=name,
                role="standby",
                state="live" if one.has_session else "lost",
                replication=replace(streaming, can_sync=not one.nosync)
                if one.has_session and one.has_sender
                else None,
            )
            for name, one in self.standbys.items()
        ]

    async def _refresh(self, *_, promotable=None, slack=0, **__):
        if promotable is not None:
            self.record = LineageRecord(promotable=promotable, slack=slack)
            self._check_record()
            if self.in_doubt:
                self.in_doubt -= 1
                raise OutcomeUnknown("no answer")

    def _context(self):
        async def write(change):
            change()

        settings = SimpleNamespace(
            synchronous_mode=self._mode,
            synchronous_count=self._count,
            synchronous_quorum=self._quorum,
            synchronous_regions=None,
        )
        server = SimpleNamespace(
            settings=settings,
            data=None,
            query=self._query,
            reload=self._reload,
            configure_primary=self._configure,
            configuration=SimpleNamespace(fingerprint=str, altered=dict),
            marked=lambda _: False,
        )
        group_record = SimpleNamespace(
            client=SimpleNamespace(members=self._members),
            failsafe=SimpleNamespace(offline=False),
            leaving=self.leaving,
        )
        return SimpleNamespace(
            identity=SimpleNamespace(id="a", group="g"),
            server=server,
            group_record=group_record,
            lineage=SimpleNamespace(open=self._refresh, refresh=self._refresh, is_recorded=True),
            clock=SimpleNamespace(node_ms=lambda: round(self._now_s() * 1000)),
            set_not_serving=lambda _: None,
            volumes=SimpleNamespace(may_drop_standby=agree),
            signs=self.signs,
            write=write,
        )

"""When nightly backups are taken, copied, deleted and warned of, with a scripted clock."""

import asyncio
import shutil
import threading
import time
from datetime import UTC, datetime
from types import SimpleNamespace

import pytest

from coord.agent.backups import rules, scheduler, worker
from coord.agent.backups.settings import BackupSettings
from coord.agent.backups.store import BackupStore
from coord.agent.config.load import load
from coord.api.v1 import types_pb2
from coord.cli.output.database_backups import format_database_backups
from coord.core.backup_names import backup_name
from coord.errors import ConfigError, CoordError, Unavailable
from coord.server.admin.diagnostics import add_diagnostics
from coord.sqldump import spool
from coord.wire.diagnostics import bounded

DAY = rules.DAY_S
NOON = int(datetime(2027, 1, 6, 12).timestamp())


class Member:
    """Stands for the clock, the programs and the other members."""

    def __init__(self, directory, monkeypatch, **settings):
        self.directory, self.wall, self.steady = directory, NOON, 1000
        self.size, self.failure, self.copy_failure, self.others = 100, "", "", []
        self.attempts, self.copied = 0, []
        monkeypatch.setattr(scheduler, "others_backups", self.ask)
        backup = BackupSettings(
            directory=directory, hour=3, minute=0, keep=3, timeout_ms=1, **settings
        )
        store = BackupStore(directory, "a", lambda _: None)
        self.scheduler = scheduler.BackupScheduler(backup, None, store, self, self)
        self.scheduler.set_serving(True)

    def wall_ms(self):
        return self.wall * 1000

    def member_ms(self):
        return self.steady * 1000

    def interrupt(self):
        self.is_interrupted = True

    async def ask(self, *_):
        if self.others is None:
            raise Unavailable("no node answers")
        return self.others

    async def back_up(self, folder):
        self.attempts += 1
        (folder / "orders.dump").write_bytes(bytes(self.size))
        if self.failure:
            raise CoordError(self.failure)

    async def copy(self, folder):
        if self.copy_failure:
            raise CoordError(self.copy_failure)
        self.copied.append(folder.name)

    async def after(self, *delays):
        for seconds in delays:
            self.wall, self.steady = self.wall + seconds, self.steady + seconds
            await self.scheduler.step()

    def names(self):
        return sorted(one.name for one in self.directory.iterdir())

    def warnings(self):
        return [str(one) for one in self.scheduler.warnings()]


@pytest.fixture
def member(tmp_path, monkeypatch):
    return Member(tmp_path, monkeypatch)


async def test_a_missed_night_is_made_up_once(member):
    await member.after(1)
    assert member.attempts == 0
    await member.after(59, 60, 14 * 3600)
    assert member.names() == [backup_name(NOON + 60)]
    await member.after(3600, 60, 5 * DAY, 60)
    assert (member.attempts, member.warnings()) == (3, [])


async def test_it_sleeps_until_the_next_attempt_or_minute(member, monkeypatch):
    async def sleep(_, seconds):
        sleeps.append(seconds)
        member.wall, member.steady = member.wall + int(seconds), member.steady + seconds
        member.failure = "" if member.attempts else "locked"
        if len(sleeps) == 4:
            raise asyncio.CancelledError

    sleeps = []
    monkeypatch.setattr(scheduler, "wait_at_most", sleep)
    with pytest.raises(asyncio.CancelledError):
        await asyncio.wait_for(member.scheduler.run(), 30)
    assert (sleeps, member.names()) == ([10, 30, 20, 60], [backup_name(NOON + 40)])


async def test_a_standby_takes_none(member):
    member.scheduler.set_serving(False)
    await member.after(60, DAY)
    assert (member.attempts, member.warnings(), member.is_interrupted) == (0, [], False)


@pytest.mark.parametrize("later", [[], None], ids=["host lost", "nodes down"])
async def test_a_new_primary_relies_on_a_backup_while_its_host_reports_it(member, later):
    member.others = [NOON - 3600]
    await member.after(60, 3600)
    assert member.attempts == 0
    member.others = later
    await member.after(3600, 1)
    assert member.attempts == 1


async def test_failures_remove_nothing_and_are_warned_of_until_a_success(member):
    await member.after(60, DAY, DAY)
    good, member.failure = member.names(), "no room"
    await member.after(15 * 3600, 10)
    assert (member.attempts, member.warnings()) == (4, [])
    await member.after(30, 60, *[DAY] * 9)
    assert (member.names(), member.warnings()) == (good, ["the backup is overdue: no room"])
    member.failure = ""
    await member.after(3600)
    assert (member.names()[:2], member.warnings()) == (good[1:], [])


@pytest.mark.parametrize(("age", "warned"), [(None, False), (DAY, False), (3 * DAY, True)])
async def test_the_first_failure_is_warned_of_only_if_the_newest_is_old(member, age, warned):
    member.others, member.failure = [NOON - age] if age else [], "broken"
    await member.after(1)
    assert not member.warnings()
    await member.after(60)
    assert bool(member.warnings()) == warned


async def test_a_directory_that_hangs_is_warned_of(member, monkeypatch):
    await member.after(60)
    answers = threading.Event()
    monkeypatch.setattr(BackupStore, "read", lambda _: answers.wait() and {})
    step = asyncio.create_task(member.after(60))
    await asyncio.sleep(0)
    try:
        member.steady += 3 * 3600
        assert not member.warnings()
        member.wall += DAY
        assert member.warnings() == [f"the backup is overdue: {member.directory} does not answer"]
    finally:
        answers.set()
        await step


async def test_a_former_primary_deletes_all_but_its_newest(member):
    (member.directory / "notes").mkdir()
    await member.after(60, DAY, DAY)
    names = member.names()
    member.scheduler.set_serving(False)
    await member.after(30 * DAY)
    assert member.names() == names
    member.others = [member.wall - days * DAY for days in range(3)]
    await member.after(3600)
    assert member.names() == names[2:]


async def test_dumps_of_an_emptied_database_do_not_displace_the_last_full_one(member):
    await member.after(60, DAY)
    last, member.size = member.names()[-1], 10
    await member.after(*[DAY] * 9)
    assert (member.names()[0], len(member.names())) == (last, 4)


@pytest.mark.parametrize("jump", [400 * DAY, -400 * DAY])
async def test_a_jump_of_the_clock_neither_empties_the_directory_nor_ends_backups(member, jump):
    await member.after(60, DAY, DAY)
    before = member.names()
    member.wall += jump
    await member.after(60, 60)
    assert set(before[1:]) <= set(member.names())
    member.wall -= jump
    await member.after(DAY)
    assert (member.attempts, member.scheduler.report.taken_at[0].seconds) == (5, member.wall)


@pytest.mark.parametrize("start", [(3, 27), (10, 30)], ids=["spring", "autumn"])
def test_a_change_to_or_from_summer_time_leaves_one_backup_a_night(monkeypatch, start):
    first = int(datetime(2027, *start, 12, tzinfo=UTC).timestamp())
    with monkeypatch.context() as zone:
        zone.setenv("TZ", "CET-1CEST,M3.5.0,M10.5.0/3")
        time.tzset()
        moments = {rules.last_scheduled(now, 2, 30) for now in range(first, first + DAY, 600)}
    time.tzset()
    assert len(moments) == 2


async def test_a_failed_copy_is_repeated_without_another_dump(tmp_path, monkeypatch):
    member = Member(tmp_path, monkeypatch, copy_command=("cp", "{source}"))
    member.copy_failure = "unreachable"
    await member.after(60, 30, 60)
    assert member.warnings() == ["a backup is not copied: unreachable"]
    member.scheduler.set_serving(False)
    member.copy_failure = ""
    await member.after(120, 60, 60)
    assert (member.attempts, member.copied, member.warnings()) == (1, member.names(), [])


async def test_a_backup_that_the_command_moves_away_is_not_repeated(tmp_path, monkeypatch):
    async def move(folder):
        shutil.rmtree(folder)

    member = Member(tmp_path, monkeypatch, copy_command=("mv", "{source}"))
    member.copy = move
    await member.after(60, 60, 60)
    assert member.attempts == 1


async def test_the_draft_of_a_crashed_agent_is_removed(member):
    (member.directory / ".partial-a").mkdir()
    member.scheduler.set_serving(False)
    await member.after(1)
    assert member.names() == []


def test_a_dump_stops_before_the_disk_is_too_full(tmp_path, monkeypatch):
    def usage(_):
        return SimpleNamespace(total=10 << 30, free=(2 << 30) + 20 - file.stat().st_size)

    file = tmp_path / "dump"
    monkeypatch.setattr(spool.shutil, "disk_usage", usage)
    monkeypatch.setattr(spool, "PART_BYTES", 8)
    with open("/dev/zero", "rb") as source, pytest.raises(worker.GiveUp, match="too little space"):
        worker.write(source, file)
    assert (file.stat().st_size, file.stat().st_mode & 0o777) == (16, 0o600)


def test_status_shows_the_groups_newest_backup():
    group, now = types_pb2.Group(name="orders"), int(time.time())
    for name, times in (("a", [now - DAY]), ("b", [1 << 60, now - 7200]), ("c", [])):
        report = {"directory": "/b", "taken_at": [{"seconds": one} for one in times]}
        diagnostics = bounded(types_pb2.Diagnostics(database_backups=report))
        add_diagnostics(group.members.add(id=name), diagnostics)
    row = [*format_database_backups([group])][-1]
    assert row.split() == ["orders", "2", "h", "ago", f"b:/b/{backup_name(now - 7200)}"]
    assert not [*format_database_backups([types_pb2.Group(members=[{"id": "a"}])])]


@pytest.mark.parametrize(
    ("keys", "message"),
    [
        ("", "is missing"),
        ('directory = "data/x"', "inside the data directory"),
        ('directory = "b"\nat = "24:00"', "not a time of day"),
        ('directory = "b"\ncopy_command = "true"', "must contain {source}"),
        ('directory = "b"\ncopy_command = "true {source}"\ncommand = "true"', "no dump to copy"),
    ],
)
def test_bad_settings_are_refused(tmp_path, keys, message):
    text = '[member]\ngroup = "g"\nid = "a"\naddress = "a:1"\nendpoints = "127.0.0.1:1"\n'
    text += f'[postgres]\ndata = "data"\npassword_file = "password"\n[backup]\n{keys}'
    with pytest.raises(ConfigError, match=message):
        load(tmp_path / "agent.toml", for_other_host=True, text=text)

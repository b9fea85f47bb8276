"""The position in a standby's record of events."""

import asyncio
import threading
from unittest.mock import AsyncMock, Mock

from coord.agent.databases.mysql.events.scheduler import RECORD, Events, Record
from coord.agent.databases.mysql.server import binlog
from coord.agent.databases.storage import files
from tests.support.agent.mysql import mysql
from tools.polling import eventually


async def test_no_position_is_recorded_while_the_binary_log_is_replaced(tmp_path, monkeypatch):
    end = AsyncMock(return_value=binlog.Position("bin.000001", 900))
    monkeypatch.setattr(binlog, "end", end)
    server = AsyncMock(settings=mysql(tmp_path), data=tmp_path)
    server.query.return_value = []
    server.query_each.side_effect = lambda *_, endpoint="", **__: (
        [{"scheduler": "ON" if endpoint else "OFF", "read_only": int(not endpoint)}],
        [],
    )
    events = Events(Mock(server=server), Mock(node_ms=lambda: 0))
    async with events.replacing_log():
        watching = asyncio.create_task(events.on_standby("primary:3306", 1))
        await asyncio.sleep(0)
        end.return_value = binlog.Position("bin.000001", 300)
    await watching
    assert Record.decode((tmp_path / RECORD).read_text()).position == ("bin.000001", 300)


async def test_a_scheduler_that_a_client_starts_during_a_promotion_stays_on(tmp_path, monkeypatch):
    monkeypatch.setattr(binlog, "end", AsyncMock(return_value=binlog.Position("bin.000001", 4)))
    (tmp_path / RECORD).write_text(Record(scheduler=False).encode())
    server = Mock(settings=mysql(tmp_path), data=tmp_path, event_scheduler=lambda: None)
    server.query = AsyncMock(return_value=[])
    state = [{"scheduler": "ON", "read_only": 0}]
    server.query_each = AsyncMock(side_effect=[[state], [state, []]])
    control = AsyncMock(server=server)
    await Events(control, Mock(node_ms=lambda: 0)).on_primary(1)
    control.execute.assert_not_called()
    assert Record.decode((tmp_path / RECORD).read_text()).scheduler


async def test_a_cancelled_write_does_not_replace_a_later_record(tmp_path, monkeypatch):
    old, new = Record(scheduler=False), Record(scheduler=True)
    began, proceed, written = threading.Event(), threading.Event(), []

    def write(path, text, owner):
        if text == old.encode():
            began.set()
            proceed.wait(60)
        written.append(text)

    monkeypatch.setattr(files, "write", write)
    events = Events(Mock(server=Mock(settings=mysql(tmp_path), data=tmp_path)), Mock())
    first = asyncio.create_task(events._save(old))
    await eventually(began.is_set)
    first.cancel()
    second = asyncio.create_task(events._save(new))
    await asyncio.wait([second], timeout=0.05)
    proceed.set()
    await second
    assert written == [old.encode(), new.encode()]

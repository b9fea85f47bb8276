"""Events and errant transactions, with a binary log that is torn or changes meanwhile."""

import re
from types import SimpleNamespace

import pytest

from coord.agent.databases.mysql.events.scheduler import Events
from coord.agent.databases.mysql.replication.errant_transactions import ErrantTransactions
from coord.agent.databases.mysql.server import binlog
from coord.agent.databases.replication.history import History
from coord.errors import Unavailable

TORN = ("", "")


class Control:
    """A MariaDB server with one log file. Each entry of the log takes one byte."""

    def __init__(self, tmp_path, *log):
        self.server, self.data = self, tmp_path
        self.settings = None
        self.log = [("Gtid_list", "[0-1-4]"), *log]
        self.statuses = {}
        self.forgotten = []

    async def query(self, *queries):
        if queries[-1] == "SHOW BINARY LOGS":
            return [{"Log_name": "log.1", "File_size": 4 + len(self.log)}]
        if page := re.search(r"FROM (\d+) LIMIT (\d+)", queries[-1]):
            found = list(enumerate(self.log, 4))[int(page[1]) - 4 :][: int(page[2])]
            if any(entry is TORN for _, entry in found):
                raise Unavailable("Wrong offset or I/O error", errno=1220)
            return [{"Pos": at, "Event_type": k, "Info": t} for at, (k, t) in found]
        event = dict.fromkeys(("definer", "charset", "connection_collation"), "x")
        return [
            event | {"db": "shop", "name": name, "status": status, "last_ms": None}
            for name, status in self.statuses.items()
        ]

    async def query_each(self, *queries, **options):
        return [[{"File": "log.1", "Position": 4 + len(self.log)}]]

    async def execute(self, *statements):
        if isinstance(statements[-1], bytes):
            name, clause = statements[-1].decode().split()[-2:]
            self.statuses[name.strip("`")] = f"{clause}D"

    async def forget(self, errant):
        self.forgotten.append(str(errant))
        return True

    def event_scheduler(self):
        return True


def transaction(gtid, statement):
    return ("Gtid", f"GTID {gtid}"), ("Query", statement)


async def forgotten(control, applied):
    own = SimpleNamespace(applied=History.mariadb(applied))
    errant = ErrantTransactions(control, Events(control, None))
    await errant.examine(own, History.mariadb("0-1-4"), None)
    return control.forgotten


@pytest.fixture(autouse=True)
def no_record_file(monkeypatch):
    monkeypatch.setattr("coord.agent.databases.storage.files.write", lambda *_: None)


@pytest.mark.parametrize("length", [0, 14, 15, 16, 100])
async def test_a_torn_log_is_read_up_to_the_tear(tmp_path, length):
    log = [("Query", f"DO {number}") for number in range(length)]
    found = [entry async for entry in binlog.entries(Control(tmp_path, *log, TORN), None)]
    assert found[1:] == [*(binlog.Entry(*one) for one in log), binlog.UNREADABLE]


@pytest.mark.parametrize(("tail", "expected"), [((), ["0-2-5"]), ((TORN,), [])])
async def test_what_cannot_be_read_is_not_harmless(tmp_path, tail, expected):
    control = Control(tmp_path, *transaction("0-2-5", "FLUSH STATUS"), *tail)
    assert await forgotten(control, "0-1-4,0-2-5") == expected


async def test_a_log_with_transactions_that_the_primary_lacks_is_not_deleted(tmp_path):
    lost, errant = transaction("0-1-5", "DROP TABLE t"), transaction("0-2-6", "FLUSH STATUS")
    assert await forgotten(Control(tmp_path, *lost, *errant), "0-1-5,0-2-6") == []


async def test_an_event_that_is_disabled_while_events_are_started_stays_disabled(tmp_path):
    class Interrupted(Control):
        async def execute(self, *statements):
            if len(self.log) == 1:
                self.statuses["second"] = "DISABLED"
                self.log += transaction("0-1-5", "ALTER EVENT shop.second DISABLE")
            await super().execute(*statements)

    control = Interrupted(tmp_path)
    control.statuses = {"first": "ENABLED", "second": "ENABLED"}
    await Events(control, None)._start()
    assert control.statuses == {"first": "ENABLED", "second": "DISABLED"}

"""Reading a service's journal, and logging in again, with scripted connections."""

import json
from types import SimpleNamespace

import pytest

from coord.cli.commands.logs import _Printer
from coord.deployment.model import File, Host, Unit
from coord.deployment.remote import logins
from coord.deployment.remote.service_log import HostLog, ServiceLogEntry, in_order
from coord.deployment.remote.ssh import NeedsPassword

HOST = Host("n1", "n1", ())


def journal(*messages):
    """Each entry's cursor is its message."""
    rows = ({"__CURSOR": str(one), "__REALTIME_TIMESTAMP": "1", "MESSAGE": one} for one in messages)
    text = "".join(f"{json.dumps(row, ensure_ascii=False)}\n" for row in rows)
    return SimpleNamespace(call=lambda *_: text)


def read(log, *messages):
    return [entry.message for entry in log.read(journal(*messages))]


def test_no_entry_is_repeated_or_skipped():
    log = HostLog(HOST, "web", None, 2)
    assert read(log, "b", "a") == ["a", "b"]
    assert read(log, "b") == []
    assert read(log, "b", "c") == ["c"]
    assert read(log, "d") == ["d"]  # The reboot has emptied the journal.


def test_without_old_entries_the_first_new_one_is_shown():
    log = HostLog(HOST, "web", None, 0)
    assert read(log) == []
    assert read(log, "a") == ["a"]


def test_every_form_of_a_message_becomes_text():
    log = HostLog(HOST, "web", None, 9)
    assert read(log, [97, 255], ["a", [98]], None, "a\u2028b") == ["a\u2028b", "", "a\nb", r"a\xff"]


def test_a_message_cannot_pass_for_another_hosts_or_steer_the_terminal(capsys):
    _Printer(["n1"], as_json=False).print(
        [ServiceLogEntry(0, "n1", "", "", "a\x1b[2J\rb\u202e\nn2 | c\n")]
    )
    lines = [line[24:] for line in capsys.readouterr().out.splitlines()]
    assert lines == ["n1 | a?[2J b?", "n1 | n2 | c"]


def test_a_hosts_entries_keep_their_order_when_its_clock_goes_back():
    n1, n2 = (
        [ServiceLogEntry(time, "", "", "", "") for time in some] for some in ((1, 5, 2), (3, 6))
    )
    assert [entry.time_us for entry in in_order([n1, n2])] == [1, 3, 5, 2, 6]


@pytest.mark.parametrize(
    ("database", "option", "found", "path"),
    [
        ("postgres", "", "stderr log/monday.log\n", "/data/log/monday.log"),
        ("mariadb", "log-error=/var/log/orders.err", "", "/var/log/orders.err"),
        ("mysql", "log-error-verbosity=3", "", ""),
    ],
)
def test_a_servers_own_log_file_is_named(database, option, found, path):
    file = File("agent.toml", f'[{database}]\noptions = ["{option}"]'.encode())
    host = Host("n1", "n1", (Unit("agent", "db", (file,), database=database, data="/data"),))
    gaps = HostLog(host, "db", None, 1).gaps(SimpleNamespace(call=lambda *_: found))
    assert [text.split()[-1] for text in gaps] == [path] * bool(path)


def test_the_password_for_sudo_is_typed_once(monkeypatch):
    accepted, typed = ["right"], ["right", "wrong"]

    def connect(host, ask):
        while ask("Password") not in accepted:
            pass
        return SimpleNamespace(is_open=False, close=lambda: None)

    monkeypatch.setattr(logins, "SshConnection", connect)
    hosts = logins.SshLogins(lambda _: typed.pop())
    hosts.connect(HOST)
    hosts.connect(HOST)
    assert typed == []
    accepted.clear()
    with pytest.raises(NeedsPassword):
        hosts.connect(HOST, may_ask=False)

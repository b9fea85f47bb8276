"""MySQL GTID sets."""

from coord.agent.databases.replication.history import History

A, B = "3e11fa47-71ca-11e1-9e33-c80aa9429562", "4350f323-7565-4e59-8763-4b1b83a0ce0e"


def lacks(have, wanted):
    return not History.mysql(have).contains(History.mysql(wanted))


def test_transactions_are_counted_once() -> None:
    assert History.mysql("").progress == 0
    assert History.mysql(f"{A}:1-5:7,\n{B}:3").progress == 7
    assert History.mysql(f"{A}:1-5,{A}:4-6:6").progress == 6
    assert History.mysql(f"{A}:1-5:nightly:1-2,{A}:nightly:2-3").progress == 8


def test_each_of_two_servers_may_lack_something() -> None:
    one, other = f"{A}:1-5", f"{A}:1-4,{B}:1"
    assert lacks(one, other)
    assert lacks(other, one)
    assert not lacks(f"{one},{other}", one)
    assert not lacks(f"{A}:1-2,{A}:3-5", one)
    assert lacks(f"{A}:1-2:4-5", one)
    assert not lacks(one, "")
    assert lacks(one, f"{A}:nightly:1")

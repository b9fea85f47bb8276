"""Sets of transactions, as MySQL writes them."""

from coord.agent.drivers.mysql import gtids

A, B = "3e11fa47-71ca-11e1-9e33-c80aa9429562", "4350f323-7565-4e59-8763-4b1b83a0ce0e"


def test_transactions_are_counted_once() -> None:
    assert gtids.count("") == 0
    assert gtids.count(f"{A}:1-5:7,\n{B}:3") == 7
    assert gtids.count(f"{A}:1-5,{A}:4-6:6") == 6
    assert gtids.count(f"{A}:1-5:nightly:1-2,{A}:nightly:2-3") == 8


def test_each_of_two_servers_may_lack_something() -> None:
    one, other = f"{A}:1-5", f"{A}:1-4,{B}:1"
    assert gtids.lacks(one, other)
    assert gtids.lacks(other, one)
    assert not gtids.lacks(f"{one},{other}", one)
    assert not gtids.lacks(f"{A}:1-2,{A}:3-5", one)
    assert gtids.lacks(f"{A}:1-2:4-5", one)
    assert not gtids.lacks(one, "")
    assert gtids.lacks(one, f"{A}:nightly:1")


def test_a_source_s_newest_number_is_found() -> None:
    assert gtids.newest(f"{A}:1:3-4,{B}:9", A) == 4
    assert gtids.newest(f"{B}:9", A) == 0

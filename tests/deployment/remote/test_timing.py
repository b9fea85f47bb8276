"""The timing that `coordctl deploy` proposes for measured hosts."""

from types import SimpleNamespace

import pytest

from coord.config import load
from coord.config.schema import Latencies
from coord.deployment.remote.timing import measure, propose
from tests.support.directories import coordctl

SLOW = Latencies(busy_ms=600)


@pytest.fixture
def file(tmp_path):
    coordctl(tmp_path, "init shop 127.0.0.1 127.0.0.2 127.0.0.3")
    return tmp_path / "shop/cluster.toml"


def test_hosts_that_can_hold_the_defaults_keep_them(file):
    assert propose(file, Latencies(busy_ms=100, fsync_ms=20)) is None


@pytest.mark.parametrize(
    ("measured", "lease_s"),
    [
        (SLOW, 30),
        (Latencies(busy_ms=3000), 120),
        (Latencies(fsync_ms=400), 15),
        (Latencies(round_trip_ms=150), 10),
    ],
)
def test_a_proposal_is_valid_and_sufficient(file, measured, lease_s):
    proposal = propose(file, measured)
    assert not proposal.obstacle
    file.write_text(file.read_text() + proposal.section)
    timing = load(file).timing
    assert timing.lease_default_ms == 1000 * lease_s >= 7.5 * timing.election_max_ms
    assert propose(file, measured) is None


def test_more_units_on_a_slow_host_get_a_longer_election_timeout(file):
    assert [propose(file, SLOW, units).values["election_min"] for units in (1, 2, 4)] == [
        "1500ms",
        "1500ms",
        "2500ms",
    ]
    assert propose(file, Latencies(busy_ms=100), units=10) is None


@pytest.mark.parametrize(
    ("own", "obstacle"),
    [
        ("[timing]", "its own"),
        ('[[group]]\nname = "g"\nlease = "2s"', "lease is too short"),
        ('[[group]]\nname = "g"\nobjective = "5s"', "too short"),
    ],
)
def test_a_users_settings_take_precedence(file, own, obstacle):
    file.write_text(f"{file.read_text()}\n{own}\n")
    assert obstacle in propose(file, SLOW).obstacle


def test_the_slowest_host_counts_and_a_single_outlier_does_not(file):
    def host(name, output):
        return SimpleNamespace(host=SimpleNamespace(name=name), call=lambda *_: output)

    hosts = [
        host("n1", "busy 20000 900000 21000\nfsync 2000 3000 700000\nround_trip\n"),
        host("n2", "busy 20000 20000\nfsync\nround_trip 9000 4000 8000\n"),
        host("app", "busy 20000 300000 20000 310000\n"),
    ]
    assert measure(hosts, load(file)) == Latencies(busy_ms=300, fsync_ms=3, round_trip_ms=4)

"""coord.config.timing: the timing constraints and failover times."""

from collections.abc import Callable
from dataclasses import replace
from pathlib import Path

import pytest
from hypothesis import given
from hypothesis import strategies as st

from coord.config import Config, Timing, analyze_timing, check, load, timing
from coord.config.schema import Latencies
from coord.config.timing import Constraint
from coord.core.ids import GroupName
from coord.core.state import GroupSpec
from coord.engine.settings import EngineSettings
from coord.errors import ConfigError
from coord.node import heartbeats

Loader = Callable[..., Config]

SAMPLE = load(Path(__file__).parents[2] / "cluster.toml")


def lease(ms: int, **more: int) -> list[tuple[GroupName, GroupSpec]]:
    return [(GroupName("fast"), GroupSpec(lease_ms=ms, **more))]


def find_constraint(name: str, lines: tuple[Constraint, ...]) -> Constraint:
    return [line for line in lines if line.name == name][-1]


def test_the_constants_match_those_of_the_nodes() -> None:
    engine = EngineSettings()
    assert engine.append_period_ms == timing.append_period_ms(Timing())
    assert SAMPLE.timing.election_min_ms == engine.election_min_ms
    assert SAMPLE.timing.election_max_ms == engine.election_max_ms
    assert heartbeats.WINDOW_SHARE == timing.WINDOW_SHARE
    assert (heartbeats.WINDOW_MIN_MS, heartbeats.WINDOW_MAX_MS) == (
        timing.WINDOW_MIN_MS,
        timing.WINDOW_MAX_MS,
    )


def test_the_sample_s_numbers() -> None:
    found = check(SAMPLE, SAMPLE.groups)
    primary = find_constraint("one primary", found.lines)
    assert (primary.left, primary.relation, primary.right) == (
        "the primary steps down after 2970 ms",
        "<=",
        "failover starts after 3030 ms",
    )
    dies = find_constraint("coordinator dies", found.lines)
    assert dies.left == "election 450 + heartbeat 1000 + ack 95 = 1545 ms"
    assert dies.right == "lease - drift 2970 ms"
    assert found.overlap_ms == 0
    (delay,) = found.delays
    assert (delay.group, delay.lease_ms, delay.crash_ms) == (None, 3000, 3145)
    assert delay.crash_with_leader_ms == delay.crash_ms


def test_a_lease_of_one_second_outlasts_an_election() -> None:
    found = check(SAMPLE, lease(1000))
    assert found.delays[1].crash_with_leader_ms < 1300


@given(st.integers(100, 10**7), st.integers(1000, 100_000))
def test_two_primaries_never_overlap(lease_ms: int, drift_ppm: int) -> None:
    config = replace(SAMPLE, timing=Timing(max_clock_drift_ppm=drift_ppm))
    found = analyze_timing(config, lease(lease_ms))
    assert found.overlap_ms == 0
    assert find_constraint("one primary", found.lines).ok


def test_a_missing_drift_margin_is_rejected(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(timing, "expiry_wait_ms", lambda ttl_ms, drift_ppm: ttl_ms)
    assert analyze_timing(SAMPLE, ()).overlap_ms == 30
    with pytest.raises(ConfigError, match="a primary stops before it is replaced"):
        check(SAMPLE, ())


def test_a_lease_shorter_than_an_election_is_refused_with_the_numbers() -> None:
    with pytest.raises(
        ConfigError, match=r"election 450 .* must be < lease - drift 495 ms"
    ) as raised:
        check(SAMPLE, lease(500))
    assert [finding.path for finding in raised.value.findings] == ["group[fast].lease"]


def test_shorter_elections_allow_a_lease_of_300_ms() -> None:
    quick = replace(SAMPLE, timing=Timing(election_min_ms=80, election_max_ms=100))
    found = check(quick, lease(300))
    assert (found.process_died_ms, found.host_died_ms) == (50, 150)
    assert found.delays[1].crash_with_leader_ms == 350
    assert (
        find_constraint("coordinator stalls", analyze_timing(quick, lease(100)).lines).ok is False
    )


def test_an_objective_that_a_lease_cannot_keep_is_refused() -> None:
    check(SAMPLE, lease(2000, objective_ms=2500))
    with pytest.raises(ConfigError, match=r"worst failover .* must be <= objective 2500 ms"):
        check(SAMPLE, lease(2000, objective_ms=2500, hold_ms=1000))


def test_higher_latencies_violate_a_constraint() -> None:
    assert not analyze_timing(SAMPLE, ()).violations
    slow = analyze_timing(SAMPLE, (), Latencies(fsync_ms=200, round_trip_ms=80))
    assert {line.name for line in slow.violations} == {"leader heard"}


@pytest.mark.parametrize(
    ("key", "value", "message"),
    [
        ("election_min", "70ms", "append 17 + busy 40 + fsync 10 + round trip 5 = 72 ms must be"),
        ("election_max", "200ms", "must be < election_max 200 ms, so that one node usually"),
        ("election_max", "2s", "election 2050 + heartbeat 1000 + ack 95 = 3145 ms must be"),
        ("heartbeat", "1500ms", "2 * heartbeat 1500 = 3000 ms must be < lease - drift 2970 ms"),
        ("max_clock_drift", "500ppm", "1000 ppm must be <= 500 ppm"),
    ],
)
def test_a_violated_constraint_is_reported_at_its_line(
    load_config: Loader, key: str, value: str, message: str
) -> None:
    with pytest.raises(ConfigError) as raised:
        load_config(f'[timing]\n{key} = "{value}"')
    found = [finding for finding in raised.value.findings if message in finding.message]
    assert found, raised.value.message
    assert found[0].line in (20, 21)


QUICK = """[timing]
lease_default = "130ms"
heartbeat = "25ms"
election_min = "55ms"
election_max = "70ms"
"""


def test_a_very_short_lease_needs_low_assumed_latencies(load_config: Loader) -> None:
    with pytest.raises(ConfigError, match="busy 40"):
        load_config(QUICK)
    assumptions = 'assume_round_trip = "1ms"\nassume_fsync = "2ms"\nassume_busy = "20ms"\n'
    config = load_config(f'{QUICK}{assumptions}[[group]]\nname = "a"')
    assert check(config, config.groups).delays[0].crash_with_leader_ms == 145


def test_distant_regions_need_longer_election_timeouts(load_config: Loader) -> None:
    with pytest.raises(ConfigError, match="round trip 150 = 250 ms must be < election_min"):
        load_config('[timing]\nassume_round_trip = "150ms"')


@pytest.mark.parametrize(
    ("election_ms", "fsync_ms", "period_ms"),
    [(100, 5, 25), (1050, 5, 100), (9000, 5, 150), (1050, 900, 50)],
)
def test_the_leaders_heartbeats_use_only_spare_time(election_ms, fsync_ms, period_ms):
    assumed = Latencies(busy_ms=40, fsync_ms=fsync_ms, round_trip_ms=5)
    assert (
        timing.append_period_ms(Timing(election_min_ms=election_ms, assumed=assumed)) == period_ms
    )


@pytest.mark.parametrize(
    ("lease_ms", "heartbeat_ms", "total_ms", "backoff_ms"),
    [(3000, 0, 1425, 600), (3000, 1400, 1025, 512), (2000, 0, 769, 384), (1000, 0, 112, 112)],
)
def test_the_budget_is_what_an_election_leaves(lease_ms, heartbeat_ms, total_ms, backoff_ms):
    budget = timing.lease_budget(replace(SAMPLE, timing=Timing(heartbeat_ms=heartbeat_ms)))
    assert (budget.total_ms(lease_ms), budget.backoff_ms(lease_ms)) == (total_ms, backoff_ms)


def test_a_primary_reserves_an_election_with_the_largest_backoff():
    budget = timing.lease_budget(SAMPLE)
    assert budget.reserve_ms == budget.election_ms + budget.backoff_ms(3_600_000)

"""Parsing time windows and finding the first time that they allow."""

from datetime import UTC, datetime

import pytest

from coord.core.time_windows import find_allowed_time, parse_window

THURSDAY = "2026-12-17T10:00"


def first(at, within=(), blocked=()):
    """The first allowed time in ISO format, or None."""
    at_ms = int(datetime.fromisoformat(f"{at}+00:00").timestamp() * 1000)
    allowed_ms = find_allowed_time(
        at_ms, [parse_window(w) for w in within], [parse_window(b) for b in blocked]
    )
    return allowed_ms and datetime.fromtimestamp(allowed_ms / 1000, UTC).isoformat()[:16]


@pytest.mark.parametrize(
    ("within", "blocked", "expected"),
    [
        ([], [], THURSDAY),
        (["Sat 02:00-04:00"], [], "2026-12-19T02:00"),
        (["Mon-Fri 09:00-17:00"], [], THURSDAY),
        (["Sat,Sun"], [], "2026-12-19T00:00"),
        (["22:00-05:00"], [], "2026-12-17T22:00"),
        (["22:00-05:00"], ["Thu"], "2026-12-18T00:00"),
        (["Sun-Tue"], [], "2026-12-20T00:00"),
        (["Sat 02:00-04:00"], ["2026-12-19/2027-01-03"], "2027-01-09T02:00"),
        (["2027-02-03/2027-02-04"], [], "2027-02-03T00:00"),
        (["Sat 02:00-04:00"], ["Fri-Sun"], None),
        (["2020-01-01/2020-01-02"], [], None),
    ],
)
def test_the_first_allowed_time_respects_both_lists(within, blocked, expected):
    assert first(THURSDAY, within, blocked) == expected


def test_a_window_continues_past_midnight():
    assert first("2026-12-18T03:00", ["Thu 22:00-05:00"]) == "2026-12-18T03:00"
    assert first("2026-12-18T05:00", ["Thu 22:00-05:00"]) == "2026-12-24T22:00"


@pytest.mark.parametrize(
    "text",
    [
        "",
        "Someday",
        "Sat 2-4",
        "Sat 02:00-25:00",
        "Sat02:00-04:00",
        "2026-13-01/2027-01-01",
        "2027-01-02/2027-01-01",
        "02:61-03:00",
        "Sat 02:00-04:00 UTC",
    ],
)
def test_an_invalid_window_is_rejected_with_examples(text):
    with pytest.raises(ValueError, match="write for example"):
        parse_window(text)

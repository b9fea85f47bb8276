"""Durations are read as people write them and as coord prints them, but never guessed."""

import pytest
from google.protobuf.duration_pb2 import Duration
from hypothesis import given
from hypothesis import strategies as st

from coord.cli.options import parse_duration, parse_timeout
from coord.cli.output.render import format_ms
from coord.config.durations import InvalidDuration, format_duration, parse_duration_ms
from coord.core.spec import LONGEST_MS

MILLISECONDS = st.integers(0, 100_000) | st.integers(0, LONGEST_MS)
PARSERS = pytest.mark.parametrize("parse", [parse_duration_ms, parse_duration, parse_timeout])


@PARSERS
@pytest.mark.parametrize(
    ("ms", "texts"),
    [
        (0, ["0", "0s", "0 ms"]),
        (1, ["0.9 ms", "0.000000001s", "500us", "1000 µs"]),
        (1100, ["1.1s", "1.100s", "1100ms", "1s100ms"]),
        (90_000, ["90S", "1m30s", "1M30S", "1.5 min", " 1 min\u00a030 s ", "PT1M30S", "0:01:30"]),
        (1_800_000, ["30 min", "30m", "30 Minutes", "30MIN", ".5h"]),
        (5_400_000, ["1.5h", "1h 30m", "1H30M", "1 hour, 30 minutes", "1 hr and 30 mins"]),
        (1_209_600_000, ["2w", "2 weeks", "14 days", "P14D"]),
    ],
)
def test_spellings_of_a_duration(parse, ms, texts):
    assert {text: parse(text) for text in texts} == dict.fromkeys(texts, ms)


@pytest.mark.parametrize(
    ("text", "message"),
    [
        ("30", 'has no unit; write for example "30s"'),
        ("1,5h", "decimal point"),
        ("1,500ms", "decimal point"),
        ("2:30", 'write "2h30m" or "2m30s"'),
        ("1M", "minutes or months"),
        ("P1M", "is not a duration"),
        ("1 month", "no fixed length"),
        ("30s 1m", "largest first"),
        ("1h 1h", "each unit once"),
        *((text, "write for example") for text in ("", "P", "1h30", "-5s", "5 min ago", "1e3s")),
    ],
)
def test_unclear_duration_is_explained(text, message):
    with pytest.raises(InvalidDuration, match=message):
        parse_duration_ms(text)


def test_forms_that_only_the_command_line_accepts():
    assert parse_timeout("2.5") == 2500
    assert parse_duration("1 500ms") == 1500


@given(MILLISECONDS)
def test_exact_formats_read_back(ms):
    as_json = Duration(seconds=ms // 1000, nanos=ms % 1000 * 1_000_000).ToJsonString()
    for text in (format_duration(ms), as_json, f"{ms} ms"):
        assert parse_duration(text) == parse_duration_ms(text) == ms


@given(MILLISECONDS | st.floats(0, 100_000))
def test_rounded_format_reads_back(ms):
    text = format_ms(ms)
    parsed = parse_duration(text)
    assert parsed == parse_duration_ms(text)
    # The second unit is at most 1/24 of the first.
    assert abs(parsed - ms) <= max(1, ms / 24)

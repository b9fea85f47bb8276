"""Tables are aligned, at most 100 columns wide where their content allows it, and have units."""

import pytest

from coord.cli.output.render import Cell, format_ms, format_size, join_names, table


def test_columns_are_aligned_ignoring_colour_codes() -> None:
    rows = [["a", "1", Cell("fine", "green")], ["longer", "1000", "x"]]
    plain, *coloured = table(["NAME", ">N", "STATE"], rows)
    assert plain.replace("\x1b[1m", "").replace("\x1b[0m", "") == "NAME       N  STATE"
    assert coloured == ["a          1  \x1b[32mfine\x1b[0m", "longer  1000  x"]


def test_long_last_column_wraps() -> None:
    _, first, second = table(["A", "WHY"], [["a", "word " * 30]])
    assert len(first) <= 100
    assert second.startswith("   word")


@pytest.mark.parametrize(
    ("ms", "expected"),
    [
        (0, "0 ms"),
        (0.9, "0.9 ms"),
        (999, "999 ms"),
        (1000, "1 s"),
        (2480, "2.48 s"),
        (59_900, "59.9 s"),
        (73_000, "1 min 13 s"),
        (3_600_000, "1 h"),
        (443_460_000, "5 d 3 h"),
    ],
)
def test_durations_use_a_readable_unit(ms, expected) -> None:
    assert format_ms(ms) == expected


def test_sizes_and_name_lists() -> None:
    assert [format_size(0), format_size(1536), format_size(13_000_000)] == [
        "0 B",
        "1.5 KiB",
        "12 MiB",
    ]
    assert [join_names([]), join_names(["a"]), join_names("abc")] == ["", "a", "a, b and c"]

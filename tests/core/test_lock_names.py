"""The group that a string names, and the access rules that cover it."""

import re
from itertools import product
from pathlib import Path

import pytest

from coord.core.ids import NAME
from coord.core.lock_names import group_for, matches
from coord.errors import InvalidArgument

PARTS = ["a", "0", "@", "-", "/", "2F", "ü", "\n", "\udcff"]
SHORT = ["".join(parts) for size in (1, 2, 3) for parts in product(PARTS, repeat=size)]


def test_each_string_has_a_valid_group_of_its_own():
    names = [*SHORT, "\0", "u\u0308", "ü" * 256, *("a" * size for size in (128, 129, 511, 512))]
    groups = [group_for(name) for name in names]
    assert len(set(groups)) == len(names)
    for name, group in zip(names, groups, strict=True):
        assert NAME.fullmatch(group)
        assert (group == name) == bool(NAME.fullmatch(name))


def test_the_limit_counts_bytes():
    with pytest.raises(InvalidArgument, match="513 bytes") as refused:
        group_for("ü" * 256 + "a")
    assert refused.value.facts == {"field": "group"}


def test_a_rule_covers_exactly_the_strings_that_it_names():
    groups = {name: group_for(name) for name in [*SHORT, "a/" * 200, "a@2Fa"]}
    for text in [*PARTS, "a/", "a@", "a@2F", "0@", "0@-", "/a"]:
        for name, group in groups.items():
            assert matches(f"{text}*", group) == name.startswith(text), (text, name)
            assert matches(text, group) == (name == text), (text, name)
    assert not matches("*", group_for("a/"))
    assert not matches("a" * 95 + "*", group_for("a" * 94 + "/"))


def test_the_examples_of_the_protocol_hold():
    page = (Path(__file__).parents[2] / "docs/reference/protocol.md").read_text()
    examples = re.findall(r"^\| `(.+)` \| `(.+@@.+)` \|$", page, re.MULTILINE)
    assert len(examples) == 4
    assert examples == [(name, group_for(name)) for name, _ in examples]

"""The groups of an access rule."""

import pytest

from coord.config.access import covers
from coord.core.lock_names import HEAD_MAX, group_for


def test_only_a_pattern_that_can_match_no_group_gives_a_warning(load_config):
    rule = '[[access]]\nname = "a"\nrole = "member"\ngroups = ["job", "job-*", "*", "*job"]\n'
    found = [one.message for one in load_config(rule).warnings if "no group" in one.message]
    assert [message.split("'")[1] for message in found] == ["*", "*job"]


@pytest.mark.parametrize(
    ("pattern", "words"),
    [
        ("X" * HEAD_MAX + "*", ()),
        ("a" * (HEAD_MAX + 1), ()),
        ("a" * (HEAD_MAX - 2) + "/*", ("too long", "shorten")),
        ("a,b", ("no group", "omit the key")),
    ],
)
def test_a_warning_about_a_pattern_has_a_cause_and_a_remedy(load_config, pattern, words):
    rule = f'[[access]]\nname = "a"\nrole = "member"\ngroups = ["{pattern}"]\n'
    found = [str(one) for one in load_config(rule).warnings if ".groups" in str(one)]
    assert len(found) == bool(words)
    assert all(word in found[0] for word in words)


@pytest.mark.parametrize(
    ("groups", "covered"),
    [
        ([], ["job", "job/1", "/tmp"]),
        (["*"], []),
        (["job*"], ["job", "job/1"]),
        (["job", "/tmp"], ["job", "/tmp"]),
    ],
)
def test_a_rule_covers_its_names_and_prefixes(groups, covered):
    assert [one for one in ("job", "job/1", "/tmp") if covers(groups, group_for(one))] == covered

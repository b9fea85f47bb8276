"""The groups of an access rule."""


def test_only_a_pattern_that_can_match_no_group_gives_a_warning(load_config):
    rule = '[[access]]\nname = "a"\nrole = "member"\ngroups = ["job", "job-*", "*", "*job"]\n'
    found = [one.message for one in load_config(rule).warnings if "no group" in one.message]
    assert [message.split("'")[1] for message in found] == ["*", "*job"]

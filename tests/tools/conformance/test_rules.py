"""The kit's lists agree with the manual."""

import re

from tools.conformance.clients import ROOT
from tools.conformance.rules import NOT_OBSERVABLE, RULES
from tools.conformance.scenarios import SCENARIOS


def test_the_kit_has_every_rule_of_the_protocol():
    page = (ROOT / "docs/reference/protocol.md").read_text()
    section = re.sub(r"\]\(.*?\)|[`\[]", "", page.split("\n## Rules\n")[1].split("\n## ")[0])
    rules = dict(re.findall(r"^(\d+)\. \*\*(.*)", section, re.MULTILINE))
    for number, text in enumerate(re.findall(r"^- \*\*(.*)", section, re.MULTILINE), 1):
        rules[f"A{number}"] = text
    assert {rule: text[: len(RULES.get(rule, text))] for rule, text in rules.items()} == RULES


def test_each_rule_has_a_scenario_or_a_reason_for_having_none():
    observed = {rule for scenario in SCENARIOS.values() for rule in scenario.rules}
    assert observed == RULES.keys() - NOT_OBSERVABLE.keys()


def test_the_manual_lists_every_scenario_with_its_rules():
    section = (ROOT / "docs/reference/conformance.md").read_text().split("\n## Scenarios\n")[1]
    listed = dict(re.findall(r"^\| `(.*?)` \|.*\| (.*?) ?\|$", section, re.MULTILINE))
    assert listed == {name: ", ".join(scenario.rules) for name, scenario in SCENARIOS.items()}

"""Every alert and every warning code leads to a remedy in docs/how-to/remedies.md."""

import re
from pathlib import Path

import yaml

from coord.cli.main import cli
from coord.core import warnings
from coord.manual import manual_folder
from coord.manual.remedies import PAGE, read_remedies
from tools.reference.warning_codes import codes_of, describe_missing

ALERTS = Path(__file__).parents[2] / "deploy/prometheus/alerts.yml"
TEXT = (manual_folder() / PAGE).read_text()


def alerts():
    rules = (rule for one in yaml.safe_load(ALERTS.read_text())["groups"] for rule in one["rules"])
    return {rule["alert"]: rule["annotations"] for rule in rules if "alert" in rule}


def names():
    tables = (one for one in vars(warnings).values() if isinstance(one, type))
    codes = (code.name for table in tables for code in codes_of(table))
    return {*codes, warnings.UNKNOWN_CODE, *alerts()}


def test_every_code_and_alert_has_a_remedy():
    missing = sorted(names() - read_remedies().keys())
    assert not missing, "\n".join(map(describe_missing, missing))


def test_the_page_has_each_name_once_and_no_others():
    listed = re.findall(r"\*\*`(\w+)`\*\*", TEXT)
    assert [name for name in listed if listed.count(name) > 1 or name not in names()] == []


def test_every_section_has_a_name_and_all_its_parts():
    sections = set(read_remedies().values())
    assert {one.title for one in sections} == set(re.findall(r"^### (.+)", TEXT, re.M))
    for one in sections:
        parts = re.findall(r"^\*\*(\w+):\*\* ", one.text, re.M)
        assert parts == ["Impact", "Diagnosis", "Remedy"], one.title
        assert not re.search(r"^(\||```)", one.text, re.M), "coordctl help cannot format that"


def test_every_alert_points_to_its_own_remedy():
    for name, annotations in alerts().items():
        url = '{{ range query "coord:manual" }}{{ .Labels.url }}/remedies/' + name + "{{ end }}"
        found = (annotations.get("remedy"), annotations.get("runbook_url"))
        assert found == (f"coordctl help {name}", url), (
            f"give {name} these annotations:\nremedy: coordctl help {name}\nrunbook_url: '{url}'"
        )


def test_no_command_hides_a_remedy_from_help():
    assert not names() & cli.commands.keys()

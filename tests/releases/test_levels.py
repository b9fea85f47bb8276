"""Whatever a release cannot store declares a feature level above that release's, and nothing else
does. docs/development/architecture.md has the steps for adding a setting."""

import json
import os
import re
import subprocess
import sys
from dataclasses import MISSING
from typing import get_args

import pytest

from coord.core.commands import Command, PutGroup
from coord.core.levels import COMMAND_LEVELS, FEATURE_LEVEL, Since, level_of, required_level
from coord.core.spec import GROUP_SETTINGS, INT64_MAX, PROBES, GroupSpec, SettingKind
from coord.core.state import Opening
from coord.wire.commands import encode_command
from coord.wire.records import find_message_class
from tests.support.releases import stored
from tests.support.releases.formats import STORED, counterparts
from tests.support.releases.recordings import PREVIOUS

FIELDS = [
    (kind, field, hint)
    for kind, field, hint in stored.stored_fields()
    if field.name in find_message_class(kind).DESCRIPTOR.fields_by_name
]


def declaration(field):
    return field.metadata.get("since", Since())


def check_level(release, what, level, *, is_known):
    limit = release.level_in_state
    assert is_known or level > release.level, (
        f"release {release.commit} lacks {what}: declare a level above {release.level}, not {level}"
    )
    assert not is_known or level <= limit, (
        f"release {release.commit} has {what}: declare a level of at most {limit}, not {level}"
    )


def test_commands_and_fields_declare_the_level_that_introduced_them(release):
    """A new record needs no declaration: the field or command that contains it has one."""
    known = {
        new.name: {field.name for field in new.fields if field.number in old.fields_by_number}
        for old, new in counterparts(release, STORED).items()
    }
    for kind in get_args(Command):
        level = COMMAND_LEVELS.get(kind, Since()).level
        check_level(release, kind.__name__, level, is_known=kind.__name__ in known)
    for kind, field, _ in FIELDS:
        if (name := kind.__name__) in known:
            level = declaration(field).level
            check_level(release, f"{name}.{field.name}", level, is_known=field.name in known[name])


def test_every_declaration_can_be_enforced():
    assert max(since.level for since in COMMAND_LEVELS.values()) <= FEATURE_LEVEL
    for kind, field, _ in FIELDS:
        since, name = declaration(field), f"{kind.__name__}.{field.name}"
        assert max([since.level, *since.values]) <= FEATURE_LEVEL, f"{name}: raise FEATURE_LEVEL"
        if since.level and field.default_factory is MISSING:
            assert not field.default, (
                f"{name} is 0 or empty in older records: make that its default"
            )
        if kind is Opening:
            assert not since.values, f"{name} enters the log unchecked: add a new field instead"


def samples(setting):
    """Every choice, the limits of a number, and each text that is described or allowed."""
    match setting.kind:
        case SettingKind.CHOICE:
            return setting.choices.values()
        case SettingKind.FLAG:
            return False, True
        case SettingKind.TEXT:
            return re.findall(r'"([^"]*)"', setting.help) + PROBES.pattern.split("|")
    return (
        setting.minimum - 1,
        setting.minimum,
        setting.maximum,
        min(setting.maximum + 1, INT64_MAX),
    )


@pytest.mark.slow
def test_the_previous_release_treats_every_value_alike_that_its_level_allows(previous_release):
    release, entries = PREVIOUS, {}
    for setting in GROUP_SETTINGS:
        for value in samples(setting):
            spec = GroupSpec(**{setting.attribute: value})
            if required_level(spec)[0] <= release.level_in_state:
                command = PutGroup(request_id="r", name="g", spec=spec)
                entries[f"{setting.name} = {value!r}"] = encode_command(command).hex()
    output = subprocess.check_output(
        [sys.executable, "-P", stored.__file__],
        input=json.dumps(list(entries.values())).encode(),
        env={**os.environ, "PYTHONPATH": str(previous_release)},
    )
    then = json.loads(output)
    assert then["package"].startswith(str(previous_release))

    for kind, field, hint in FIELDS:
        name = f"{kind.__name__}.{field.name}"
        for value in stored.enum_values(hint) if name in then["enums"] else ():
            is_known = value in then["enums"][name]
            check_level(
                release, f"{name} = {value.name}", level_of(field, value)[0], is_known=is_known
            )
    for (what, entry), outcome in zip(entries.items(), then["outcomes"], strict=True):
        assert stored.outcome_of(entry) == outcome, (
            f"release {release.commit} treats {what} differently: declare it in `values`, with a "
            f"level above {release.level}"
        )

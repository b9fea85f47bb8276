"""docs/reference/configuration.md: cluster.toml and the settings of a group."""

import re
from collections.abc import Iterator

from coord.config.durations import format_duration
from coord.core.spec import GROUP_SETTINGS, Setting, SettingKind
from tools.reference import ROOT
from tools.reference.pages import code_list, table

SAMPLE_SETTING = re.compile(
    rf"^# ({'|'.join(setting.name for setting in GROUP_SETTINGS)}) = .*\n", re.MULTILINE
)
"""A group setting in the example. The page leaves it out, because its table has them all."""


def render() -> Iterator[str]:
    yield "## cluster.toml\n"
    yield "This example shows every key except the [group settings](#group-settings).\n"
    yield f"```toml\n{SAMPLE_SETTING.sub('', (ROOT / 'cluster.toml').read_text())}```\n"
    yield "## Group settings\n"
    yield "Each is a key of `[[group]]` and, with dashes, an option of `coordctl group create` and"
    yield "`coordctl group set`. [Failover](../explanation/failover.md) explains how they"
    yield "interact.\n"
    yield from table(
        ("setting", "type", "default", "meaning"),
        (
            (f"`{setting.name}`", _type(setting), f"`{_default(setting)}`", setting.help)
            for setting in GROUP_SETTINGS
        ),
    )


def _type(setting: Setting) -> str:
    if setting.kind is SettingKind.CHOICE:
        return code_list(f'"{choice}"' for choice in setting.choices)
    return str(setting.kind.value)


def _default(setting: Setting) -> str:
    match setting.kind:
        case SettingKind.DURATION:
            return f'"{format_duration(setting.default)}"'
        case SettingKind.CHOICE:
            return f'"{setting.default.name.lower()}"'
        case SettingKind.TEXT:
            return f'"{setting.default}"'
        case _:
            return str(setting.default).lower()

"""Compares a configuration file with a cluster, and computes what `coordctl config apply` changes.

A key that is absent from [timing] means its default. A key that is absent from a [[group]] section
means its default too, unless `coordctl group set` gave it a value: that value is kept. So is
any value of `by_progress`, whose default depends on when and how the group was created.
"""

from collections.abc import Collection, Iterator, Mapping
from dataclasses import dataclass, field, replace
from enum import StrEnum
from typing import Any, Final

from coord.config.document import (
    RELOADED_KEYS,
    ConfigFile,
    node_settings,
    ratio_text,
    value_text,
)
from coord.config.durations import format_duration
from coord.core.commands import ConfiguredGroup
from coord.core.ids import GroupName
from coord.core.spec import GROUP_SETTINGS, GroupSpec, Setting, SettingKind
from coord.core.state import Settings
from coord.errors import ConfigError

PRESENT: Final = "present"
ABSENT: Final = "absent"
_SETTINGS: Final[tuple[tuple[str, str, Any], ...]] = (
    ("cluster.name", "cluster_name", str),
    ("timing.lease_default", "lease_default_ms", format_duration),
    ("timing.lease_max", "lease_max_ms", format_duration),
    ("timing.max_clock_drift", "drift_ppm", ratio_text),
)
"""The key, the field of `Settings`, and the function that formats it."""


class Action(StrEnum):
    """What makes the file's value take effect."""

    APPLY = "apply"
    RELOAD = "reload"
    RESTART = "restart"
    MANUAL = "manual"
    KEEP = "keep"
    """Nothing: the file does not state the value, so this does not count as a difference."""


@dataclass(frozen=True, slots=True)
class Difference:
    key: str
    file: str
    cluster: str
    action: Action
    remedy: str

    def __str__(self) -> str:
        values = f"{self.key} is {self.file} in the file, but {self.cluster} in effect"
        if self.file == PRESENT:
            values = f"{self.key} is in the file, but {self.cluster} in the cluster"
        elif self.cluster == PRESENT:
            values = f"{self.key} is in the cluster, but not in the file"
        return f"{values}; {self.remedy}"


@dataclass(frozen=True, slots=True, kw_only=True)
class ClusterConfig:
    """What is in effect in a cluster."""

    settings: Settings
    groups: Mapping[GroupName, ConfiguredGroup]
    nodes: Collection[str]
    deleting: Collection[str] = ()
    longest_lease_ms: int = 0
    longest_lease_member: str = ""


@dataclass(slots=True)
class ConfigDiff:
    """The differences, and the settings and groups that remove those with `Action.APPLY`."""

    settings: Settings
    groups: list[ConfiguredGroup] = field(default_factory=list)
    differences: list[Difference] = field(default_factory=list)


def compare(file: ConfigFile, cluster: ClusterConfig) -> ConfigDiff:
    """Compares the replicated settings. Raises ConfigError if the file is another cluster's."""
    own_id, cluster_id = file.config.cluster.id, cluster.settings.cluster_id
    if own_id != cluster_id:
        raise ConfigError(
            f"{file.path} is for the cluster with id '{own_id}', but this cluster has the id "
            f"'{cluster_id}', which cannot change; to rename it, set both [cluster] name and "
            f'id = "{cluster_id}"'
        )
    plan = ConfigDiff(cluster.settings)
    _compare_settings(plan, file.config.settings, cluster)
    for name, spec in file.config.groups:
        _compare_group(plan, name, spec, file.group_keys[name], cluster)
    for name in sorted(cluster.groups.keys() - file.group_keys.keys() - set(cluster.deleting)):
        remedy = f"it is kept; to delete it, run: coordctl group delete {name}"
        plan.differences.append(Difference(f"group[{name}]", ABSENT, PRESENT, Action.KEEP, remedy))
    plan.differences += _compare_nodes(file, cluster)
    return plan


def _applicable(key: str, file: str, cluster: str) -> Difference:
    remedy = "run `coordctl config apply`, or update the file"
    return Difference(key, file, cluster, Action.APPLY, remedy)


def _compare_settings(plan: ConfigDiff, wanted: Settings, cluster: ClusterConfig) -> None:
    for key, attribute, text in _SETTINGS:
        new, old = getattr(wanted, attribute), getattr(cluster.settings, attribute)
        if new == old:
            continue
        if attribute == "lease_max_ms" and new < min(old, cluster.longest_lease_ms):
            remedy = (
                f"{cluster.longest_lease_member} has a lease of "
                f"{format_duration(cluster.longest_lease_ms)}: apply the shorter leases, restart "
                f"the members with longer ones, then run `coordctl config apply` again"
            )
            plan.differences.append(Difference(key, text(new), text(old), Action.MANUAL, remedy))
        else:
            plan.settings = replace(plan.settings, **{attribute: new})
            plan.differences.append(_applicable(key, text(new), text(old)))


def _compare_group(
    plan: ConfigDiff,
    name: GroupName,
    wanted: GroupSpec,
    stated: Collection[str],
    cluster: ClusterConfig,
) -> None:
    section, group = f"group[{name}]", cluster.groups.get(name)
    if name in cluster.deleting:
        remedy = (
            f"remove the section, or run `coordctl config apply` once the group is gone; if its "
            f"members have certainly stopped, `coordctl group delete {name} --now` ends the wait"
        )
        plan.differences.append(
            Difference(section, PRESENT, "being deleted", Action.MANUAL, remedy)
        )
        return
    from_file = wanted if "by_progress" in stated else replace(wanted, by_progress=False)
    if group is None:
        plan.groups.append(ConfiguredGroup(name=name, spec=wanted, from_file=from_file))
        plan.differences.append(_applicable(section, PRESENT, ABSENT))
        return
    spec = group.spec
    if wanted == spec:  # Nodes compare thousands of groups after every change.
        return
    for setting in GROUP_SETTINGS:
        new, old, before = (getattr(s, setting.attribute) for s in (wanted, spec, group.from_file))
        if new == old or (setting.name == "by_progress" and setting.name not in stated):
            continue
        key, new_text, old_text = f"{section}.{setting.name}", *_texts(setting, new, old)
        if setting.name in stated or old == before:
            spec = replace(spec, **{setting.attribute: new})
            plan.differences.append(_applicable(key, new_text, old_text))
        else:
            remedy = "it was set by a command and is kept; to change it, add the key to the file"
            plan.differences.append(Difference(key, ABSENT, old_text, Action.KEEP, remedy))
    if spec != group.spec:
        plan.groups.append(replace(group, spec=spec, from_file=from_file))


def _texts(setting: Setting, *values: Any) -> Iterator[str]:
    for value in values:
        if setting.name == "lease" and not value:
            yield "lease_default"
        else:
            yield (format_duration if setting.kind is SettingKind.DURATION else value_text)(value)


def _compare_nodes(file: ConfigFile, cluster: ClusterConfig) -> Iterator[Difference]:
    for node in file.config.nodes:
        if node.name not in cluster.nodes:
            remedy = (
                f"remove the section, or run: coordctl node add {node.name} --peer {node.peer} "
                f"--api {node.api} --http {node.http}"
            )
            yield Difference(f"node[{node.name}]", PRESENT, ABSENT, Action.MANUAL, remedy)
    for name in sorted(set(cluster.nodes) - {node.name for node in file.config.nodes}):
        remedy = f"add its section to the file, or run: coordctl node remove {name}"
        yield Difference(f"node[{name}]", ABSENT, PRESENT, Action.MANUAL, remedy)


def compare_running(file: ConfigFile, running: Mapping[str, Mapping[str, str]]) -> list[Difference]:
    """Compares the settings that each node takes from its own file. `running` has every node's
    `node_settings`. Nodes with the same value share one difference."""
    nodes: dict[tuple[str, str, str], list[str]] = {}
    for name, values in sorted(running.items()):
        for key, wanted in node_settings(file.config, name).items():
            if values.get(key, wanted) != wanted:
                nodes.setdefault((key, wanted, values[key]), []).append(name)
    differences = []
    for (key, wanted, value), names in nodes.items():
        action = action_for(key)
        order = ", one at a time" if len(names) > 1 and action is Action.RESTART else ""
        remedy = f"with this file in place, {action} {', '.join(names)}{order}"
        differences.append(Difference(key, wanted, value, action, remedy))
    return differences


def action_for(key: str) -> Action:
    """For a key that each node takes from its own file."""
    return Action.RELOAD if key in RELOADED_KEYS else Action.RESTART

"""Applies a configuration file to a running cluster: its settings and groups, all or nothing.

Live sessions are not touched. Each has its own lease and drift margin, which its member was told
when it opened, so both sides keep counting with the same values and no slot moves.

The messages here are stored in the replicated state and cannot be reworded (see `coord.core.fsm`).
"""

from dataclasses import replace

from coord.core.commands import Configure, ConfiguredGroup
from coord.core.fsm import admin
from coord.core.fsm.transaction import Transaction, rejected
from coord.core.levels import CONFIGURE_LEVEL
from coord.core.settings import join_problems, validate_spec
from coord.core.state import Outcome, Session, Settings, State

CHANGEABLE = ("cluster_name", "lease_default_ms", "lease_max_ms", "drift_ppm")
"""The fields of `Settings` that `Configure` sets."""
NAMES_AUDITED = 10


def longest_lease(state: State) -> Session | None:
    """The live session that keeps `lease_max` from being lowered further. A restored cluster waits
    for `lease_max`, so no lease may be longer."""
    return max(state.sessions.values(), key=lambda session: session.ttl_ms, default=None)


def configure(txn: Transaction, command: Configure) -> Outcome:
    state = txn.state
    old = state.settings
    new = replace(old, **{name: getattr(command.settings, name) for name in CHANGEABLE})
    if rejection := _check_current(state, command) or _check_valid(state, command, new):
        return rejection
    state.settings = new
    known = set(state.groups_from_file)
    state.groups_from_file += tuple(
        group.name for group in command.groups if group.name not in known
    )
    for group in command.groups:
        _put_group(txn, group)
    changes = [
        f"{name} {getattr(old, name)} -> {getattr(new, name)}"
        for name in CHANGEABLE
        if getattr(old, name) != getattr(new, name)
    ]
    changes += [
        f"{'changed' if group.generation else 'created'} group {group.name}"
        for group in command.groups[:NAMES_AUDITED]
    ]
    if len(command.groups) > NAMES_AUDITED:
        changes.append(f"{len(command.groups) - NAMES_AUDITED} more groups")
    if changes:
        txn.audit(command.actor, "config apply", new.cluster_name, ", ".join(changes))
    return Outcome()


def _check_current(state: State, command: Configure) -> Outcome | None:
    """Rejects a command that was computed from another state than this one."""
    if state.feature_level < CONFIGURE_LEVEL:
        return rejected("Conflict", f"this needs feature level {CONFIGURE_LEVEL}")
    retry = "was changed meanwhile; run the command again"
    if any(getattr(state.settings, name) != getattr(command.previous, name) for name in CHANGEABLE):
        return rejected("Conflict", f"a setting of the cluster {retry}")
    for wanted in command.groups:
        group = admin.existing_group(state, wanted.name)
        if (group.generation if group else 0) != wanted.generation or (group and group.deleting):
            return rejected("Conflict", f"group '{wanted.name}' {retry}")
    return None


def _check_valid(state: State, command: Configure, new: Settings) -> Outcome | None:
    specs = {group.name: group.spec for group in command.groups}
    if len(specs) < len(command.groups):
        return rejected("InvalidArgument", "a group is named twice")
    if len(state.permanent_groups().keys() | specs.keys()) > admin.GROUPS_MAX:
        return rejected("TooMuch", f"a cluster holds at most {admin.GROUPS_MAX} groups")
    if new != state.settings:
        specs = {name: g.spec for name, g in state.groups.items() if not g.deleting} | specs
    for name, spec in specs.items():
        if problems := validate_spec(spec, new):
            return rejected(
                "InvalidArgument",
                f"group '{name}' would become invalid: {join_problems(problems)}; change it "
                f"in the file, or first with: coordctl group set {name}",
            )
    for wanted in command.groups:
        group = state.groups.get(wanted.name)
        if problem := admin.why_not_creatable(state, wanted.name, wanted.spec):
            return rejected("Conflict", problem)
        if group and (problem := admin.why_not_updatable(group, wanted.spec)):
            return rejected("Conflict", problem)
    longest = longest_lease(state)
    if longest and new.lease_max_ms < min(longest.ttl_ms, state.settings.lease_max_ms):
        return rejected(
            "Conflict",
            f"lease_max cannot be lowered while {longest.group}/{longest.member} has a lease of "
            f"{longest.ttl_ms} ms",
        )
    return None


def _put_group(txn: Transaction, wanted: ConfiguredGroup) -> None:
    if wanted.generation:
        admin.update_group(txn, txn.state.groups[wanted.name], wanted.spec, wanted.from_file)
    else:
        admin.create_group(txn, wanted.name, wanted.spec, wanted.from_file)

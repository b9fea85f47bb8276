"""Chooses the initial state of a restored cluster so that every machine computes the same one.

A machine sees only its own old data. If that calls for more than the shared sources do, the restore
is refused until the operator has made it a shared source.
"""

import re
from collections.abc import Mapping, Sequence
from contextlib import suppress
from dataclasses import replace
from pathlib import Path
from shlex import quote

from coord.cli.output.render import format_ms
from coord.config import Config
from coord.config.document import ratio_text
from coord.config.durations import format_duration
from coord.core.fsm.old_authority import OldAuthority, judge
from coord.core.fsm.restore import epoch_at, epochs_in_ids, restore_state
from coord.core.leases import expiry_wait_ms
from coord.core.state import State
from coord.errors import ConfigError
from coord.system import SystemClock


def check_new_id(config: Config, backup: State) -> None:
    if config.cluster.id == (old := backup.settings.cluster_id):
        raise ConfigError(
            f"the new file still has the id of the lost cluster, '{old}'. Give it another, so that "
            f'no old node can join: [cluster] id = "{old}-2"'
        )


def build_initial_state(
    config: Config,
    backup: State,
    epoch: int | None,
    given: Sequence[State],
    found: Mapping[Path, State],
    directories: Sequence[Path] = (),
    *,
    all_nodes: bool,
) -> State:
    """`given` is the old data that every machine has, and `found` that in this one's `directories`.
    With `all_nodes` there is no other machine. Raises ConfigError."""

    def judge_with(*local: State) -> OldAuthority:
        return judge(backup, config.settings, config.groups, [*given, *local])

    local = {path: _as_evidence(state, config) for path, state in found.items()}
    shared = judge_with()
    earlier = _epochs_of_earlier_ids(config, directories)
    highest = max(judge_with(*local.values()).epoch, *earlier.values(), 0)
    epoch = epoch or _default_epoch(max([highest, *epochs_in_ids(config.cluster.id)]))
    if epoch < (named := max(epochs_in_ids(config.cluster.id), default=0)):
        earlier[f"the id '{config.cluster.id}'"] = named
    for source, former in earlier.items():
        if former >= epoch and former > shared.epoch:
            raise ConfigError(
                f"{source} shows an earlier restore with the epoch {former}. Terms must grow: use "
                f"--epoch {max(earlier.values()) + 1} or higher"
            )
    for directory, state in local.items():
        needed = judge_with(state)
        if needed.epoch >= epoch and needed.epoch > shared.epoch:
            raise ConfigError(
                f"{directory} belongs to cluster '{state.settings.cluster_id}', whose epoch is "
                f"{needed.epoch}. Terms must grow: use --epoch {needed.epoch + 1} or higher"
            )
        _check_leases(directory, needed, shared)
        if not all_nodes:
            _check_waits(directory, needed, shared)
    try:
        return restore_state(
            backup,
            config.cluster.id,
            epoch,
            cluster_name=config.cluster.name,
            configured=config.settings,
            groups=config.groups,
            old_data=[*given, *(local.values() if all_nodes else ())],
        )
    except ValueError as error:
        raise ConfigError(f"cannot restore this backup: {error}") from None


def _epochs_of_earlier_ids(config: Config, directories: Sequence[Path]) -> dict[str, int]:
    """By source. An id names its epoch also where the data are damaged or were moved aside, and
    where the new id was made from it."""
    own = config.cluster.id
    ids = {f"the id '{own}'": re.sub(r"-r\d{7}$", "", own)}
    for path in (path for one in directories for path in one.glob("**/identity")):
        with suppress(OSError):
            ids[str(path)] = path.read_text(errors="replace").replace(f'"{own}"', "")
    return {source: max(found) for source, text in ids.items() if (found := epochs_in_ids(text))}


def _default_epoch(highest: int) -> int:
    try:
        return epoch_at(SystemClock().wall_ms(), highest)
    except ValueError as error:
        raise ConfigError(f"cannot restore this backup: {error}; is the clock right?") from None


def _as_evidence(state: State, config: Config) -> State:
    """An earlier attempt at this restore has granted nothing. Its waits still count, because it may
    have moved their source aside."""
    if state.settings.cluster_id != config.cluster.id:
        return state
    evidence = state.copy()
    evidence.settings = replace(state.settings, epoch=0, ancestors=())
    return evidence


def _check_leases(directory: Path, needed: OldAuthority, shared: OldAuthority) -> None:
    needed_ms = expiry_wait_ms(needed.lease_ms, needed.drift_ppm)
    if needed_ms > shared.quiet_ms:
        raise ConfigError(
            f"the old data in {directory} shows that an old primary may keep its lease for "
            f"{format_ms(needed_ms)}, but the new cluster would wait only "
            f"{format_ms(shared.quiet_ms)}. In [timing] of the new file, set lease_max = "
            f'"{format_duration(needed.lease_ms)}" and max_clock_drift = '
            f'"{ratio_text(needed.drift_ppm)}", then restore every node with that file'
        )


def _check_waits(directory: Path, needed: OldAuthority, shared: OldAuthority) -> None:
    findings = [
        f"the old primary of {name} may continue in failsafe mode for {format_ms(wait_ms)}"
        for name, wait_ms in needed.failsafe_ms.items()
        if wait_ms > shared.failsafe_ms.get(name, 0)
    ]
    if needed.quiet_ms > shared.quiet_ms:
        findings.append(f"an old primary may work for {format_ms(needed.quiet_ms)}")
    if findings:
        raise ConfigError(
            f"the old data in {directory} shows that {findings[0]}, which is longer than the other "
            f"nodes would wait. Run `coordctl backup save --data-dir {quote(str(directory))} "
            "old.backup`, copy that file to every machine, and restore every node with "
            "--old-data old.backup"
        )

"""`coordctl backup`: save, inspect and restore the replicated state.

A backup file is one line of JSON (see it with `head -1`) followed by a serialized
coord.store.v1.State. The header gives the state's length and SHA-256, so truncation is detected.

`restore` contacts no node: it writes the data directories of a new cluster. The same backup,
cluster ID and epoch produce the same state on every machine, and the nodes compare that state
before they join.
"""

import json
import os
import shlex
from datetime import UTC, datetime
from hashlib import sha256
from pathlib import Path
from typing import Any

import click

from coord.api.v1 import admin_pb2
from coord.cli.options import CommandGroup, Settings
from coord.cli.output.prompts import confirm_or_exit
from coord.cli.output.render import WARN, colorize, format_ms, format_size, wrap
from coord.cli.rpc.endpoints import connect
from coord.config import Config, load
from coord.core.fsm.restore import epoch_at, restore_state
from coord.core.ids import LogIndex
from coord.core.state import State
from coord.errors import ConfigError, CoordError, StorageError
from coord.system import SystemClock, SystemDisk, SystemRandomSource
from coord.wire.states import decode_state, encode_state

FORMAT = "coord backup 1"
MAX_HEADER_BYTES = 4096
"""Maximum length of the header line in bytes; a real one has about 300."""


@click.group(cls=CommandGroup)
def backup() -> None:
    """Save, inspect and restore backups of the cluster state."""


@backup.command()
@click.argument("file", type=click.Path(path_type=Path, dir_okay=False))
@click.option("--force", is_flag=True, help="Replace FILE if it exists.")
@click.pass_obj
def save(settings: Settings, file: Path, force: bool) -> None:
    """Save a consistent copy of the state of a running cluster.

    Protect the file like a password: it contains what is needed to impersonate members' sessions.

    \b
    Example:
      coordctl backup save coord-$(date +%F).backup
    """
    if file.exists() and not force:
        raise click.UsageError(f"{file} exists: choose another name, or add --force.")
    if not file.absolute().parent.is_dir():
        raise click.UsageError(f"directory {file.parent} does not exist.")
    response = connect(settings).call(admin_pb2.BackupRequest(), admin_pb2.BackupResponse)
    if sha256(response.state).hexdigest() != response.sha256:
        raise CoordError("the state was corrupted in transit; nothing was saved. Try again")
    header = {
        "format": FORMAT,
        "cluster_id": response.header.cluster_id,
        "applied_index": response.header.applied_index,
        "taken_at": datetime.fromtimestamp(SystemClock().wall_ms() // 1000, UTC).isoformat(),
        "bytes": len(response.state),
        "sha256": response.sha256,
    }
    write_atomically(file, json.dumps(header).encode() + b"\n" + response.state)
    if settings.as_json:
        settings.show_json({"file": str(file), **header})
    else:
        click.echo(
            f"{file}: {format_size(len(response.state))}, "
            f"state at log index {header['applied_index']}"
        )
        click.echo(f"To inspect it: coordctl backup inspect {file}")


def write_atomically(file: Path, content: bytes) -> None:
    """Write the file atomically and durably, readable only by its owner."""
    name, temporary = file.name, f".{file.name}.{os.getpid()}"
    disk = SystemDisk(file.absolute().parent)
    try:
        disk.append(temporary, content)
        disk.sync(temporary)
        disk.rename(temporary, name)
        disk.sync_names()
    except OSError as error:
        raise StorageError(f"{file} cannot be written: {error.strerror}") from error
    finally:
        disk.close()


@backup.command()
@click.argument("file", type=click.Path(path_type=Path, dir_okay=False, exists=True))
@click.pass_obj
def inspect(settings: Settings, file: Path) -> None:
    """Verify a backup and summarize its contents. Works offline.

    \b
    Example:
      coordctl backup inspect coord-2026-03-02.backup
    """
    summary = summarize_backup(file)
    if settings.as_json:
        settings.show_json({**summary, "highest_term_text": str(summary["highest_term"])})
        return
    width = max(map(len, summary))
    for name, value in summary.items():
        text = ", ".join(value) if isinstance(value, list) else value
        click.echo(f"{name.replace('_', ' '):{width}}  {text}")


def read_backup(file: Path) -> tuple[dict[str, Any], State]:
    """Return the header and the state. Raises StorageError for an invalid or damaged file."""
    try:
        with file.open("rb") as reader:
            line = reader.readline(MAX_HEADER_BYTES)
            stored = reader.read()
    except OSError as error:
        raise StorageError(f"{file} cannot be read: {error.strerror}") from error
    try:
        header = json.loads(line)
        kind, _ = header["format"], header["taken_at"]
        length, digest = header["bytes"], header["sha256"]
    except (ValueError, TypeError, KeyError):
        kind = ""
    if kind != FORMAT:
        raise StorageError(f"{file} is not a coord backup (its first line is not a backup header)")
    if len(stored) != length or sha256(stored).hexdigest() != digest:
        raise StorageError(
            f"{file} is damaged: wrong length or checksum ({len(stored)} of {length} bytes). "
            f"Use another backup"
        )
    try:
        return header, decode_state(stored)
    except ValueError as error:
        raise StorageError(
            f"{file} is intact, but this version cannot read it ({error}): use the version that "
            f"saved it, or a newer one"
        ) from error


def summarize_backup(file: Path) -> dict[str, Any]:
    """Return the summary that `backup inspect` prints."""
    header, state = read_backup(file)
    return {
        "taken_at": header["taken_at"],
        "cluster_name": state.settings.cluster_name,
        "cluster_id": state.settings.cluster_id,
        "applied_index": state.applied,
        "restore_epoch": state.settings.epoch,
        "highest_term": state.highest_term,
        "groups": sorted(state.groups),
        "members": sum(len(members) for members in state.members.values()),
        "live_sessions": len(state.sessions),
        "transitions": sum(len(transitions) for transitions in state.history.values()),
        "bytes": header["bytes"],
        "sha256": header["sha256"],
    }


@backup.command()
@click.argument("file", type=click.Path(path_type=Path, dir_okay=False, exists=True))
@click.option(
    "--node",
    "names",
    multiple=True,
    metavar="NAME",
    help="Restore only this node's data directory; repeatable. Default: all configured nodes.",
)
@click.option(
    "--epoch",
    type=click.IntRange(1),
    help="Restore epoch, as printed on the first machine. Default: the minutes since 2025, so "
    "that each restore has a higher one.",
)
@click.option("--yes", is_flag=True, help="Confirm that the old cluster is permanently stopped.")
@click.pass_obj
def restore(
    settings: Settings, file: Path, names: tuple[str, ...], epoch: int | None, yes: bool
) -> None:
    """Create a NEW cluster from a backup after the old one has lost its quorum.

    --config is the new cluster's file, which needs a different [cluster] id. The new nodes must be
    stopped and their data directories empty. After they start, no primary is granted until the old
    cluster's longest lease has expired.

    \b
    Examples:
      coordctl backup restore last.backup --config new.toml              # all nodes on this machine
      coordctl backup restore last.backup --config new.toml --node n1    # on n1's machine
    """
    if settings.config is None:
        raise click.UsageError("specify the new cluster's configuration: --config new.toml")
    config = load(settings.config)
    _, state = read_backup(file)
    nodes = [config.node(name).name for name in names or [node.name for node in config.nodes]]
    initial = build_initial_state(config, state, epoch)
    if not yes:
        confirm_restore(state)
    stored = encode_state(initial)
    for node in nodes:
        write_data_directory(config, node, initial.applied, stored)
    remaining = [node.name for node in config.nodes if node.name not in nodes]
    command = ["coordctl", "backup", "restore", str(file), "--config", str(settings.config)]
    command += ["--epoch", str(initial.settings.epoch)]
    next_commands = [shlex.join([*command, "--node", name]) for name in remaining]
    if settings.as_json:
        summary = {"cluster_id": config.cluster.id, "epoch": initial.settings.epoch, "nodes": nodes}
        settings.show_json({**summary, "quiet_ms": initial.quiet_ms, "next": next_commands})
        return
    for node in nodes:
        click.echo(f"Restored node {node} in {config.data_dir(node)}")
    if next_commands:
        click.echo("Restore each remaining node on its own machine, with the same epoch:")
        for line in next_commands:
            click.echo(f"  {line}")
    click.echo(
        f"Then start all nodes. Primaries are chosen {format_ms(initial.quiet_ms)} later, "
        f"when the old cluster's leases have expired."
    )


def build_initial_state(config: Config, state: State, epoch: int | None) -> State:
    """Return the new cluster's initial state. Raises ConfigError if `config` is incompatible."""
    old = state.settings
    if old.drift_ppm != config.timing.max_clock_drift_ppm:
        raise ConfigError(
            f"max_clock_drift is {old.drift_ppm} ppm in the backup, and "
            f"{config.timing.max_clock_drift_ppm} ppm in the new file: set it to the backup's"
        )
    if config.cluster.id == old.cluster_id:
        raise ConfigError(
            f"the new file still has the id of the lost cluster, '{old.cluster_id}'. Give it "
            f'another, so that no old node can join: [cluster] id = "{old.cluster_id}-2"'
        )
    try:
        epoch = epoch or epoch_at(SystemClock().wall_ms(), old.epoch)
        return restore_state(state, config.cluster.id, epoch, cluster_name=config.cluster.name)
    except ValueError as error:
        raise ConfigError(f"cannot restore this backup: {error}") from None


def write_data_directory(config: Config, node: str, index: LogIndex, stored: bytes) -> None:
    # Imported here because it loads the engine, which no other command needs.
    from coord.engine.bootstrap import create_data_dir

    directory = config.data_dir(node)
    disk = SystemDisk(directory)
    try:
        create_data_dir(
            disk,
            SystemRandomSource(),
            cluster_id=config.cluster.id,
            node=config.node(node).name,
            index=index,
            state=stored,
        )
    except StorageError as error:
        raise StorageError(f"{directory}: {error.message}") from None
    finally:
        disk.close()


def confirm_restore(state: State) -> None:
    """Prompt on stderr and exit unless the operator confirms."""
    name = state.settings.cluster_id
    warning = (
        f"All nodes of cluster '{name}' must be stopped and never started again, or it would "
        f"keep granting primaries of its own. Changes made after the backup are lost."
    )
    click.echo(colorize(wrap(warning, err=True), WARN), err=True)
    confirm_or_exit(f"Is cluster '{name}' permanently stopped?")

"""`coordctl backup ...`: the cluster's whole state in one file.

The file is one line of JSON, which `head -1` shows, and then a coord.store.v1.State as the nodes
store it. The line names its length and SHA-256, so that half a file is never taken for a whole.
"""

import json
import os
from datetime import UTC, datetime
from hashlib import sha256
from pathlib import Path
from typing import Any

import click

from coord.api.v1 import admin_pb2
from coord.cli.options import Noun, Settings
from coord.cli.output.render import size
from coord.cli.rpc.endpoints import connect
from coord.core.state import State
from coord.errors import CoordError, StorageError
from coord.system import SystemClock, SystemDisk
from coord.wire.states import decode_state

FORMAT = "coord backup 1"
HEAD_MAX = 4096
"""Bytes of the first line; ours has about 300."""


@click.group(cls=Noun)
def backup() -> None:
    """The cluster's whole state in one file: save, inspect, restore."""


@backup.command()
@click.argument("file", type=click.Path(path_type=Path, dir_okay=False))
@click.option("--force", is_flag=True, help="Replace FILE if it exists.")
@click.pass_obj
def save(settings: Settings, file: Path, force: bool) -> None:
    """Save a consistent copy of the state, while the cluster goes on.

    Keep it as safe as a password: whoever has it can speak for the members' sessions.

    \b
    Example:
      coordctl backup save coord-$(date +%F).backup
    """
    if file.exists() and not force:
        raise click.UsageError(f"{file} exists: choose another name, or add --force.")
    if not file.absolute().parent.is_dir():
        raise click.UsageError(f"there is no folder {file.parent}.")
    answer = connect(settings).ask(admin_pb2.BackupRequest(), admin_pb2.BackupResponse)
    if sha256(answer.state).hexdigest() != answer.sha256:
        raise CoordError("the state was damaged on its way here; nothing was saved. Try again")
    head = {
        "format": FORMAT,
        "cluster_id": answer.header.cluster_id,
        "applied_index": answer.header.applied_index,
        "taken_at": datetime.fromtimestamp(SystemClock().wall_ms() // 1000, UTC).isoformat(),
        "bytes": len(answer.state),
        "sha256": answer.sha256,
    }
    write(file, json.dumps(head).encode() + b"\n" + answer.state)
    if settings.as_json:
        settings.show_json({"file": str(file), **head})
    else:
        click.echo(f"{file}: {size(len(answer.state))}, state at log index {head['applied_index']}")
        click.echo(f"Look into it: coordctl backup inspect {file}")


def write(file: Path, content: bytes) -> None:
    """Whole and durable, or not at all. Readable for its owner only."""
    name, new = file.name, f".{file.name}.{os.getpid()}"
    disk = SystemDisk(file.absolute().parent)
    try:
        disk.append(new, content)
        disk.sync(new)
        disk.rename(new, name)
        disk.sync_names()
    except OSError as error:
        raise StorageError(f"{file} cannot be written: {error.strerror}") from error
    finally:
        disk.close()


@backup.command()
@click.argument("file", type=click.Path(path_type=Path, dir_okay=False, exists=True))
@click.pass_obj
def inspect(settings: Settings, file: Path) -> None:
    """Check a backup and tell what is in it. Asks no node.

    \b
    Example:
      coordctl backup inspect coord-2026-03-02.backup
    """
    told = contents(file)
    if settings.as_json:
        settings.show_json(told)
        return
    width = max(map(len, told))
    for name, value in told.items():
        text = ", ".join(value) if isinstance(value, list) else value
        click.echo(f"{name.replace('_', ' '):{width}}  {text}")


def read(file: Path) -> tuple[dict[str, Any], State]:
    """The first line's facts, and the state. Raises StorageError if the file is no backup, or not
    whole."""
    try:
        with file.open("rb") as reader:
            line = reader.readline(HEAD_MAX)
            stored = reader.read()
    except OSError as error:
        raise StorageError(f"{file} cannot be read: {error.strerror}") from error
    try:
        head = json.loads(line)
        kind, _ = head["format"], head["taken_at"]
        length, digest = head["bytes"], head["sha256"]
    except (ValueError, TypeError, KeyError):
        kind = ""
    if kind != FORMAT:
        raise StorageError(f"{file} is no backup of coord (its first line does not say so)")
    if len(stored) != length or sha256(stored).hexdigest() != digest:
        raise StorageError(
            f"{file} is damaged: it has {len(stored)} of {length} bytes, or not those that were "
            f"saved. Take another backup"
        )
    try:
        return head, decode_state(stored)
    except ValueError as error:
        raise StorageError(
            f"{file} is whole, but this version cannot read it ({error}): use the version that "
            f"saved it, or a newer one"
        ) from error


def contents(file: Path) -> dict[str, Any]:
    """As `read`, told for people."""
    head, state = read(file)
    return {
        "taken_at": head["taken_at"],
        "cluster_name": state.settings.cluster_name,
        "cluster_id": state.settings.cluster_id,
        "applied_index": state.applied,
        "restore_epoch": state.settings.epoch,
        "highest_term": state.highest_term,
        "groups": sorted(state.groups),
        "members": sum(len(members) for members in state.members.values()),
        "live_sessions": len(state.sessions),
        "transitions": sum(len(transitions) for transitions in state.history.values()),
        "bytes": head["bytes"],
        "sha256": head["sha256"],
    }

"""`coordctl backup restore`: the data directories of a new cluster, out of a lost one's backup.

No node is asked: there is none yet. What is written is the same on every machine as long as file,
cluster id and epoch are; the nodes compare it before they take part.
"""

import shlex
from pathlib import Path

import click

from coord.cli.commands.backup import backup as backup
from coord.cli.commands.backup import read
from coord.cli.options import Settings, Verb
from coord.cli.output.errors import FAILED
from coord.cli.output.render import WARN, paint, span_ms, wrapped
from coord.config import Config, load
from coord.core.fsm.restore import epoch_at, restore_state
from coord.core.ids import LogIndex
from coord.core.state import State
from coord.errors import ConfigError, StorageError
from coord.system import SystemClock, SystemDisk, SystemRandomSource
from coord.wire.states import encode_state


@backup.command(cls=Verb)
@click.argument("file", type=click.Path(path_type=Path, dir_okay=False, exists=True))
@click.option(
    "--node",
    "names",
    multiple=True,
    metavar="NAME",
    help="Only this node's directory, on its machine; may be repeated. Default: all of the file's.",
)
@click.option(
    "--epoch",
    type=click.IntRange(1),
    help="What the command told on the first machine. Default: the minutes since 2025, so that "
    "each restore has a higher one.",
)
@click.option("--yes", is_flag=True, help="The old cluster is stopped for good: do not ask.")
@click.pass_obj
def restore(
    settings: Settings, file: Path, names: tuple[str, ...], epoch: int | None, yes: bool
) -> None:
    """Begin a NEW cluster with a backup, after the old one's majority is lost.

    --config names the new cluster's file, which needs another [cluster] id. Its nodes must not run
    yet, and their data directories be empty. Once started, nobody becomes primary before the
    longest lease of the old cluster has run out.

    \b
    Examples:
      coordctl backup restore last.backup --config new.toml              # all nodes are here
      coordctl backup restore last.backup --config new.toml --node n1    # on n1's machine
    """
    if settings.config is None:
        raise click.UsageError("name the new cluster's file: --config new.toml")
    config = load(settings.config)
    _, state = read(file)
    nodes = [config.node(name).name for name in names or [node.name for node in config.nodes]]
    new = begun(config, state, epoch)
    if not yes:
        confirm(state)
    stored = encode_state(new)
    for node in nodes:
        write(config, node, new.applied, stored)
    left = [node.name for node in config.nodes if node.name not in nodes]
    command = ["coordctl", "backup", "restore", str(file), "--config", str(settings.config)]
    command += ["--epoch", str(new.settings.epoch)]
    following = [shlex.join([*command, "--node", name]) for name in left]
    if settings.as_json:
        told = {"cluster_id": config.cluster.id, "epoch": new.settings.epoch, "nodes": nodes}
        settings.show_json({**told, "quiet_ms": new.quiet_ms, "next": following})
        return
    for node in nodes:
        click.echo(f"{config.data_dir(node)} holds the backup's state, for node {node}")
    if following:
        click.echo("Now the other nodes, each on its own machine, with the same epoch:")
        for line in following:
            click.echo(f"  {line}")
    click.echo(
        f"Then start all nodes. Primaries are chosen {span_ms(new.quiet_ms)} after that: by then "
        f"the old cluster's leases have run out."
    )


def begun(config: Config, state: State, epoch: int | None) -> State:
    """The new cluster's first state. Raises ConfigError if file and backup do not go together."""
    former = state.settings
    if former.drift_ppm != config.timing.max_clock_drift_ppm:
        raise ConfigError(
            f"max_clock_drift is {former.drift_ppm} ppm in the backup, and "
            f"{config.timing.max_clock_drift_ppm} ppm in the new file: set it to the backup's"
        )
    if config.cluster.id == former.cluster_id:
        raise ConfigError(
            f"the new file still has the id of the lost cluster, '{former.cluster_id}'. Give it "
            f'another, so that no old node can join: [cluster] id = "{former.cluster_id}-2"'
        )
    try:
        epoch = epoch or epoch_at(SystemClock().wall_ms(), former.epoch)
        return restore_state(state, config.cluster.id, epoch, cluster_name=config.cluster.name)
    except ValueError as error:
        raise ConfigError(f"this cannot be restored: {error}") from None


def write(config: Config, node: str, index: LogIndex, stored: bytes) -> None:
    # Only here: it loads the engine, which no other command needs.
    from coord.engine.bootstrap import seed

    directory = config.data_dir(node)
    disk = SystemDisk(directory)
    try:
        seed(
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


def confirm(state: State) -> None:
    """Asks on stderr, and ends the command unless the answer is yes."""
    name = state.settings.cluster_id
    warning = (
        f"Every node of cluster '{name}' must be stopped, and none of them ever start again: it "
        f"would go on appointing primaries of its own. What happened after the backup is forgotten."
    )
    click.echo(paint(wrapped(warning), WARN), err=True)
    try:
        sure = click.confirm(f"Is cluster '{name}' stopped for good?", err=True)
    except click.Abort:
        sure = False
        click.echo(err=True)
    if not sure:
        click.echo("Nothing was done. In a script, where nobody can answer: --yes", err=True)
        click.get_current_context().exit(FAILED)

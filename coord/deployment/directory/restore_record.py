"""What the cluster's directory keeps of its restores, so that a second run continues the first."""

import json
import re
from collections.abc import Iterable
from dataclasses import asdict, dataclass, field
from pathlib import Path
from typing import Final, Literal

from coord.config.load import read_text
from coord.deployment.directory.edits import all_or_nothing
from coord.deployment.layout import AGENT_FILE, CLUSTER_FILE, HOSTS
from coord.errors import ConfigError
from coord.system.files import read_utf8, write_atomically

FOLDER: Final = "restores"
FILE: Final = f"{FOLDER}/last.json"
CHOSEN: Final = "chosen.backup"
"""The chosen backup's name. The others are the survivors' old data."""


@dataclass(slots=True)
class RestoreRecord:
    """One restore, valid while cluster.toml has `id`. No host's data changes earlier."""

    old_id: str = ""
    id: str = ""
    epoch: int = 0
    stage: Literal["chosen", "written", "done"] = "done"
    """chosen: the backups are in the folder, and no new node was started. written: every node has
    the restored data, and may have run, so this restore never writes data again."""
    lost: dict[str, str] = field(default_factory=dict)
    """The hosts that the operator has confirmed as lost, each with any new address."""

    def save(self, directory: Path, backups: dict[str, bytes] | None = None) -> None:
        # Raises ConfigError.
        folder = directory / FOLDER / self.id
        try:
            folder.mkdir(0o700, parents=True, exist_ok=True)
            (folder.parent / ".gitignore").write_text("*\n")
            for name, content in (backups or {}).items():
                write_atomically(folder / name, content, mode=0o600)
            write_atomically(directory / FILE, json.dumps(asdict(self)).encode())
        except OSError as error:
            raise ConfigError(f"cannot write to {folder}: {error.strerror}") from None

    def backups(self, directory: Path) -> dict[str, bytes]:
        """Contents by name. Raises ConfigError."""
        folder = directory / FOLDER / self.id
        try:
            return {
                one.name: one.read_bytes() for one in {folder / CHOSEN, *folder.glob("*.backup")}
            }
        except OSError as error:
            raise ConfigError(f"cannot read {error.filename}: {error.strerror}") from None


def first_id(cluster_id: str) -> str:
    """The id without `restored_id`'s suffix, and short enough for one."""
    return re.sub(r"-r\d{7}$", "", cluster_id)[:100]


def restored_id(cluster_id: str, epoch: int) -> str:
    return f"{first_id(cluster_id)}-r{epoch:07}"


def rename_cluster(directory: Path, new_id: str, ancestors: Iterable[str]) -> None:
    """Writes the new id to cluster.toml, and to agents' files that name a restored cluster other
    than an ancestor. Raises ConfigError."""
    kept = {name.partition("/")[0] for name in ancestors}
    restored = re.compile(rf"({re.escape(first_id(new_id))}-r\d{{7}})(/\w+)?")
    with all_or_nothing() as edits:
        for path in directory.glob(f"services/**/{AGENT_FILE}"):
            old = read_text(path)
            if (new := restored.sub(lambda m: m[0] if m[1] in kept else new_id, old)) != old:
                edits.replace(path, new)
        with edits.document(directory / CLUSTER_FILE) as file:
            file.setdefault("cluster", {})["id"] = new_id


def forget_ancestors(directory: Path, cluster_id: str) -> None:
    """Makes members name the cluster's own id, for a start without data."""
    with all_or_nothing() as edits:
        for path in directory.glob(f"services/*/{HOSTS}/*/{AGENT_FILE}"):
            with edits.document(path) as file:
                named = file.get("member", {}).get("cluster", "").partition("/")[0]
                if first_id(named) == first_id(cluster_id):
                    file["member"]["cluster"] = cluster_id


def last_restore(directory: Path) -> RestoreRecord:
    # Raises ConfigError.
    try:
        return RestoreRecord(**json.loads(read_utf8(directory / FILE)))
    except FileNotFoundError:
        return RestoreRecord()
    except (OSError, ValueError, TypeError) as error:
        raise ConfigError(
            f"cannot read {directory / FILE} ({error}): repair or delete it"
        ) from None


def end_restore(directory: Path) -> None:
    """Marks the restore as done, after a deployment to all hosts."""
    if (record := last_restore(directory)).stage == "written":
        record.stage = "done"
        record.save(directory)


def refuse_during_restore(directory: Path, cluster_id: str) -> None:
    """Refuses a deployment that would start new nodes without data."""
    record = last_restore(directory)
    if (record.id, record.stage) == (cluster_id, "chosen"):
        raise ConfigError(
            "nothing was changed, because a restore has not finished: run `coordctl "
            f"restore-cluster` again. If you have finished it by hand, delete {FILE}"
        )

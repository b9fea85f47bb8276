"""Takes a service out of a cluster's directory."""

from itertools import count
from pathlib import Path

from coord.deployment.directory import load
from coord.deployment.edits import all_or_nothing
from coord.deployment.layout import CERTS, CLUSTER_FILE, DEPLOY_FILE, ServicePaths

REMOVED = "removed"


def remove_service(directory: Path, name: str) -> Path:
    """Returns the folder that keeps its files, whose passwords its data still need."""
    paths = ServicePaths(name)
    folders = (directory / REMOVED / f"{name}-{number}" for number in count(1))
    kept = next(folder for folder in folders if not folder.exists())
    with all_or_nothing() as edits:
        edits.folder(kept, 0o700)
        edits.create(kept / ".gitignore", "*\n")
        for file, keys in ((DEPLOY_FILE, ["service"]), (CLUSTER_FILE, ["group", "access"])):
            edits.create(kept / file, (directory / file).read_text("utf-8"))
            with edits.document(directory / file) as document:
                for key in keys:
                    for index, table in reversed(list(enumerate(document.get(key, ())))):
                        is_rule = table["name"].startswith(f"{name}@") and table.get("groups") == [
                            name
                        ]
                        if is_rule if key == "access" else table["name"] == name:
                            del document[key][index]
        hosts = [path.name for path in directory.glob(f"{paths.source}/hosts/*")]
        for identity in (*map(paths.identity, hosts), *map(paths.server_identity, hosts)):
            for end in ("crt", "key"):
                edits.move(directory / CERTS / f"{identity}.{end}", kept / CERTS)
        edits.move(directory / paths.source, kept / "services")
        load(directory)
    return kept

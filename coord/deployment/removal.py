"""Takes a service out of a cluster's directory."""

import re
from itertools import count
from pathlib import Path

import tomlkit
from tomlkit.items import AoT

from coord.config.load import read_text
from coord.deployment.directory import load
from coord.deployment.edits import all_or_nothing
from coord.deployment.layout import CERTS, CLUSTER_FILE, DEPLOY_FILE, ServicePaths
from coord.errors import ConfigError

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
            for key in keys:
                edits.replace(directory / file, _without_tables(directory / file, key, name))
        hosts = [path.name for path in directory.glob(f"{paths.source}/hosts/*")]
        for identity in (*map(paths.identity, hosts), *map(paths.server_identity, hosts)):
            for end in ("crt", "key"):
                edits.move(directory / CERTS / f"{identity}.{end}", kept / CERTS)
        edits.move(directory / paths.source, kept / "services")
        load(directory)
    return kept


def _without_tables(path: Path, key: str, service: str) -> str:
    """A comment belongs to the table below it. tomlkit would delete it with the one above."""
    text = read_text(path)
    for table in tomlkit.parse(text).get(key, ()):
        is_rule = table["name"].startswith(f"{service}@") and service in table.get("groups", ())
        if is_rule if key == "access" else table["name"] == service:
            section = tomlkit.dumps({key: AoT([table], parsed=True)})
            body = re.sub(r"(?m)^(\s|#.*$)*\Z", "", section.lstrip().partition("\n")[2])
            header = rf"(?m)^(\r?\n)?([ \t]*#.*\n)*[ \t]*\[\[\W*{key}\W*\]\].*\n"
            text, found = re.subn(header + re.escape(body), "", text)
            if not found:
                raise ConfigError(f"{path}: write {table['name']} as one [[{key}]] section")
    return text

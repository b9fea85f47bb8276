"""Takes a service out of a cluster's directory."""

import os
import re
from collections.abc import Callable
from pathlib import Path
from typing import Any

import tomlkit
from tomlkit.items import AoT

from coord.config import load as load_config
from coord.config.load import read_text, read_toml
from coord.deployment.directory import identities
from coord.deployment.directory.edits import Edits, all_or_nothing, read_verbatim
from coord.deployment.layout import (
    AGENT_FILE,
    CERTS,
    CLUSTER_FILE,
    DEPLOY_FILE,
    DROP_INS,
    HOSTS,
    LAST_PRIMARY_FILE,
    ROUTER_KEYS,
    ServicePaths,
)
from coord.deployment.loading.directory import load
from coord.errors import ConfigError

REMOVED = "removed"
UNDEPLOYED = "undeployed"
"""An empty file in a removed service's or host's folder, until the removal is deployed."""
SCRAM_SECRET = re.compile(r"""SCRAM-SHA-256\$[^"']+""")


def last_removal(directory: Path, name: str) -> Path | None:
    """The folder that keeps the service's files."""
    folders = (directory / REMOVED).glob("*")
    own = (one for one in folders if re.fullmatch(rf"{re.escape(name)}-[0-9]+", one.name))
    return max(own, key=_number, default=None)


def _number(folder: Path | None) -> int:
    return int(folder.name.rpartition("-")[2]) if folder else 0


def kept_secrets(directory: Path, name: str, kind: str, new: dict[str, str]) -> dict[str, str]:
    """What replaces the `new` files of a database, if its data have outlasted a removal."""
    if not (kept := last_removal(directory, name)):
        return {}
    folder = kept / ServicePaths(name).source
    same_kind = any(f"[{kind}]" in read_text(path) for path in folder.rglob(AGENT_FILE))
    if not same_kind or not (folder / LAST_PRIMARY_FILE).exists():
        return {}
    old = {
        file: read_verbatim(folder / file)
        for file in (*new, LAST_PRIMARY_FILE)
        if (folder / file).exists()
    }
    if "users.txt" in new and (secret := SCRAM_SECRET.search(old.get("first.sql", ""))):
        old.setdefault("users.txt", SCRAM_SECRET.sub(secret[0], new["users.txt"]))
    return old


def _former_section(kept: Path, name: str) -> dict[str, Any]:
    """A removed service's keys in deploy.toml."""
    services = read_toml(kept / DEPLOY_FILE).get("service", ())
    return next((one for one in services if one["name"] == name), {})


def restore_settings(edits: Edits, directory: Path, name: str, kind: str) -> None:
    """Gives a database that has `kept_secrets` the settings with which its data last ran."""
    kept = last_removal(directory, name)
    assert kept is not None
    old = _former_section(kept, name)
    with edits.document(directory / DEPLOY_FILE) as file:
        new = file["service"][-1]
        new.update({key: old[key] for key in ("version", "packages") if key in old})
    of_hosts = ["routers", *["synchronous"] * (len(old.get("hosts", ())) != len(new["hosts"]))]
    for path in (directory / ServicePaths(name).source).rglob(AGENT_FILE):
        if (source := kept / path.relative_to(directory)).exists():
            table = read_toml(source).get(kind, {})
            with edits.document(path) as file:
                options = file[kind]["options"]
                options.extend([one for one in table.pop("options", ()) if one not in options])
                for key, value in table.items():
                    if key not in of_hosts and file[kind].get(key) != value:
                        file[kind][key] = value


def restore_files(edits: Edits, directory: Path, name: str) -> bool:
    """Copies the operator's own files of a removed service, such as its program, into the folder
    that was generated for it again. Returns whether there were any."""
    if not (kept := last_removal(directory, name)):
        return False
    folder, copied = directory / ServicePaths(name).source, False
    generated = {HOSTS, AGENT_FILE, LAST_PRIMARY_FILE, *DROP_INS.values(), *ROUTER_KEYS.values()}
    for top in (folder, *(folder / HOSTS).iterdir()):
        for source in (kept / top.relative_to(directory)).glob("*"):
            if source.name not in generated and not os.path.lexists(top / source.name):
                edits.copy(source, top / source.name)
                copied = True
    return copied


def new_removal(edits: Edits, directory: Path, name: str) -> Path:
    """Creates the folder for what is about to be removed, with copies of the two main files."""
    kept = directory / REMOVED / f"{name}-{_number(last_removal(directory, name)) + 1}"
    edits.folder(kept, 0o700)
    edits.create(kept / ".gitignore", "*\n")
    edits.create(kept / UNDEPLOYED, "")
    for file in (DEPLOY_FILE, CLUSTER_FILE):
        edits.create(kept / file, read_text(directory / file))
    return kept


def remove_service(directory: Path, name: str) -> Path:
    """Returns the folder that keeps its files, whose passwords its data still need."""
    paths = ServicePaths(name)
    rules = identities.admitted(load_config(directory / CLUSTER_FILE))
    numbered = [str(one) for one in rules if one.service == name and one.number]

    def is_named(table: Any) -> bool:
        return bool(table["name"] == name)

    def is_rule(table: Any) -> bool:
        return table["name"].startswith(f"{name}@") and name in table.get("groups", ())

    with all_or_nothing() as edits:
        kept = new_removal(edits, directory, name)
        for file, key, is_own in (
            (DEPLOY_FILE, "service", is_named),
            (CLUSTER_FILE, "group", is_named),
            (CLUSTER_FILE, "access", is_rule),
        ):
            edits.replace(directory / file, without_tables(directory / file, key, is_own))
        hosts = [path.name for path in directory.glob(f"{paths.source}/hosts/*")]
        for identity in (
            *map(paths.identity, hosts),
            *numbered,
            *map(paths.server_identity, hosts),
        ):
            for end in ("crt", "key"):
                edits.move(directory / CERTS / f"{identity}.{end}", kept / CERTS)
        edits.move(directory / paths.source, kept / "services")
        load(directory)
    return kept


def without_tables(path: Path, key: str, is_removed: Callable[[Any], bool]) -> str:
    """The file's text without some of its [[key]] sections. A comment belongs to the section below
    it, whereas tomlkit would delete it with the one above."""
    text = read_text(path)
    for table in tomlkit.parse(text).get(key, ()):
        if is_removed(table):
            section = tomlkit.dumps({key: AoT([table], parsed=True)})
            body = re.sub(r"(?m)^(\s|#.*$)*\Z", "", section.lstrip().partition("\n")[2])
            header = rf"(?m)^(\r?\n)?([ \t]*#.*\n)*[ \t]*\[\[\W*{key}\W*\]\].*\n"
            text, found = re.subn(header + re.escape(body), "", text)
            if not found:
                raise ConfigError(f"{path}: write {table['name']} as one [[{key}]] section")
    return text

"""Takes a host out of a cluster's directory."""

from collections.abc import Collection
from pathlib import Path
from typing import Any

from coord.config import load as load_config
from coord.config.backups import backup_dir
from coord.config.load import parse, read_text, read_toml
from coord.deployment.directory import identities
from coord.deployment.directory.agent_file import AgentFile
from coord.deployment.directory.edits import Edits
from coord.deployment.directory.identities import ServiceIdentity
from coord.deployment.editing.service_removal import last_removal, new_removal, without_tables
from coord.deployment.layout import (
    AGENT_FILE,
    CERTS,
    CLUSTER_FILE,
    DATABASES,
    DEPLOY_FILE,
    HOSTS,
    ROUTER_ENDPOINTS,
    ROUTER_KEYS,
    ServicePaths,
)
from coord.deployment.model import Deployment, Host
from coord.net.addresses import split_host_port


def last_host_removal(directory: Path, name: str) -> Path | None:
    """The folder that keeps the host's files. No service has a dot in its name."""
    return last_removal(directory, f"host.{name}")


def removed_host(kept: Path, name: str) -> Host | None:
    """As deploy.toml had it before that removal, without its units."""
    listed = read_toml(kept / DEPLOY_FILE).get("host", ())
    return next((Host(name, one["ssh"], ()) for one in listed if one["name"] == name), None)


def service_folders(root: Path, name: str) -> dict[str, Path]:
    """By service, the host's own folders in a directory or in a removal's folder."""
    folders = (folder / HOSTS / name for folder in sorted(root.glob("services/*")))
    return {one.parent.parent.name: one for one in folders if (one / AGENT_FILE).exists()}


def data_folders(directory: Path, kept: Path, name: str) -> list[str]:
    """Where a removed host may have data, according to the folder that keeps its files."""
    config = parse(read_text(kept / CLUSTER_FILE), Path("/etc/coord", CLUSTER_FILE))
    has_node = any(node.name == name for node in config.nodes)
    folders = [config.storage.dir / name, backup_dir(config, name)] * has_node
    for service, own in service_folders(kept, name).items():
        paths = ServicePaths(service)
        folders += map(Path, (paths.home, f"/var/lib/coord-agent/{service}"))
        for path in filter(Path.exists, (directory / paths.source / AGENT_FILE, own / AGENT_FILE)):
            file = read_toml(path)
            keys = (("agent", "state"), *((kind, "data") for kind in DATABASES))
            folders += (Path(file[table][key]) for table, key in keys if key in file.get(table, {}))
    return [str(one) for one in dict.fromkeys(folders) if not set(one.parents) & set(folders)]


def deployed_identities(directory: Path, name: str) -> list[ServiceIdentity]:
    """The host's rules, apart from those of groups that were never deployed from the directory."""
    rules = identities.admitted(load_config(directory / CLUSTER_FILE))
    own = (one for one in rules if one.host == name)
    return [one for one in own if (directory / ServicePaths(one.service).source).exists()]


def remove_host_files(edits: Edits, deployment: Deployment, name: str) -> Path:
    """Also removes what is left of a host that was taken out by hand. Returns the folder that
    keeps its files."""
    directory, config = deployment.directory, load_config(deployment.config_path)
    kept = new_removal(edits, directory, f"host.{name}")
    for file, key in ((DEPLOY_FILE, "host"), (CLUSTER_FILE, "node")):
        text = without_tables(directory / file, key, lambda table: table["name"] == name)
        edits.replace(directory / file, text)
    with edits.document(directory / DEPLOY_FILE) as file:
        for service in file.get("service", ()):
            if name in service["hosts"]:
                service["hosts"].remove(name)
    own = deployed_identities(directory, name)
    revoke(edits, directory, own)
    folders = service_folders(directory, name)
    names = [*map(str, own), *(ServicePaths(one).server_identity(name) for one in folders)]
    if nodes := [node for node in config.nodes if node.name == name]:
        names.append(name)
        replace_endpoints(edits, directory, {nodes[0].api})
    for one in names:
        for end in ("crt", "key"):
            edits.move(directory / CERTS / f"{one}.{end}", kept / CERTS)
    for folder in folders.values():
        _distrust_router(edits, folder.parent.parent, name)
        edits.move(folder, kept / folder.parent.relative_to(directory))
    return kept


def revoke(edits: Edits, directory: Path, revoked: Collection[ServiceIdentity]) -> None:
    """Deletes their access rules for good."""
    path, names = directory / CLUSTER_FILE, set(map(str, revoked))
    edits.replace(path, without_tables(path, "access", lambda rule: rule["name"] in names))
    identities.record_revoked(edits, directory, revoked)


def replace_endpoints(edits: Edits, directory: Path, gone: set[str]) -> None:
    """The files that name one of these endpoints get those of the present nodes instead."""
    present = [node.api for node in load_config(directory / CLUSTER_FILE).nodes]

    def updated(old: list[str]) -> list[str]:
        new = dict.fromkeys(one for one in (*old, *present) if one in present or one not in gone)
        return list(new) if gone.intersection(old) else old

    for path in directory.glob(f"services/**/{AGENT_FILE}"):
        if path.parent.parent.name in ("services", HOSTS):
            with edits.document(path) as file:
                old: Any = file.get("member", {}).get("endpoints")
                if isinstance(old, list) and (new := updated([*map(str, old)])) != old:
                    for one in [one for one in old if one not in new]:
                        old.remove(one)
                    old.extend([one for one in new if one not in old])  # In place, for comments.
    for name in ROUTER_KEYS.values():
        for path in directory.glob(f"services/*/{HOSTS}/*/{name}"):
            text = ROUTER_ENDPOINTS.sub(
                lambda found: ",".join(updated(found[0].split(","))), old := read_text(path)
            )
            if text != old:
                edits.replace(path, text)


def _distrust_router(edits: Edits, service_folder: Path, name: str) -> None:
    """MariaDB lets the hosts in `routers` name any caller's address."""
    source = AgentFile(service_folder, name)
    if "mariadb" not in source.values:
        return
    address = split_host_port(source.values.get("member", {}).get("address", ""))[0]
    for path in filter(None, (source.shared, *service_folder.glob(f"{HOSTS}/*/{AGENT_FILE}"))):
        with edits.document(path) as file:
            if address in (routers := file.get("mariadb", {}).get("routers", ())):
                routers.remove(address)

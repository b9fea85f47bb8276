"""Rebuilds a lost directory from the files that `deploy` has put on the hosts."""

import io
import json
from collections.abc import Callable
from pathlib import Path

from coord.config import certs
from coord.config import load as load_config
from coord.config.load import read_text
from coord.deployment.directory import history, inventory
from coord.deployment.directory.edits import all_or_nothing, draft_of, refuse_existing
from coord.deployment.directory.git import IGNORED
from coord.deployment.directory.webhook import ignore_url_file
from coord.deployment.layout import CERTS, CLUSTER_FILE, DEPLOY_FILE, IGNORED_SECRETS
from coord.deployment.loading.directory import load
from coord.deployment.model import Deployment, Host
from coord.deployment.package import deploy_files
from coord.deployment.remote.ssh import HostError, SshConnection
from coord.deployment.remote.survey import Survey, ask


def describe_origin(deployment: Deployment, host: Host) -> str:
    """What a host records for a recovery: deploy.toml, and the source of each of its files."""
    directory = deployment.directory
    sources = {
        file.path: str(file.source.relative_to(directory))
        for unit in host.units
        for file in unit.files
        if file.source
        and file.source.is_relative_to(directory)
        and not file.source.is_relative_to(deploy_files())
    }
    text = read_text(directory / DEPLOY_FILE)
    return json.dumps({"host": host.name, "inventory": text, "sources": sources})


def recorded_name(survey: Survey) -> str:
    """The name under which the host was last deployed. Empty if it has no such record."""
    try:
        return str(json.loads(survey.get("host", "origin"))["host"])
    except (ValueError, KeyError, TypeError):
        return ""


def recover_directory(
    directory: Path, first: Host, connect: Callable[[Host], SshConnection]
) -> list[str]:
    """No host has the keys of the CA and of coordctl, so it starts a rotation. Returns what is left
    to the operator. Raises CoordError, and has then created nothing."""
    refuse_existing(directory)
    with all_or_nothing() as edits:
        edits.folder(directory.parent)
        with draft_of(directory) as draft:
            return _fill(draft, first, connect)


def _fill(draft: Path, first: Host, connect: Callable[[Host], SshConnection]) -> list[str]:
    notes: list[str] = []
    done = _copy_files(connect(first), draft, notes)
    if not (draft / CLUSTER_FILE).exists():
        raise HostError(f"{first.ssh} has no node: name a host that has one")
    config = load_config(draft / CLUSTER_FILE)
    complete = True
    for name, ssh in inventory.read(draft / DEPLOY_FILE, config).hosts.items():
        connection = None
        try:
            if name != done:
                _copy_files(connection := connect(Host(name, ssh, ())), draft, notes)
        except HostError as error:
            if connection and not connection.is_open:
                raise  # The host exists, so another run can copy its files.
            complete = False
            notes.append(
                f"the files of {name} are missing; write them like another host's, or delete the "
                f"new directory and run this again. {error}"
            )
    (draft / ".gitignore").write_text(IGNORED)
    with all_or_nothing() as edits:
        ignore_url_file(edits, draft, config)
    for folder in draft.glob("services/*"):
        (folder / ".gitignore").write_text(IGNORED_SECRETS)
    if config.security.ca:
        certs.rotate_authority(draft / CERTS, name=config.cluster.name, key_lost=True)
        for name in certs.issued_names(draft / CERTS):
            certs.renew(draft / CERTS, name)
        if config.client.cert and not config.client.cert.exists():
            certs.issue(draft / CERTS, config.client.cert.stem, kind="client")
    if complete:
        load(draft)
    return notes


def _copy_files(connection: SshConnection, draft: Path, notes: list[str]) -> str:
    """Returns the host's name."""
    survey = ask(connection, ())
    if not survey.get("host", "origin"):
        raise HostError(f"{connection.host.ssh} was not deployed by a release that can recover")
    origin = json.loads(survey.get("host", "origin"))
    survey = ask(connection, (("file", path) for path in origin["sources"]))
    contents = [(DEPLOY_FILE, origin["inventory"].encode(), 0o600)]
    for path, source in origin["sources"].items():
        if not (draft / source).resolve().is_relative_to(draft.resolve()) or "/." in f"/{source}":
            raise HostError(f"{connection.host.ssh} names the invalid file {source!r}")
        if found := survey.get("file", path):
            connection.stream("copy", ["cat", "--", path], io.BytesIO(), content := io.BytesIO())
            contents.append((source, content.getvalue(), int(found.split()[1], 8) & 0o700))
    for source, data, mode in contents:
        if not (target := draft / source).exists():
            target.parent.mkdir(parents=True, exist_ok=True)
            target.touch(mode)
            target.write_bytes(data)
        elif target.read_bytes() != data:
            notes.append(f"{origin['host']} has another {source}, which `deploy` will replace")
    if not history.is_known(draft, last := survey.get("host", "deployment")):
        history.remember(draft, last)
    return str(origin["host"])

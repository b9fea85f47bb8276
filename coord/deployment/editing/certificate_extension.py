"""Extends the certificates of a cluster's directory to the end of its CA."""

from pathlib import Path

from coord.config import certs, load
from coord.config.schema import path_for_node
from coord.deployment.directory import identities, inventory
from coord.deployment.directory.edits import Edits, all_or_nothing
from coord.deployment.layout import CERTS, CLUSTER_FILE, ServicePaths
from coord.errors import ConfigError
from coord.system import SystemClock
from coord.tls.expiry import file_warnings


def extend_certificates(edits: Edits, directory: Path) -> list[str]:
    """Returns notes. A read-only directory is deployed as it is."""
    listed, folder = inventory.find(directory), directory / CERTS
    config = load(directory / CLUSTER_FILE)
    if config.security.insecure:
        return []
    nodes = {path_for_node(config.security.cert, node.name).stem for node in config.nodes}
    needed = nodes | {str(one) for one in identities.in_use(directory)}
    for service in inventory.read(listed, config).services:
        needed.update(map(ServicePaths(service.name).server_identity, service.hosts))
    if config.client.cert:
        needed.add(config.client.cert.stem)
    revoked = {str(one) for one in identities.revoked(directory)} - needed
    admitted = {rule.name for rule in config.security.access}

    def is_wanted(one: certs.Extension) -> bool:
        """A period that the user has chosen stays, unless the cluster itself would stop."""
        name = one.path.stem
        may_connect = name not in revoked and (one.kind == "client" or name in admitted)
        return name in needed or (may_connect and not one.has_chosen_period)

    extensions = [*filter(is_wanted, certs.extensions(folder))]
    try:
        with all_or_nothing() as own:
            for one in extensions:
                own.replace(one.path, one.content.decode(errors="surrogateescape"))
            edits.adopt(own)
    except ConfigError as error:
        return [f"the certificates are not extended: {error.message}"]
    notes = []
    if longer := [one.path for one in extensions if not one.only_http]:
        notes.append(
            f"{CERTS}/ gets certificates that end with the CA, for the same keys: "
            f"{_names(longer)}. If you use git, commit them"
        )
    if others := [path for path in longer if path.stem not in needed]:
        notes.append(f"give these to their clients, which `deploy` does not do: {_names(others)}")
    if short := [one.path for one in extensions if one.only_http]:
        notes.append(f"{CERTS}/ gets new certificates for the HTTP port, in {_names(short)}")
    now_s = SystemClock().wall_ms() / 1000
    files = (folder / f"{name}.crt" for name in sorted(needed))
    if ending := [one for file in files for one in file_warnings(file, config.security.ca, now_s)]:
        notes.append(
            f"{ending[0]}. `deploy` extends a certificate only with the key of coord's CA in "
            f"{CERTS}/ca.key, and only to that CA's end; see: "
            f"coordctl help node_certificate_expires"
        )
    return notes


def _names(paths: list[Path]) -> str:
    return ", ".join(path.name for path in paths)

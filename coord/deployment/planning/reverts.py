"""Finds what a directory must not undo when git has taken it back to an earlier state.

The hosts say what is in effect, and git's history says what the directory once had. A restore
needs no rule here for `deploy`, which refuses hosts with another cluster id even with --force.
"""

import json
import tomllib
from collections.abc import Iterable, Iterator
from contextlib import suppress
from pathlib import Path
from typing import Any

from coord.config import Config, load
from coord.config.access import Access, Role, covers
from coord.config.load import read_text
from coord.deployment.directory import identities
from coord.deployment.directory.git import has_had, lines_ever_added
from coord.deployment.directory.identities import REVOKED_FILE
from coord.deployment.directory.inventory import destination_host
from coord.deployment.layout import CERTS, CLUSTER_FILE, DEPLOY_FILE
from coord.deployment.planning.plan import CERTIFICATE, parse_cluster
from coord.deployment.remote.survey import CLUSTER_FILE as INSTALLED_CLUSTER_FILE
from coord.deployment.remote.survey import Survey


def readmitted(directory: Path, surveys: Iterable[Survey]) -> Iterator[str]:
    """The revoked identities that would get their rules back. Unlike `undone`, it suits any
    directory, because a revert of an older commit leaves the last deployment's line in place."""
    installed = [set(identities.admitted(config)) for config in _installed(surveys)]
    wanted = set(identities.admitted(load(directory / CLUSTER_FILE)))
    if added := {one for admitted in installed for one in wanted - admitted}:
        yield from (_revocation(one) for one in _forgotten(directory) if one in added)


def undone(directory: Path, surveys: list[Survey]) -> Iterator[str]:
    """For hosts with a deployment that the directory has gone back past. Raises ConfigError."""
    yield from map(_revocation, _forgotten(directory))
    with_nodes = _newest([one for one in surveys if one.get("text", INSTALLED_CLUSTER_FILE)])
    config, installed = load(directory / CLUSTER_FILE), _installed(with_nodes)
    if not installed:
        yield "changes that only a host with a node can show; include one"
    for current in installed:
        if current.cluster.id != config.cluster.id:
            yield f"the restore that made the cluster's id '{current.cluster.id}'"
        if _nodes(current) != _nodes(config):
            yield f"a change of the nodes in {CLUSTER_FILE}"
        for rule in config.security.access:
            is_granted = any(_includes(one, rule) for one in current.security.access)
            # One that git has never had is new, like the token that `deploy` adds.
            if not is_granted and has_had(directory, CLUSTER_FILE, rule.token_sha256 or rule.name):
                yield f"the revocation of rights of {rule.name}"
    wanted = tomllib.loads(read_text(directory / DEPLOY_FILE))
    for survey in _newest(surveys):
        with suppress(ValueError, KeyError, TypeError):  # Hosts that 0.2.0 has deployed have none.
            recorded = tomllib.loads(json.loads(survey.get("host", "origin"))["inventory"])
            if _hosts_differ(recorded, wanted):
                yield f"a change of the hosts in {DEPLOY_FILE}"
    for survey in with_nodes:
        if (ca := config.security.ca) and (
            trusted := survey.get("text", f"/etc/coord/{CERTS}/{ca.name}")
        ):
            for one in _authorities(read_text(ca)) - _authorities(trusted):
                if has_had(directory, f"{CERTS}/{ca.name}", one[-1]):
                    yield f"the retirement of a CA in {CERTS}/{ca.name}"


def _newest(surveys: list[Survey]) -> list[Survey]:
    """A host that the last deployment has left out has an older state."""
    last = max((one.get("host", "deployment") for one in surveys), default="")
    return [one for one in surveys if one.get("host", "deployment") == last]


def _installed(surveys: Iterable[Survey]) -> list[Config]:
    texts = {survey.get("text", INSTALLED_CLUSTER_FILE) for survey in surveys}
    return [config for config in map(parse_cluster, sorted(texts)) if config]


def _forgotten(directory: Path) -> list[identities.ServiceIdentity]:
    """Those that the list of revoked identities has had, and now lacks."""
    ever = identities.parse_identities(lines_ever_added(directory, REVOKED_FILE))
    return sorted(set(ever).difference(identities.revoked(directory)))


def _revocation(identity: identities.ServiceIdentity) -> str:
    return f"the revocation of {identity} in {REVOKED_FILE}"


def _nodes(config: Config) -> set[tuple[str, str, str]]:
    return {(node.name, node.peer, node.api) for node in config.nodes}


def _includes(rule: Access, other: Access) -> bool:
    """Whether the rule allows the same caller all that the other does."""
    if (rule.name, rule.token_sha256) != (other.name, other.token_sha256):
        return False
    if rule.role == Role.ADMIN or other.role == Role.VIEWER:
        return True
    has_groups = all(covers(rule.groups, group) for group in other.groups or ["*"])
    return rule.role == other.role and has_groups


def _hosts_differ(*inventories: dict[str, Any]) -> bool:
    """The user that ssh logs in as does not count, nor does a service that only one file has."""
    hosts, other_hosts = (
        {one["name"]: destination_host(one["ssh"]) for one in file["host"]} for file in inventories
    )
    placed, other = (
        {one["name"]: set(one["hosts"]) for one in file.get("service", ())} for file in inventories
    )
    return hosts != other_hosts or any(
        placed[name] != other[name] for name in placed.keys() & other
    )


def _authorities(text: str) -> set[tuple[str, ...]]:
    """For each certificate, the full lines of its Base64. The last is part of its signature."""
    blocks = (block.decode().split() for block in CERTIFICATE.findall(text.encode()))
    return {
        tuple(line for line in block if len(line) == 64) or (" ".join(block),) for block in blocks
    }

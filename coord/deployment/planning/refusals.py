"""Refuses to deploy files with which the hosts would start, but not do what was meant."""

from collections.abc import Mapping
from pathlib import Path

from coord.config import Config, load
from coord.config.ambiguities import in_path
from coord.config.load import config_error
from coord.config.refusals import ambiguities, excess
from coord.deployment.directory import inventory
from coord.deployment.directory.agent_file import AgentFile
from coord.deployment.layout import CLUSTER_FILE, ServicePaths
from coord.deployment.model import Deployment, Host
from coord.deployment.planning.plan import parse_cluster
from coord.deployment.remote import survey
from coord.errors import ConfigError


def refuse_ambiguities(deployment: Deployment) -> None:
    """Raises ConfigError. Only for `coordctl deploy`: the commands that repair a cluster deploy
    too, and must work with the files that it has run with."""
    directory, path = deployment.directory, deployment.config_path
    config = load(path)
    errors = [config_error(path, found).message] if (found := ambiguities(config)) else []
    for service in inventory.read(inventory.find(directory), config).services:
        for host in service.hosts:
            try:
                AgentFile(directory / ServicePaths(service.name).source, host).load(strict=True)
            except ConfigError as error:
                errors.append(error.message)
    for unit in (unit for host in deployment.hosts for unit in host.units):
        for word in unit.options:
            value = word.partition("=")[2] if word.startswith("--") else word
            if value.startswith("~") and (doubt := in_path(value)):
                errors.append(f"{unit.options_at}: OPTIONS: {'; '.join(doubt)}")
    if errors:
        raise ConfigError("\n".join(dict.fromkeys(errors)))


def refuse_excess(directory: Path, config: Config, surveys: Mapping[Host, survey.Survey]) -> None:
    """Raises ConfigError if the file would take the cluster beyond a limit that it is within."""
    if not (found := excess(config)):
        return
    texts = {host.name: one.get("text", survey.CLUSTER_FILE) for host, one in surveys.items()}
    installed = [one for one in map(parse_cluster, set(texts.values())) if one]
    is_known = installed or all(node.name in texts for node in config.nodes)
    if is_known and not any(map(excess, installed)):
        raise config_error(directory / CLUSTER_FILE, found)

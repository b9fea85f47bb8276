"""Changes a cluster's directory for a new machine that takes the place of a lost host."""

import re
from pathlib import Path

from coord.config import certs
from coord.config import load as load_config
from coord.config.load import read_text
from coord.deployment.databases.tls import DatabaseTls
from coord.deployment.directory import inventory
from coord.deployment.directory.agent_file import AgentFile
from coord.deployment.directory.edits import Edits, all_or_nothing
from coord.deployment.editing.new_host import NewHost
from coord.deployment.layout import AGENT_FILE, CERTS, DEPLOY_FILE, REPLACING_FILE, ROUTER_KEYS
from coord.deployment.loading.directory import node_hosts
from coord.deployment.model import Deployment, Host
from coord.errors import ConfigError
from coord.net.addresses import split_address
from coord.system.files import write_atomically


def unfinished(directory: Path) -> dict[str, str]:
    """The hosts whose replacement has begun, each with the new address that was given, if any."""
    path = directory / REPLACING_FILE
    lines = read_text(path).splitlines() if path.exists() else []
    return {name: address for name, _, address in (line.partition(" ") for line in lines)}


def record(directory: Path, hosts: dict[str, str]) -> None:
    """Sets what `unfinished` returns. Raises ConfigError."""
    path, text = directory / REPLACING_FILE, "".join(f"{n} {to}\n" for n, to in hosts.items())
    with all_or_nothing():
        if hosts:
            write_atomically(path, text.encode(), mode=0o644, shared_directory=True)
        else:
            path.unlink(missing_ok=True)


def move_host(edits: Edits, deployment: Deployment, old: Host, new: NewHost) -> None:
    """Gives the host another address, in all files and certificates that name it."""
    directory, config = deployment.directory, load_config(deployment.config_path)
    nodes = [node for node in config.nodes if node.name == old.name]
    used = [address for node in nodes for address in (node.peer, node.api, node.http)]
    addresses = {split_address(one)[0] for one in (*used, *(u.address for u in old.units)) if one}
    if len(addresses) > 1 or any((":" in one) != (":" in new.address) for one in addresses):
        raise ConfigError(
            f"{new.address} cannot take the place of {', '.join(sorted(addresses))}: change the "
            f"files and certificates by hand, and then give no address"
        )
    with edits.document(directory / DEPLOY_FILE) as file:
        user = "" if "@" in new.ssh else "".join(old.ssh.removeprefix("ssh://").rpartition("@")[:2])
        next(host for host in file["host"] if host["name"] == old.name)["ssh"] = user + new.ssh
    for address in addresses - {new.address}:
        # Without a port, a short name may also be that of a node or a member.
        ending = r"(?![\w.-]|:\w*[:\]])" if address != old.name else r"(?=:\d)"
        pattern = re.compile(rf"(?<![\w.:-]){re.escape(address)}{ending}")
        names = (AGENT_FILE, *ROUTER_KEYS.values())
        files = (path for name in names for path in directory.glob(f"services/*/hosts/*/{name}"))
        agents = ((host, u) for host in deployment.hosts for u in host.units if u.kind == "agent")
        shared = {AgentFile(directory / "services" / u.group, h.name).shared for h, u in agents}
        for path in (deployment.config_path, *files, *filter(None, shared)):
            edits.replace(path, pattern.sub(new.address, read_text(path)))
        config = load_config(deployment.config_path)
        if nodes and not config.security.insecure:
            edits.vacate(*(directory / CERTS / f"{old.name}.{end}" for end in ("crt", "key")))
            certs.issue(directory / CERTS, old.name, hosts=node_hosts(config.node(old.name)))
        for service in inventory.read(directory / DEPLOY_FILE, config).services:
            if (tls := DatabaseTls(directory, service)).has_begun:
                tls.issue_certificates(edits)

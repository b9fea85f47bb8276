"""Tries the connections that the hosts need between each other."""

from collections.abc import Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor

from coord.config import Config
from coord.deployment.model import Host
from coord.deployment.remote.ssh import SshConnection
from coord.net.addresses import join_address, split_address, validate_address

OPEN, REFUSED = "open", "refused"
"""Results of `try_ports` in remote.sh. Any other means that the host was not reached."""


def blocked_ports(connections: dict[Host, SshConnection], config: Config) -> list[str]:
    """Describes the blocked ports. A refusal counts only if the port's own host can connect."""
    hosts = list(connections)

    def try_from(source: Host) -> dict[str, str]:
        addresses = sorted({address for *_, address in _needed(source, hosts, config)})
        parts = (str(part) for one in addresses for part in (one, *split_address(one)))
        _, output = connections[source].try_call("try_ports", *parts)
        return dict(line.partition(" ")[::2] for line in output.splitlines())

    with ThreadPoolExecutor() as pool:
        results = dict(zip(hosts, pool.map(try_from, hosts), strict=True))
    blocked: dict[tuple[str, str, str], list[str]] = {}
    for source in hosts:
        for target, what, address in _needed(source, hosts, config):
            result, listens = results[source].get(address), results[target].get(address) == OPEN
            if source != target and result not in (None, OPEN) and (listens or result != REFUSED):
                blocked.setdefault((target.name, what, address), []).append(source.name)
    return [
        f"{', '.join(sources)} cannot connect to {what} on {target}; open {address} in the firewall"
        for (target, what, address), sources in blocked.items()
    ]


def _needed(source: Host, hosts: Sequence[Host], config: Config) -> Iterator[tuple[Host, str, str]]:
    """The host, a description and the address of each port that `source` uses or has."""
    nodes = {str(node.name): node for node in config.nodes}
    groups = {unit.group for unit in source.units if unit.database or unit.kind == "router"}
    for host in hosts:
        if node := nodes.get(host.name):
            yield host, "the node", node.api
            if source.name in nodes:
                yield host, "the node", node.peer
        for agent in (one for one in host.units if one.kind == "agent" and one.group in groups):
            try:
                name, _ = validate_address(agent.address)
            except ValueError:  # A member's address may be any text.
                continue
            yield host, agent.group, agent.address
            for unit in (one for one in host.units if one.group == agent.group):
                if unit.kind == "router" and f"*:{unit.ports[0]}" in unit.options:
                    yield host, f"a router of {unit.group}", join_address(name, unit.ports[0])

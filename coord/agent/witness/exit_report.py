"""The exit report: notifies the coordinator that a program has exited when no agent is running."""

from dataclasses import asdict
from pathlib import Path
from typing import Any

from coord.agent import known_nodes
from coord.agent.config.load import AgentConfig
from coord.agent.witness.registry import MonitoredMember
from coord.agent.witness.reporter import Reporter
from coord.client.transport.channel import Tls
from coord.client.transport.directory import NodeDirectory


def build_exit_report(member: MonitoredMember, config: AgentConfig) -> dict[str, Any]:
    """Everything that `send_exit_report` needs, as JSON.

    After an upgrade, the next release sends it, so the keys must not change. "ward" is the
    monitored member. The state directory is "state" with `discover`, and otherwise "cluster_state".
    """
    tls = config.tls and {name: path and str(path) for name, path in asdict(config.tls).items()}
    fields = {"group": member.group, "member": member.member, "secret": member.secret}
    report = {"ward": fields, "endpoints": config.endpoints, "tls": tls, "token": config.token}
    if isinstance(config.token, Path):
        report |= {"token": "", "token_file": str(config.token)}
    report["state" if config.discover.enabled else "cluster_state"] = str(config.state)
    return report


async def send_exit_report(exit_report: dict[str, Any]) -> None:
    tls = exit_report["tls"] and Tls(**exit_report["tls"])
    token = Path(exit_report["token_file"]) if "token_file" in exit_report else exit_report["token"]
    nodes = NodeDirectory(exit_report["endpoints"], enabled="cluster_state" not in exit_report)
    state = Path(exit_report.get("state") or exit_report["cluster_state"])
    known_nodes.restore(state, nodes)
    reporter = Reporter(exit_report["endpoints"], tls=tls, token=token, discover=nodes, state=state)
    reporter.report(MonitoredMember(**exit_report["ward"]))
    await reporter.wait()
    await reporter.close()

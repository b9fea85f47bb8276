"""The exit report: tells the coordinator that a program has ended when no agent is running."""

from dataclasses import asdict
from typing import Any

from coord.agent.config.load import AgentConfig
from coord.agent.witness.registry import MonitoredMember
from coord.agent.witness.reporter import Reporter
from coord.client.channel import Tls


def build_exit_report(ward: MonitoredMember, plan: AgentConfig) -> dict[str, Any]:
    """All that must be known to tell of it, for JSON."""
    tls = plan.tls and {name: path and str(path) for name, path in asdict(plan.tls).items()}
    known = {"group": ward.group, "member": ward.member, "secret": ward.secret}
    return {"ward": known, "endpoints": plan.endpoints, "tls": tls, "token": plan.token}


async def send_exit_report(exit_report: dict[str, Any]) -> None:
    tls = exit_report["tls"] and Tls(**exit_report["tls"])
    reporter = Reporter(exit_report["endpoints"], tls=tls, token=exit_report["token"])
    reporter.report(MonitoredMember(**exit_report["ward"]))
    await reporter.wait()
    await reporter.close()

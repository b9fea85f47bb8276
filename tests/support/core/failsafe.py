"""What the members of a failsafe group tell the state machine."""

from dataclasses import replace

from coord.core.commands import Ending, PutGroup, ReportFailsafe, Transfer

EXPIRY_MS = 1_100
"""Enough for a session without heartbeats to expire."""


def record(cluster):
    return cluster.state.groups[cluster.group].failsafe


def report(cluster, member, incarnation="", **fields):
    command = ReportFailsafe(
        request_id=f"report {cluster.index}",
        handle=cluster.session(member).handle,
        incarnation=incarnation or f"{member}-host",
        address=f"{member}:1",
        certificate=member.encode(),
        **fields,
    )
    outcome = cluster.request(command)
    cluster.run_planner()
    return outcome


def register(cluster, member, incarnation="", **fields):
    cluster.join(member, **fields)
    report(cluster, member, incarnation)


def acknowledge(cluster):
    report(cluster, cluster.primary(), acknowledged=record(cluster).version)


def end(cluster, member, cause):
    ending = Ending(handle=cluster.session(member).handle, cause=cause)
    cluster.apply(cluster.planner.complete(cluster.view, Transfer(endings=(ending,))))
    cluster.run_planner()


def change(cluster, **settings):
    group = cluster.state.groups[cluster.group]
    spec = replace(group.spec, **settings)
    return cluster.request(
        PutGroup(
            request_id=f"set {cluster.index}",
            name=group.name,
            spec=spec,
            generation=group.generation,
        )
    )

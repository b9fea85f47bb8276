"""What a host has on record while `coordctl deploy` changes it."""

from coord.deployment.model import File, Host, Unit
from coord.deployment.planning.plan import HostPlan, UnitAction, UnitStep
from coord.deployment.rollout.changes import HostChanges


class Records(dict):
    """Stands in for a connection."""

    def call(self, function, *arguments, payload=None):
        if function == "record":
            self[arguments[0]] = arguments[1]
        elif function == "run":
            self.setdefault("commands", []).append(" ".join(arguments))


def test_a_router_leaves_nothing_pending_for_the_agent_whose_files_it_shares():
    shared = File("/etc/coord-db/ca.crt", b"")
    units = (Unit("agent", "db", (shared,)), Unit("router", "db", (shared,)))
    steps = [UnitStep(unit, False, UnitAction.NONE, [], write=[shared]) for unit in units]
    records = Records()
    host = HostChanges(records, HostPlan(Host("n1", "n1", units), steps=steps), None, {})
    for step in steps:
        host.apply(step)
        host.restart(step)
        host.finish(step)
    assert records["pending/coord-agent@db.service"] == ""


def test_systemd_reads_a_drop_in_that_needs_no_restart():
    file = File("/etc/systemd/system/coord-router@db.service.d/coord-node-ports.conf", b"")
    step, records = UnitStep(Unit("router", "db", (file,)), True, UnitAction.NONE, []), Records()
    step.write = [file]
    HostChanges(records, HostPlan(Host("n1", "n1", ()), steps=[step]), None, {}).apply(step)
    assert records["commands"] == ["systemctl daemon-reload"]

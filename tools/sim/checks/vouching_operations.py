"""Operations on a cluster whose primary has its lease from vouching alone.

Each begins in a healthy cluster with `Options.always_vouch`. Afterwards a primary must again be
able to keep its term without the log.
"""

from collections.abc import Callable
from functools import partial

from coord.core.commands import AddAuditEntry
from coord.core.levels import MIN_LEVEL
from coord.core.state import Cause
from tools.sim.checks.vouching_script import Script, run_script
from tools.sim.faults.membership import is_fully_redundant, replace_node
from tools.sim.faults.restore import restore
from tools.sim.faults.vouching import fail_over_now


def _keep_term_without_log(script: Script) -> None:
    script.find_primary()
    script.set_logging(enabled=False)
    script.run(1.2 * script.session.ttl_ms)
    script.require_term()


def _restart_nodes(script: Script) -> None:
    for node in script.sim.nodes:
        node.min_level = MIN_LEVEL
        script.restart(node)
        script.set_logging(enabled=True)
        script.run(script.session.ttl_ms / 2)
    script.require_term()


def _replace_node(script: Script) -> None:
    replace_node(script.sim, script.sim.rng.one_of(script.sim.nodes))
    script.wait_for("the replacement", lambda: is_fully_redundant(script.sim))
    script.require_term()


def _end_at_once(script: Script, cause: Cause) -> None:
    """Neither an operator nor a witness waits for a vouched lease."""
    script.primary.crash()
    if cause is Cause.ASSERTED:
        fail_over_now(script.sim, script.session)
    script.wait_for(f"the {cause.name.lower()} end", script.has_ended, leases=0.3)


def _restore(script: Script) -> None:
    restore(script.sim, script.leader.replica.state.copy())


def _roll_back(script: Script) -> None:
    sim = script.sim
    disks, records = [node.disk.copy() for node in sim.nodes], sim.checker.copy_log_records()
    script.leader.submit(AddAuditEntry(request_id=sim.request_id("note")))
    script.run(script.session.ttl_ms / 2)
    for node, disk in zip(sim.nodes, disks, strict=True):
        node.crash(power=False)
        node.disk = disk
    sim.checker.rolled_back(records)
    for node in sim.nodes:
        node.start()
    script.wait_for("the recovery", lambda: not sim.checker.rollback_unnoticed)


def _upgrade(script: Script) -> None:
    """Until an upgraded node leads, nobody vouches, and an expiry needs no consent."""
    for node in (script.leader, script.voter):
        node.min_level = MIN_LEVEL
        script.restart(node)
        script.run(script.session.ttl_ms / 2)
        script.require_term()
        (former := script.primary).crash()
        script.find_primary()
        former.start()
    _restart_nodes(script)
    _keep_term_without_log(script)


def _operate(operation: Callable[[Script], None], script: Script) -> None:
    _keep_term_without_log(script)
    operation(script)
    script.set_logging(enabled=True)
    _keep_term_without_log(script)


_STEPS: dict[str, Callable[[Script], None]] = {
    "rolling restart": partial(_operate, _restart_nodes),
    "node replaced": partial(_operate, _replace_node),
    "failover now": partial(_operate, partial(_end_at_once, cause=Cause.ASSERTED)),
    "witness": partial(_operate, partial(_end_at_once, cause=Cause.WITNESSED)),
    "restore": partial(_operate, _restore),
    "rollback": partial(_operate, _roll_back),
    "upgrade": _upgrade,
}
OPERATIONS = {name: partial(run_script, steps) for name, steps in _STEPS.items()}

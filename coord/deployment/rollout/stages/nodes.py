"""Deploys the nodes one at a time, so that the cluster keeps its majority."""

from collections.abc import Iterator

from coord.deployment.rollout.gate import NotHealthy
from coord.deployment.rollout.stages import delays
from coord.deployment.rollout.stages.tasks import Task, TaskRunner, finish
from coord.system.clock import monotonic_s


def deploy_nodes(runner: TaskRunner) -> None:
    """A cluster without a majority is checked only when all of its nodes have had their turn.
    A node with a problem comes first, so that a change that broke it reaches no other."""
    gate, unchecked = runner.gate, []

    def order(task: Task) -> tuple[bool, bool, bool]:
        node = gate.node(task.step.unit.instance)
        leads = node is not None and node.role == "leader"
        return task.step.running, not runner.has_problem(task.step), leads

    for task in sorted(runner.needed("node"), key=order):
        step = task.step
        if step.verb == "restart":
            _restart_node(runner, task)
        else:
            runner.apply(task)
            if not step.running:
                runner.restart(task)
        if gate.nodes:
            runner.require([task], hold_s=delays.REPORT_S)
            task.host.finish(step)
        else:
            unchecked.append(task)
    runner.require(unchecked)
    finish(unchecked)


def _restart_node(runner: TaskRunner, task: Task) -> None:
    gate, name = runner.gate, task.step.unit.instance

    def wait_until_spare() -> bool:
        """False: the cluster has no majority to lose."""
        if not gate.nodes and gate.cluster_is_down():
            return False
        try:
            gate.wait(lambda: [gate.why_needed(name)])
        except NotHealthy as error:
            raise NotHealthy(
                f"{task.step.unit.name} was not restarted: {error.message}\n  If the cluster "
                f"cannot work until it is, stop that service by hand, and deploy again."
            ) from None
        return True

    wait_until_spare()
    runner.apply(task)
    works = wait_until_spare()  # The installation has taken a while.
    since_s = monotonic_s()
    runner.restart(task)
    if not works:
        return

    def not_back() -> Iterator[str]:
        node = gate.node(name)
        if node and node.uptime.ToMilliseconds() / 1000 > monotonic_s() - since_s:
            yield f"node {name} has not reported since its restart"

    runner.require([task], also=not_back)
    gate.verify()

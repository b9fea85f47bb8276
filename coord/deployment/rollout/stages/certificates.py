"""Gives the units new certificates and CAs, in an order that keeps them connected."""

from coord.deployment.rollout.stages import delays
from coord.deployment.rollout.stages.tasks import Task, TaskRunner
from coord.system.clock import sleep

PEM = b"-----BEGIN "


def trust_new_authorities(runner: TaskRunner) -> None:
    tasks = [(task, task.step.trust_first) for task in runner.tasks if task.step.trust_first]
    for task, bundle in tasks:
        runner.say(task, f"adding a CA for {task.step.unit.name}")
        task.host.replace_credentials(task.step, bundle)
    if tasks:
        only_nodes = all(task.step.unit.kind == "node" for task, _ in tasks)
        sleep(delays.REPORT_S if only_nodes else delays.TLS_RELOAD_S)
        runner.protect_what_works()


def renew_node_certificates(runner: TaskRunner) -> None:
    """A node restarts only once the cluster has answered, which expired ones may prevent."""
    if [task for task in runner.needed("node") if renew_before_restart(runner, task)]:
        runner.protect_what_works()


def renew_before_restart(runner: TaskRunner, task: Task) -> bool:
    """Returns whether the unit is to be restarted, and has got new certificates."""
    files = [file for file in task.step.write if file.content.startswith(PEM)]
    if not files or task.step.verb != "restart":
        return False
    runner.say(task, f"renewing the certificate of {task.step.unit.name}")
    task.host.replace_credentials(task.step, *files)
    return True


def retire_authorities(runner: TaskRunner) -> None:
    tasks = [(task, task.step.trust_last) for task in runner.tasks if task.step.trust_last]
    if tasks and any(task.step.unit.kind != "node" for task in runner.tasks):
        sleep(delays.TLS_RELOAD_S)
    for task, bundle in tasks:
        runner.say(task, f"removing a CA for {task.step.unit.name}")
        task.host.replace_credentials(task.step, bundle)
        runner.gate.wait(hold_s=delays.REPORT_S if task.step.unit.kind == "node" else 0)

"""The steps, in the order of a full run.

Each series gets new guests, which reach only each other and the test. By their first steps:

- deploy: the install guide reaches a passed drill in five commands, with no edited file. A further
  `deploy` changes nothing, renewed certificates move no primary, and a rebooted machine returns.
- deploy-postgres: the same for PostgreSQL. A row written through the router survives the drill.
- jump-host: behind a jump host, with one hardened guest, a program is rolled out under load without
  a failed request. Then a host is replaced, a backup restored and coord uninstalled.
- two-services: the guest with the primaries of a program and of PostgreSQL runs out of memory in
  six ways, without and with swap. The units' settings apply, no two programs work at once, no row
  is lost, the OOM killer spares coord, and all members return. The other guests are containers.
- deploy-upgrade: `deploy` upgrades a cluster that the previous release's manual installed.
- install: the manual installation, CA rotation, restore and upgrade, with power cuts, reboots,
  pauses and a frozen agent. Here and in deploy-upgrade, two copies of the service may run at once
  only after a pause.

Emulated guests are too slow for the default lease, though their clocks run at real speed. The first
four series use the timing that `deploy` proposes, and the other two set longer timeouts.

Containers lose what they have not synced in a power cut. They leave out `pause`, `watchdog` and
the shortages of memory, which need a kernel of their own, and add these:

- services: everyday work on PostgreSQL, MariaDB and a program with an SDK, 20 power cuts while an
  application writes, and a restore after the loss of two hosts.
- adopt-postgres, adopt-mariadb: the adoption of three of Debian's servers.
- previous-release: an upgrade, a switchover, a power cut and the removal of a lost host, while
  callers write through every router. No acknowledged row may be missing.
- miniflux: the same for Debian's miniflux, through notifications, logs, longer certificates, a
  revert, nightly backups, a restore, two further hosts and a reboot of all. What was written after
  the restored dump must be in the file that the restore saves first.
"""

from collections.abc import Awaitable, Callable

from tools.vm.layout import NO_HOST_CLOCK, NUMBERS
from tools.vm.steps import (
    adoption,
    deploy,
    deploy_upgrade,
    disasters,
    django_project,
    failures,
    install,
    life_cycle,
    memory,
    node_unit,
    operation,
    pause,
    python_service,
    restore,
    rotation,
    service,
    site,
    site_tasks,
    upgrade,
    watchdog,
)
from tools.vm.testbed import Testbed

Step = Callable[[Testbed], Awaitable[None]]

DEPLOYED: dict[str, Step] = {
    "deploy": deploy.deploy_program,
    "redeploy": deploy.deploy_again,
    "renew": deploy.renew_certificates,
    "deploy-reboot": deploy.reboot_primary,
}
LIFE_CYCLE: dict[str, Step] = {
    "jump-host": life_cycle.install,
    "roll-out": life_cycle.roll_out,
    "replace-host": life_cycle.replace_host,
    "restore-database": life_cycle.restore,
    "uninstall": life_cycle.uninstall,
}
MEMORY: dict[str, Step] = {
    "two-services": memory.deploy_services,
    "memory": memory.fill_without_swap,
    "memory-swap": memory.fill_with_swap,
}
MANUAL: dict[str, Step] = {
    "install": install.install,
    "service": service.start_service,
    "kill-agent": failures.kill_agent,
    "power-off": failures.power_off,
    "reboot": failures.reboot,
    "rotate-ca": rotation.rotate_ca,
    "pause": pause.pause_primary,
    "watchdog": watchdog.freeze_agent,
    "restore": restore.back_up_and_restore,
    "upgrade": upgrade.upgrade,
    "node-unit": node_unit.restart_policy,
}
OPERATION: dict[str, Step] = {
    "services": operation.install,
    "update-program": operation.update_program,
    "change-option": operation.change_option,
    "interrupt-sql": operation.interrupt_sql,
    "add-again": operation.add_again,
    "update-library": operation.update_library,
    "power-cuts": disasters.cut_power,
    "lost-majority": disasters.lose_majority,
}
PYTHON_SERVICE: dict[str, Step] = {
    "previous-release": python_service.install_previous,
    "loaded-upgrade": python_service.upgrade,
    "flask": python_service.add_service,
    "flask-switchover": python_service.switch_over,
    "flask-power-cut": python_service.cut_power,
    "remove-host": python_service.remove_host,
}
DJANGO: dict[str, Step] = {
    "django": django_project.install,
    "django-update": django_project.update,
    "django-password": django_project.change_password,
    "django-lost-host": django_project.lose_host,
}
SITE: dict[str, Step] = {
    "miniflux": site.install,
    "site-power-cut": site.cut_power,
    "site-self-reboot": site.reboot_primary,
    "site-notify": site_tasks.notify,
    "site-logs": site_tasks.read_logs,
    "site-certs": site_tasks.extend_certificates,
    "site-revert": site_tasks.revert,
    "site-backups": site_tasks.back_up,
    "site-restore": site_tasks.restore,
    "site-add-hosts": site_tasks.add_hosts,
    "site-reboot": site_tasks.reboot,
    "site-check": site.check,
}
ADOPTION: dict[str, Step] = {
    "adopt-postgres": adoption.adopt_postgres,
    "adopt-mariadb": adoption.adopt_mariadb,
}
SERIES: tuple[dict[str, Step], ...] = (
    DEPLOYED,
    {"deploy-postgres": deploy.deploy_postgres},
    {"deploy-upgrade": deploy_upgrade.upgrade},
    LIFE_CYCLE,
    MEMORY,
    MANUAL,
    OPERATION,
    PYTHON_SERVICE,
    DJANGO,
    SITE,
    *({name: step} for name, step in ADOPTION.items()),
)
"""Each starts on new guests. All of its steps but the last leave a working cluster."""
STEPS = {name: step for series in SERIES for name, step in series.items()}
VMS_ONLY = ("pause", "watchdog", *MEMORY)
"""They need a kernel of their own."""
CONTAINERS_ONLY = (*OPERATION, *PYTHON_SERVICE, *DJANGO, *SITE, *ADOPTION)
"""They need more CPU time than emulated guests have."""
PREREQUISITES = (
    *("deploy", "jump-host", "install", "service", "services", "update-program"),
    *("previous-release", "loaded-upgrade", "flask", "django", "two-services", "miniflux"),
)
"""The other steps of their series need them."""


def select(names: tuple[str, ...]) -> list[tuple[str, ...]]:
    """The steps to run on each set of guests. Without names, all."""
    wanted = set(names or STEPS)
    return [
        tuple(name for name in series if name in wanted or name in PREREQUISITES)
        for series in SERIES
        if wanted & set(series)
    ]


def choose_containers(series: tuple[str, ...]) -> tuple[int, ...]:
    """The guests that are containers beside virtual machines. Fast successors show a late stop,
    and leave the CPU to the emulated guests whose reaction is timed."""
    if series[0] in MEMORY:
        return tuple(NUMBERS[1:])
    if set(series) - set(PREREQUISITES) and set(series) <= {*PREREQUISITES, *VMS_ONLY}:
        return tuple(number for number in NUMBERS[1:] if number != NO_HOST_CLOCK)
    return ()

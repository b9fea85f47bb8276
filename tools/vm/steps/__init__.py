"""The steps, in the order of a full run. All but the last leave three working nodes."""

from collections.abc import Awaitable, Callable

from tools.vm.steps import (
    failures,
    install,
    node_unit,
    pause,
    restore,
    rotation,
    service,
    upgrade,
    watchdog,
)
from tools.vm.testbed import Testbed

STEPS: dict[str, Callable[[Testbed], Awaitable[None]]] = {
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
PREREQUISITES = ("install", "service")

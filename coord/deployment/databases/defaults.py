"""The server options with which a generated database behaves like Debian's own.

They are written into the directory, and are not defaults of the agent, so that an upgrade changes
no existing server. Debian's files cannot be used, because they name its own server's paths.
"""

import re
from collections.abc import Iterable, Iterator
from typing import Final

from coord.agent.databases.mysql.config.options import canonical
from coord.deployment.directory.agent_file import EXTENDS
from coord.deployment.layout import AGENT_FILE, ServicePaths
from coord.deployment.model import Host, Unit, database_settings

_STORED_PROGRAMS: Final = {
    "log-bin-trust-function-creators=ON": "its application cannot create triggers or functions"
}
OPTIONS: Final = {
    "postgres": {"log_line_prefix='%m [%p] %q%u@%d '": "its log names no user or database"},
    "mariadb": {
        # Each version's default collation for it is also Debian's.
        "character-set-server=utf8mb4": "on Debian 12 its tables get the character set latin1",
        **_STORED_PROGRAMS,
    },
    "mysql": _STORED_PROGRAMS,
}
"""For each kind of server, its options and what happens without them."""
UNIT_SETTINGS: Final = {
    # With the variable, the postmaster's children give up the protection.
    "postgres": ("OOMScoreAdjust=-900", "Environment=PG_OOM_ADJUST_FILE=/proc/self/oom_score_adj"),
    "mariadb": ("TasksMax=99%",),
}
"""What the agent's unit takes from Debian's. These change no data, so every service gets them."""


def missing_options(hosts: Iterable[Host]) -> Iterator[str]:
    """One warning for each service and option, and for each host that ignores the shared file."""
    lacking: dict[tuple[str, str, str], list[str]] = {}
    for host in hosts:
        for unit in host.units:
            if unit.kind == "agent" and unit.database:
                paths = ServicePaths(unit.instance)
                if any(file.path == f"{paths.etc}/{AGENT_FILE}" for file in unit.files):
                    yield (
                        f"{paths.source}/{AGENT_FILE} has no effect on {host.name}; begin that "
                        f"host's {AGENT_FILE} with {EXTENDS}"
                    )
                for option in _unset(unit):
                    key = (unit.instance, option, OPTIONS[unit.database][option])
                    lacking.setdefault(key, []).append(host.name)
    for (service, option, effect), names in lacking.items():
        yield (
            f'{service} lacks an option of new databases, so {effect}; add "{option}" to `options` '
            f"for {', '.join(names)}, as the manual says under "
            f"'Update an older directory'"
        )


def _unset(agent: Unit) -> list[str]:
    """Any value is the operator's choice, and so is a configuration file."""
    table = database_settings(agent)
    if "config_file" in table:
        return []
    given = {re.split(r"[\s']", canonical(option))[0] for option in table.get("options", ())}
    if "collation-server" in given:  # The server would not start with another character set.
        given.add("character-set-server")
    return [option for option in OPTIONS[agent.database] if canonical(option) not in given]

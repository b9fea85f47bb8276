"""Warns, in the log and in `coordctl status`, about settings in the file that are not in effect.

The file is read whenever it changes, but only for comparison: a warning then appears as soon as
the file is edited, and ends as soon as file and cluster agree again.
"""

import asyncio
import logging
from contextlib import suppress
from pathlib import Path
from typing import Final

from coord.config.diff import Action, Difference, action_for, compare
from coord.config.document import (
    RELOADED_KEYS,
    ConfigFile,
    machine_settings,
    node_settings,
    read_file,
)
from coord.config.load import format_finding
from coord.config.refusals import ambiguities, excess
from coord.config.schema import Config
from coord.errors import ConfigError, CoordError
from coord.node.interface import Coordinator
from coord.server.admin.configuration import cluster_config
from coord.store.v1 import peer_pb2
from coord.system.polling import pause
from coord.system.timeouts import scaled

log = logging.getLogger("coord.daemon")

POLL_S: Final = 0.5
FILE_POLL_S: Final = 2.0
REPORTED_MAX: Final = 10
"""Warnings in a node's report, which is sent every second."""


class ConfigMonitor:
    def __init__(self, file: ConfigFile, coordinator: Coordinator) -> None:
        """`file` is the one that the node was started with."""
        self._file = file
        self._coordinator = coordinator
        self._running = node_settings(file.config, coordinator.name)
        self._machine = machine_settings(file.config, coordinator.name)
        self._invalid = ""
        """Why the file cannot be used, if it has become invalid."""
        self._caught_up = False
        """Until then the state is that of an earlier time, and must not be compared."""
        self._compared: tuple[object, ...] = ()
        self._warnings: list[str] = []
        self._logged: set[str] = set()

    async def run(self) -> None:
        """Runs until cancelled."""
        await asyncio.gather(self._catch_up(), self._follow_file())

    async def _catch_up(self) -> None:
        while not self._caught_up:
            await pause(scaled(POLL_S))
            if self._coordinator.header().leader and self._coordinator.state.settings.cluster_id:
                with suppress(CoordError):
                    await self._coordinator.read_barrier()
                    self._caught_up = True
        self._log_new_warnings()

    async def _follow_file(self) -> None:
        seen = None
        while True:
            version = await asyncio.to_thread(_file_version, self._file.path)
            if version != seen:
                seen = version
                self._adopt(await asyncio.to_thread(self._read))
            self._log_new_warnings()
            await pause(scaled(FILE_POLL_S))

    async def reloaded(self) -> Config:
        """Call after a reload. Logs every setting that it has not put into effect, and returns
        the last valid configuration."""
        self._adopt(await asyncio.to_thread(self._read))
        if not self._invalid:
            current = self._own_settings()
            for values in (self._running, self._machine):
                values.update({key: current[key] for key in RELOADED_KEYS & values.keys()})
        self._compared, self._logged = (), set()
        self._log_new_warnings()
        return self._file.config

    def add_to_report(self, report: peer_pb2.NodeReport) -> None:
        warnings = self.warnings()
        report.config_warnings.extend(warnings[:REPORTED_MAX])
        if len(warnings) > REPORTED_MAX:
            more = len(warnings) - REPORTED_MAX
            report.config_warnings.append(f"{more} more differences; see: coordctl config diff")
        report.settings.update(self._running)

    def warnings(self) -> list[str]:
        state, roster = self._coordinator.state, self._coordinator.roster
        # Every change of a setting or a group adds an audit entry or a from_file group.
        groups = len(state.permanent_names())
        inputs = (state.audit[-1:], len(state.groups_from_file), groups, roster, self._caught_up)
        if inputs != self._compared:
            self._compared, self._warnings = inputs, self._compare()
        return self._warnings

    def _read(self) -> ConfigFile | ConfigError:
        try:
            return read_file(self._file.path)
        except ConfigError as error:
            return error

    def _adopt(self, result: ConfigFile | ConfigError) -> None:
        self._compared, self._invalid = (), ""
        if isinstance(result, ConfigFile):
            self._file = result
        else:
            self._invalid = (
                format_finding(result.findings[0]) if result.findings else result.message
            )

    def _own_settings(self) -> dict[str, str]:
        config, name = self._file.config, self._coordinator.name
        return node_settings(config, name) | machine_settings(config, name)

    def _compare(self) -> list[str]:
        differences = []
        try:
            if self._invalid:
                raise ConfigError(self._invalid)
            self._file.config.node(self._coordinator.name)
            if self._caught_up:
                cluster = cluster_config(self._coordinator, with_leases=False)
                differences = compare(self._file, cluster).differences
        except ConfigError as error:
            return [f"the next start would fail with this file: {error.message}"]
        current = self._own_settings()
        for key, value in (self._running | self._machine).items():
            if current.get(key, value) != value:
                action = action_for(key)
                remedy = f"this needs a {action} of the node"
                differences.append(Difference(key, current[key], value, action, remedy))
        refused = (*ambiguities(self._file.config), *excess(self._file.config))
        return [
            *map(format_finding, refused),
            *(str(one) for one in differences if one.action is not Action.KEEP),
        ]

    def _log_new_warnings(self) -> None:
        warnings = self.warnings()
        for warning in warnings:
            if warning not in self._logged:
                log.warning("the configuration file is not in effect", extra={"finding": warning})
        if self._logged and not warnings:
            log.info("the configuration file is in effect again")
        self._logged = set(warnings)


def _file_version(path: Path) -> tuple[int, ...]:
    """Changes when the file does. Empty if it is missing."""
    try:
        status = path.stat()
    except OSError:
        return ()
    return status.st_ino, status.st_size, status.st_mtime_ns, status.st_ctime_ns

"""Tracks the settings of a member that a reload cannot put into effect.

A new agent continues the session and the program of the previous one, so both keep the settings
that they were started with. Those values are part of the state that agents hand over.
"""

import shlex
from collections.abc import Callable, Mapping
from hashlib import sha256
from typing import Any, Final

from coord.agent.config.member import MemberConfig
from coord.api.v1.types_pb2 import PendingSetting
from coord.config.document import value_text
from coord.config.durations import format_duration

SESSION_KEYS: Final = ("address", "zone", "region", "priority", "nofailover", "drillable")
STOP_MODE: Final = "process.stop_mode"
EARLIER_RELEASES: Final = {STOP_MODE: "group"}
"""What is in effect under an agent or a guardian that does not know the key."""
COMMAND_SHOWN: Final = 60
"""In characters. The handed-over state must stay small."""


def fixed_settings(settings: MemberConfig) -> dict[str, str]:
    """The values that are read only when a session opens or the program starts, by key."""
    program = settings.program
    command = shlex.join(program.command)
    if len(command) > COMMAND_SHOWN:
        digest = sha256(command.encode(errors="replace")).hexdigest()[:6]
        command = f"{command[:COMMAND_SHOWN]}... #{digest}"
    return {
        **{f"member.{key}": value_text(getattr(settings.member, key)) for key in SESSION_KEYS},
        "process.command": command,
        STOP_MODE: program.stop_mode.name.lower(),
        "process.stop_signal": program.stop_signal.name,
        "process.stop_timeout": format_duration(program.stop_timeout_ms),
    }


class PendingSettings:
    def __init__(
        self,
        configured: Mapping[str, str],
        inherited: Mapping[str, Any] | None,
        guardian_has_stop_mode: Callable[[], bool] = lambda: True,
    ) -> None:
        """`inherited` is the previous agent's `to_json`. An older release hands over none."""
        self._configured = configured
        self._session: str = inherited["session"] if inherited else ""
        self._guardian_has_stop_mode = guardian_has_stop_mode
        self._in_effect = dict(configured)
        self.program_started()
        if inherited:
            self._in_effect |= EARLIER_RELEASES | inherited.get("values", {})

    def to_json(self) -> dict[str, Any]:
        return {"session": self._session, "values": dict(self._in_effect)}

    def set_session(self, session: str) -> None:
        if session != self._session:
            self._session = session
            self._adopt("member.")

    def program_started(self) -> None:
        """Also call it if no program is running: the next one has the configured values."""
        self._adopt("process.")
        if not self._guardian_has_stop_mode():
            self._in_effect |= EARLIER_RELEASES

    def describe(self) -> str:
        """The keys that are not in effect, with their old and new values; empty if none."""
        return ", ".join(
            one.name + f" ({one.running} -> {one.configured})" * (one.running != one.configured)
            for one in self.to_proto()
        )

    def to_proto(self) -> list[PendingSetting]:
        """A command may contain a secret, so only its key is given."""
        return [
            PendingSetting(name=key)
            if key == "process.command"
            else PendingSetting(
                name=key, running=old, configured=new, agent=self._needs_service_restart(key)
            )
            for key, new in self._configured.items()
            if (old := self._in_effect[key]) != new
        ]

    def _needs_service_restart(self, key: str) -> bool:
        return not self._guardian_has_stop_mode() if key == STOP_MODE else key.startswith("member.")

    def _adopt(self, prefix: str) -> None:
        self._in_effect |= {k: v for k, v in self._configured.items() if k.startswith(prefix)}

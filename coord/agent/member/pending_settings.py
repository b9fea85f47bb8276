"""Tracks the settings of a member that a reload cannot put into effect.

A new agent continues the session and the program of the previous one, so both keep the settings
that they were started with. Those values are part of the state that agents hand over.
"""

import shlex
from collections.abc import Mapping
from hashlib import sha256
from typing import Any, Final

from coord.agent.config.member import MemberConfig
from coord.api.v1.types_pb2 import PendingSetting
from coord.config.document import value_text
from coord.config.durations import format_duration

SESSION_KEYS: Final = ("address", "zone", "region", "priority", "nofailover", "drillable")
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
        "process.stop_mode": program.stop_mode.name.lower(),
        "process.stop_signal": program.stop_signal.name,
        "process.stop_timeout": format_duration(program.stop_timeout_ms),
    }


class PendingSettings:
    def __init__(self, configured: Mapping[str, str], inherited: Mapping[str, Any] | None) -> None:
        """`inherited` is the previous agent's `to_json`, if there was such an agent."""
        self._configured = configured
        self._session: str = inherited["session"] if inherited else ""
        self._in_effect = dict(configured)
        if inherited:
            self._in_effect |= inherited["values"]

    def to_json(self) -> dict[str, Any]:
        return {"session": self._session, "values": dict(self._in_effect)}

    def set_session(self, session: str) -> None:
        if session != self._session:
            self._session = session
            self._adopt("member.")

    def program_started(self) -> None:
        """Also call it if no program is running: the next one has the configured values."""
        self._adopt("process.")

    def describe(self) -> str:
        """The keys that are not in effect, with their old and new values; empty if none."""
        return ", ".join(
            one.name
            + (f" ({one.running} -> {one.configured})" if one.running != one.configured else "")
            for one in self.to_proto()
        )

    def to_proto(self) -> list[PendingSetting]:
        """A command may contain a secret, so only its key is given."""
        return [
            PendingSetting(name=key)
            if key == "process.command"
            else PendingSetting(
                name=key, running=old, configured=new, agent=key.startswith("member.")
            )
            for key, new in self._configured.items()
            if (old := self._in_effect[key]) != new
        ]

    def _adopt(self, prefix: str) -> None:
        self._in_effect |= {k: v for k, v in self._configured.items() if k.startswith(prefix)}

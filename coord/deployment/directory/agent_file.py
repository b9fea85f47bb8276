"""A member's agent.toml in a cluster's directory, together with the shared file that it extends.

A host gets the two as one file. The host's file names the shared one, so that the loss of that, or
a coordctl that does not know of it, is an error and deploys no database without its settings.
"""

from pathlib import Path
from typing import Any, Final

import tomlkit

from coord.agent.config.load import AgentConfig, load
from coord.config.load import config_error, parse_tables, read_text, read_toml
from coord.deployment.layout import AGENT_FILE, HOSTS
from coord.errors import ConfigError, Finding

SHARED: Final = f"../../{AGENT_FILE}"
EXTENDS: Final = f'extends = "{SHARED}"'


class AgentFile:
    # Its methods raise ConfigError.
    def __init__(self, service_folder: Path, host: str) -> None:
        self.own = service_folder / HOSTS / host / AGENT_FILE
        self.shared: Path | None = None
        self.text, self.values = read_text(self.own), read_toml(self.own)
        """What the agent gets."""
        if "extends" in self.values:
            if self.values.pop("extends") != SHARED:
                raise ConfigError(f"{self.own} can extend only its service's file: write {EXTENDS}")
            self.shared = service_folder / AGENT_FILE
            self.values = _merge(read_toml(self.shared), self.values)
            self.text = f"# `coordctl deploy` replaces this file.\n{tomlkit.dumps(self.values)}"

    def load(self, *, strict: bool = False) -> AgentConfig:
        """Validates it. An error names the file and line."""
        try:
            return load(self.own, for_other_host=True, strict=strict, text=self.text)
        except ConfigError as error:
            if not (self.shared and error.findings):
                raise
            by_file: dict[Path, list[Finding]] = {}
            for finding in error.findings:
                lines = {path: _line(path, finding.path) for path in (self.shared, self.own)}
                for path in [path for path in lines if lines[path]] or lines:
                    by_file.setdefault(path, []).append(finding._replace(line=lines[path]))
            messages = (config_error(*pair).message for pair in by_file.items())
            raise ConfigError("\n".join(messages)) from None


def _merge(shared: dict[str, Any], own: dict[str, Any]) -> dict[str, Any]:
    """Merges two tables. The host's keys win, and its `options` come last."""
    merged = dict(own)
    for key, value in shared.items():
        if isinstance(value, dict) and isinstance(own.get(key), dict):
            merged[key] = _merge(value, own[key])
        elif key == "options" and isinstance(own.get(key), list):
            merged[key] = value + own[key] if isinstance(value, list) else value
        else:
            merged.setdefault(key, value)
    return merged


def _line(path: Path, key: str) -> int:
    """The line that sets the key, or 0."""
    parts = tuple(key.split("."))
    value: Any = read_toml(path)
    for part in parts:
        value = value.get(part) if isinstance(value, dict) else None
    return 0 if value == [] else parse_tables(read_text(path), path)[1].lines.get(parts, 0)

"""Log formats of a node: one line per event, as text with name=value fields or as JSON."""

import json
import logging
from collections.abc import Iterator
from datetime import UTC, datetime
from typing import Any

from coord.system.logqueue import stderr

_STANDARD_ATTRIBUTES = frozenset(vars(logging.makeLogRecord({}))) | {
    "message",
    "asctime",
    "taskName",
}


def _extra_fields(record: logging.LogRecord) -> Iterator[tuple[str, Any]]:
    return (
        (name, value) for name, value in vars(record).items() if name not in _STANDARD_ATTRIBUTES
    )


def _timestamp(record: logging.LogRecord) -> str:
    created = datetime.fromtimestamp(record.created, UTC)
    return created.isoformat(timespec="milliseconds").replace("+00:00", "Z")


class TextFormatter(logging.Formatter):
    def format(self, record: logging.LogRecord) -> str:
        parts = [_timestamp(record), record.levelname.lower(), record.getMessage()]
        for name, value in _extra_fields(record):
            text = str(value)
            quoted = json.dumps(text, ensure_ascii=False) if set(text) & set(' "=\n') else text
            parts.append(f"{name}={quoted}")
        line = " ".join(parts)
        return f"{line}\n{self.formatException(record.exc_info)}" if record.exc_info else line


class JsonFormatter(logging.Formatter):
    def format(self, record: logging.LogRecord) -> str:
        entry = {
            "time": _timestamp(record),
            "level": record.levelname.lower(),
            "logger": record.name,
            "message": record.getMessage(),
        } | {name: str(value) for name, value in _extra_fields(record)}
        if record.exc_info:
            entry["exception"] = self.formatException(record.exc_info)
        return json.dumps(entry, ensure_ascii=False)


def configure_logging(*, as_json: bool, level: str) -> None:
    """Logs go to stderr: service managers collect them there."""
    stderr.setFormatter(JsonFormatter() if as_json else TextFormatter())
    root = logging.getLogger()
    root.handlers[:] = [stderr]
    root.setLevel(level.upper())
    logging.getLogger("aiohttp.access").setLevel(logging.WARNING)

"""How a node writes its log: one line an event, the facts behind the sentence as name=value, or all
of it as JSON."""

import json
import logging
from collections.abc import Iterator
from datetime import UTC, datetime
from typing import Any

from coord.logqueue import stderr

_OWN = frozenset(vars(logging.makeLogRecord({}))) | {"message", "asctime", "taskName"}


def _facts(record: logging.LogRecord) -> Iterator[tuple[str, Any]]:
    return ((name, value) for name, value in vars(record).items() if name not in _OWN)


def _time(record: logging.LogRecord) -> str:
    moment = datetime.fromtimestamp(record.created, UTC)
    return moment.isoformat(timespec="milliseconds").replace("+00:00", "Z")


class TextLines(logging.Formatter):
    def format(self, record: logging.LogRecord) -> str:
        told = [_time(record), record.levelname.lower(), record.getMessage()]
        for name, value in _facts(record):
            text = str(value)
            quoted = json.dumps(text, ensure_ascii=False) if set(text) & set(' "=\n') else text
            told.append(f"{name}={quoted}")
        line = " ".join(told)
        return f"{line}\n{self.formatException(record.exc_info)}" if record.exc_info else line


class JsonLines(logging.Formatter):
    def format(self, record: logging.LogRecord) -> str:
        told = {
            "time": _time(record),
            "level": record.levelname.lower(),
            "logger": record.name,
            "message": record.getMessage(),
        } | {name: str(value) for name, value in _facts(record)}
        if record.exc_info:
            told["exception"] = self.formatException(record.exc_info)
        return json.dumps(told, ensure_ascii=False)


def configure_logging(*, as_json: bool, level: str) -> None:
    """Logs go to stderr: service managers collect them there."""
    stderr.setFormatter(JsonLines() if as_json else TextLines())
    root = logging.getLogger()
    root.handlers[:] = [stderr]
    root.setLevel(level.upper())
    logging.getLogger("aiohttp.access").setLevel(logging.WARNING)

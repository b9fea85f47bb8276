"""The syntax of server options: on the command line, in my.cnf, in SQL, and after SET PERSIST."""

import re
import subprocess
from collections.abc import Collection, Iterable
from pathlib import Path
from typing import Any, Final

Options = dict[str, str]
"""Values by canonical name. An option that was given without a value has an empty one."""

TOOL_TIMEOUT_S: Final = 30
PLUGINS: Final = "plugin-load-add"


def canonical(option: str) -> str:
    """Return an option's name: "--loose_max_connections=5" gives "max-connections"."""
    name = option.partition("=")[0].strip().lower().replace("_", "-")
    return name.lstrip("-").removeprefix("loose-")


def parse(options: Iterable[str]) -> Options:
    """The last value wins, except that plugins accumulate."""
    parsed: Options = {}
    for option in options:
        name, value = canonical(option), option.partition("=")[2].strip()
        parsed[name] = f"{parsed[name]};{value}" if name == PLUGINS and name in parsed else value
    return parsed


def is_on(value: str | None) -> bool:
    return value is not None and value.upper() in ("", "1", "ON", "TRUE")


def read_option_file(server: Path, file: Path) -> tuple[str, ...]:
    """Have the server list what it reads from a my.cnf and its includes. Raises ValueError."""
    command = (server, f"--defaults-file={file}", "--print-defaults")
    try:
        result = subprocess.run(
            command, capture_output=True, errors="replace", timeout=TOOL_TIMEOUT_S
        )
    except (OSError, subprocess.TimeoutExpired) as error:
        raise ValueError(str(error)) from None
    # A world-writable file is ignored with only a warning.
    if result.returncode or "is ignored" in result.stderr:
        raise ValueError(" ".join(result.stderr.split()))
    arguments = result.stdout.partition("\n")[2]
    return tuple(option.strip() for option in f" {arguments}".split(" --")[1:])


def option_file(options: Options) -> str:
    """Return the text of a my.cnf. Options of plugins that are not loaded will be no error."""
    loose = (
        f"loose-{name}={value}" if value else f"loose-{name}" for name, value in options.items()
    )
    return option_lines(loose)


def option_lines(options: Iterable[str]) -> str:
    """Return the text of a my.cnf with these command-line options, given without their dashes."""
    lines = ["[mysqld]"]
    for option in options:
        name, equals, value = option.partition("=")
        escaped = value.replace("\\", "\\\\").replace('"', '\\"').replace("\n", "\\n")
        lines.append(f'{name}="{escaped}"' if equals else name)
    return "\n".join(lines) + "\n"


def quoted(text: str) -> str:
    """Return an SQL string literal."""
    return "'" + text.replace("\\", "\\\\").replace("'", "''") + "'"


def identifier(name: str) -> str:
    return "`" + name.replace("`", "``") + "`"


def sql_value(value: str) -> str:
    """SET accepts neither size suffixes nor quoted numbers."""
    if size := re.fullmatch(r"(\d+)([KMGT])", value.upper()):
        return str(int(size[1]) << 10 * ("KMGT".index(size[2]) + 1))
    return value if re.fullmatch(r"-?\d+(\.\d+)?|TRUE|FALSE", value.upper()) else quoted(value)


def remove_persisted(section: dict[str, Any], names: Collection[str]) -> list[str]:
    """Remove these options from a parsed mysqld-auto.cnf. Return the ones that it had."""
    removed = []
    for key, entry in list(section.items()):
        # MySQL persists a variable under its deprecated name too.
        if canonical(key).replace("slave", "replica") in names or canonical(key) in names:
            del section[key]
            removed.append(key)
        elif isinstance(entry, dict) and "Value" not in entry:
            removed += remove_persisted(entry, names)
            if not entry:
                del section[key]
    return removed

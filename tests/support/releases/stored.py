"""What one version of coord can store. It also runs as a script beside the previous release, so it
uses only names that both have."""

import json
import sys
from dataclasses import fields, is_dataclass
from enum import IntEnum
from typing import get_args, get_type_hints

import coord
from coord.core.commands import Command
from coord.core.fsm.machine import apply
from coord.core.state import State
from coord.wire.commands import decode_command


def stored_fields():
    """The class, the field and its type, for everything in the log and in the state."""
    seen, hints = set(), [Command, State]
    for hint in hints:
        hints += get_args(hint)
        if is_dataclass(hint) and hint not in seen:
            seen.add(hint)
            types = get_type_hints(hint)
            hints += types.values()
            yield from ((hint, field, types[field.name]) for field in fields(hint))


def enum_values(hint):
    if isinstance(hint, type) and issubclass(hint, IntEnum):
        return list(hint)
    return [value for part in get_args(hint) for value in enum_values(part)]


def outcome_of(entry):
    """The events of a log entry, given in hex, as the digest covers them."""
    try:
        command = decode_command(bytes.fromhex(entry))
    except ValueError as error:
        return f"the node stops: {error}"
    return repr(apply(State(), 1, command))


if __name__ == "__main__":
    enums = {
        f"{kind.__name__}.{one.name}": enum_values(hint) for kind, one, hint in stored_fields()
    }
    outcomes = [outcome_of(entry) for entry in json.load(sys.stdin)]
    json.dump({"package": coord.__file__, "enums": enums, "outcomes": outcomes}, sys.stdout)

"""The backup file: one line of JSON (see it with `head -1`), then a serialized
coord.store.v1.State.

The header gives the state's length and SHA-256, so truncation is detected. Readers ignore keys that
they do not know.
"""

import json
from hashlib import sha256
from typing import Any

from coord.core.state import State
from coord.errors import StorageError
from coord.wire.states import decode_state

FORMAT = "coord backup 1"


def decode_backup(file: str, content: bytes) -> tuple[dict[str, Any], State]:
    """Returns the header and the state. Raises StorageError, which names `file`."""
    line, _, stored = content.partition(b"\n")
    try:
        header = json.loads(line)
        kind, _ = header["format"], header["taken_at"]
        length, digest = header["bytes"], header["sha256"]
    except (ValueError, TypeError, KeyError):
        kind = ""
    if kind != FORMAT:
        raise StorageError(f"{file} is not a coord backup (its first line is not a backup header)")
    if len(stored) != length or sha256(stored).hexdigest() != digest:
        raise StorageError(
            f"{file} is damaged: wrong length or checksum ({len(stored)} of {length} bytes). "
            f"Use another backup"
        )
    try:
        return header, decode_state(stored)
    except ValueError as error:
        raise StorageError(
            f"{file} is intact, but this version cannot read it ({error}): use the version that "
            f"saved it, or a newer one"
        ) from error

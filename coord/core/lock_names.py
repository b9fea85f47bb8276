"""Derives the name of a lock's group from any string, as docs/reference/protocol.md specifies.

The result is an ordinary name, so it works in URLs and file names. It has a
readable *head*, to which access rules apply, and a hash of the whole string. The rule can never
change: clients that disagree on it would not exclude each other.
"""

import re
from hashlib import sha256
from typing import Final

from coord.core.ids import NAME
from coord.errors import InvalidArgument

BYTES_MAX: Final = 512
HEAD_MAX: Final = 94
"""What the hash leaves of a name's 128 characters."""
_LEAD: Final = "0@-"
"""Precedes a head that would not begin with a letter or digit."""
_DERIVED: Final = re.compile(r"(?P<head>.+)@@[0-9a-f]{32}")


def group_for(name: str) -> str:
    """A valid group name stands for itself, and so does "". Raises InvalidArgument."""
    if not name or NAME.fullmatch(name):
        return name
    if (size := len(_encode(name))) > BYTES_MAX:
        raise InvalidArgument(
            f"the name {name[:40]!r}... has {size} bytes, and that of a lock can have {BYTES_MAX}; "
            f"shorten it, or use a hash of it",
            field="group",
        )
    return _derive(name)


def matches(pattern: str, group: str) -> bool:
    """Whether a name, or a prefix that ends in "*", covers the string that `group` stands for."""
    derived = _DERIVED.fullmatch(group)
    if pattern == "*" or not pattern.endswith("*"):
        return group == pattern or (derived is not None and group == _derive(pattern))
    if derived is None:
        return group.startswith(pattern[:-1])
    head, prefix = derived["head"], escape(pattern[:-1])
    return head.startswith(prefix) and head.startswith(_LEAD) == prefix.startswith(_LEAD)


def escape(text: str) -> str:
    """The head, before it is shortened."""
    head = re.sub(rb"[^A-Za-z0-9._:-]", lambda byte: b"@%02X" % byte[0][0], _encode(text)).decode()
    return head if head[:1].isalnum() else _LEAD + head


def _derive(name: str) -> str:
    return f"{escape(name)[:HEAD_MAX]}@@{sha256(_encode(name)).hexdigest()[:32]}"


def _encode(text: str) -> bytes:
    """A file name that is not UTF-8 reaches Python with surrogates."""
    return text.encode(errors="surrogatepass")

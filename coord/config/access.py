"""Access rules: one entry for each person, program or host that calls a node's API.

The rules are part of the configuration, not of the replicated state. So they apply without a
majority, no API call can lock an administrator out, and a backup grants no access.
"""

from collections.abc import Collection
from dataclasses import dataclass
from enum import IntEnum
from hashlib import sha256
from typing import Final

from coord.core.lock_names import matches
from coord.tls.names import CLIENT_URI as CLIENT_URI

WILDCARD: Final = "*"
"""The entry with this name applies to callers without their own entry, even anonymous ones."""
TOKEN_BYTES: Final = 32
"""Tokens are random and too long to guess, so a plain hash is enough to protect them."""


class Role(IntEnum):
    """What an entry allows. OPERATOR does not include MEMBER, nor the reverse."""

    VIEWER = 0
    """Read everything except backups."""
    MEMBER = 1
    """As a viewer; also join the listed groups, and register as their router."""
    OPERATOR = 2
    """As a viewer; also move primaries and change groups."""
    ADMIN = 3
    """Everything."""
    ROUTER = 4
    """As a viewer; also register as a router of the listed groups."""


GROUP_ROLES: Final = frozenset({Role.MEMBER, Role.ROUTER})
"""The roles that can be limited to some groups."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Access:
    name: str
    """The name in the client certificate (`coordctl certs issue NAME --client`). With a token, it
    is used only in the audit log."""
    role: Role = Role.VIEWER
    groups: tuple[str, ...] = ()
    """The groups of a member or router; see `covers`."""
    token_sha256: str = ""
    """Hex digest of the entry's token. Empty: only a certificate is accepted."""


def covers(groups: Collection[str], name: str) -> bool:
    """Whether an entry's `groups` include this one. "invoice-*" stands for all names with that
    prefix, and an empty list for all names."""
    return not groups or name in groups or any(matches(one, name) for one in groups)


def token_digest(token: str) -> str:
    return sha256(token.encode(errors="surrogatepass")).hexdigest()

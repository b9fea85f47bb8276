"""Who may do what: one entry for each person, program or host that calls a node's API.

Entries stand in the configuration and not in the replicated state: so they count without a
majority, nobody can lock himself out by a call, and a lost cluster's backup opens nothing.
"""

from dataclasses import dataclass
from enum import IntEnum
from hashlib import sha256
from typing import Final

WILDCARD: Final = "*"
"""An entry of this name is for whoever has no entry of their own, known or not."""
CLIENT_URI: Final = "coord:client:"
"""What stands before a client's name in its certificate: it can never be taken for a node's."""
TOKEN_BYTES: Final = 32
"""Random, so a plain hash protects them: there is nothing to guess."""


class Role(IntEnum):
    """What an entry allows. An operator need not be a member, nor the other way round."""

    VIEWER = 0
    """Read everything, but for backups."""
    MEMBER = 1
    """As a viewer; also take part in the named groups."""
    OPERATOR = 2
    """As a viewer; also move primaries and change groups."""
    ADMIN = 3
    """Everything."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Access:
    name: str
    """As a client certificate has it (`coordctl certs issue NAME --client`), or for the audit log
    only, where a token is used."""
    role: Role = Role.VIEWER
    groups: tuple[str, ...] = ()
    """For members: which they may join. Empty: all."""
    token_sha256: str = ""
    """Hex digest of the token that stands for this entry; empty: only a certificate does."""


def token_digest(token: str) -> str:
    return sha256(token.encode(errors="surrogatepass")).hexdigest()

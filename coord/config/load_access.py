"""The [[access]] sections -> who may do what; [client] -> how coordctl proves who asks."""

import re
from pathlib import Path
from typing import Final

from coord.config.access import WILDCARD, Access, Role
from coord.config.schema import Client, Security
from coord.config.tables import Table
from coord.core.ids import NAME, NAME_RULE

DIGEST: Final = re.compile(r"sha256:([0-9a-f]{64})")


def accesses(tables: list[Table], security: Security) -> tuple[Access, ...]:
    """Notes everything that is wrong or can be of no use in its table."""
    found: dict[str, Access] = {}
    for table in tables:
        access = _access(table)
        if access.name in found:
            table.error("name", f"there are two named '{access.name}'")
        known_by_certificate = security.insecure or security.require_client_cert
        if not (known_by_certificate or access.token_sha256 or access.name == WILDCARD):
            table.warn(
                "name",
                f"nobody can be '{access.name}': it has no token, and no certificate is looked at",
                "make one with `coordctl token`, or take require_client_cert = false out",
            )
        found[access.name] = access
    return tuple(found.values())


def client_of(table: Table, folder: Path) -> Client:
    cert, key, token = (table.text(name) for name in ("cert", "key", "token_file"))
    if bool(cert) != bool(key):
        table.error("cert" if cert else "key", "is of no use alone: name both `cert` and `key`")
    table.finish()
    return Client(
        cert=folder / cert if cert else None,
        key=folder / key if key else None,
        token_file=folder / token if token else None,
    )


def _access(table: Table) -> Access:
    name = table.text("name")
    role = table.choice("role", Role.VIEWER)
    groups = table.texts("groups")
    token = table.text("token")
    digest = DIGEST.fullmatch(token)
    if "name" not in table:
        table.error("name", "is missing", f'"{WILDCARD}" stands for everybody else')
    elif name != WILDCARD and not NAME.fullmatch(name):
        table.error("name", f"is no name: {NAME_RULE}")
    if name == WILDCARD and (role is not Role.VIEWER or token):
        table.error("role", "strangers can only be viewers, without a token")
    if groups and role is not Role.MEMBER:
        table.error("groups", "are for members only; a viewer or operator is one for all groups")
    if token and digest is None:
        table.error(
            "token",
            'must be "sha256:" and 64 digits: the token itself must not stand in this file',
            "`coordctl token` makes both",
        )
    table.finish()
    return Access(name=name, role=role, groups=groups, token_sha256=digest[1] if digest else "")

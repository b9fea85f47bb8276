"""Checks that the members' ports for failsafe mode collide with no other port in the file."""

from collections.abc import Iterator, Sequence
from contextlib import suppress

from coord.agent.config.member import MemberConfig
from coord.agent.settings import Identity
from coord.config.tables import Table
from coord.net.addresses import parse_listen
from coord.net.sockets import ALL_INTERFACES


def check_ports(tables: Sequence[Table], members: Sequence[MemberConfig]) -> None:
    """Reports failsafe ports that the file also uses for something else."""
    used = [port for member in members for port in _other_ports(member)]
    advertised: dict[tuple[str, int], str] = {}
    for table, member in zip(tables, members, strict=True):
        key, host, port = _bound(member.member)
        if port is None:
            continue
        public_host, public_port = _split(member.member.failsafe_address)
        public = (public_host or host, public_port or port)
        what = f"the failsafe port of {member.name}"
        other = next((name for name, at, n in used if n == port and overlap(at, host)), "")
        if other:
            table.error(key, f"port {port} is also {other}; choose another")
        elif public in advertised:
            table.error("failsafe_address", f"is also {advertised[public]}; choose another")
        used.append((what, host, port))
        advertised.setdefault(public, what)


def ports_of(member: MemberConfig) -> list[tuple[str, str, int | None]]:
    """Every port that the file gives the member, after a description and the host."""
    _, host, port = _bound(member.member)
    return [*_other_ports(member), (f"the failsafe port of {member.name}", host, port)]


def _bound(identity: Identity) -> tuple[str, str, int | None]:
    """The key that sets the port which the member binds, and that host and port."""
    host, port = _split(identity.failsafe_address)
    listen_host, listen_port = _split(identity.failsafe_listen)
    key = "failsafe_listen" if listen_port else "failsafe_address"
    return key, listen_host or host, listen_port or port


def _other_ports(member: MemberConfig) -> Iterator[tuple[str, str, int | None]]:
    yield (f"in the address of {member.name}", *_split(member.member.address))
    if member.http:
        host, port = member.http
        yield f"the [http] port of {member.name}", _split(host)[0], port


def _split(text: str) -> tuple[str, int | None]:
    with suppress(ValueError):  # A member's address may be any text.
        return parse_listen(text)
    return "", None


def overlap(one: str, other: str) -> bool:
    return one == other or ALL_INTERFACES in (one, other)

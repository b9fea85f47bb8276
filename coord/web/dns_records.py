"""Builds DNS responses about groups, from query bytes to response bytes. `dns` has the sockets.

    _primary._tcp.GROUP.coord.internal   SRV              port and target of the serving primary
    primary.GROUP.coord.internal         A, AAAA, CNAME   its address; GROUP alone is an alias
    standby.GROUP, _standby._tcp.GROUP   the same for every standby that is in service

Like the HTTP probes, these are routing hints and follow the same rules. A node with stale state
returns SERVFAIL, which makes resolvers try another node. The TTL is 0, so that no cached record
outlives a failover.
"""

from collections.abc import Iterator
from dataclasses import dataclass
from ipaddress import IPv4Address, IPv6Address, ip_address
from itertools import islice
from struct import unpack
from typing import Final, TypeAlias

import dns.flags
import dns.message
import dns.name
import dns.rdata
import dns.rrset
from dns.exception import DNSException
from dns.name import Name
from dns.rcode import Rcode
from dns.rdata import Rdata
from dns.rdataclass import IN
from dns.rdatatype import AAAA, CNAME, SOA, SRV, A, RdataType

from coord.core.ids import GroupName
from coord.core.serving import owner_serves
from coord.core.state import Group, Session, State
from coord.net.addresses import split_host_port
from coord.node.freshness import measure_freshness
from coord.node.interface import Coordinator
from coord.web.probes import check_standby, owners_of

ZONE: Final = dns.name.from_text("coord.internal.")
"""The `internal` TLD is reserved for private use and never exists in the public DNS."""
TTL_S: Final = 0
QUERY_BYTES_MAX: Final = 512
"""A name has at most 255 bytes; the rest is for EDNS options."""
UDP_BYTES_MAX: Final = 1232
"""Fits any network without fragmentation. Longer responses are truncated, forcing TCP."""
TCP_BYTES_MAX: Final = 65_535
MEMBERS_MAX: Final = 64
"""Members per response. Clients do not try more, and each one costs the node time."""


Ip: TypeAlias = IPv4Address | IPv6Address


@dataclass(frozen=True, slots=True)
class _Address:
    """A member's "host:port"."""

    host: Name | Ip
    port: int

    @property
    def target(self) -> Name:
        """SRV needs a host name, so an IP address is encoded in a name that resolves to it."""
        if isinstance(self.host, Name):
            return self.host
        return Name((self.host.packed.hex().encode(), b"addr", *ZONE.labels))


class DnsResponder:
    def __init__(self, coordinator: Coordinator) -> None:
        self._coordinator = coordinator

    def answer(self, packet: bytes, *, over_tcp: bool = False) -> bytes | None:
        """Return the response, or None if the packet is not one well-formed query."""
        query = _parse_query(packet)
        if query is None:
            return None
        answer = dns.message.make_response(query, our_payload=UDP_BYTES_MAX)
        answer.flags |= dns.flags.AA
        answer.set_rcode(self._fill(answer))
        max_size = TCP_BYTES_MAX if over_tcp else min(max(query.payload, 512), UDP_BYTES_MAX)
        return answer.to_wire(max_size=max_size, prefer_truncation=True)

    def _fill(self, answer: dns.message.Message) -> Rcode:
        question = answer.question[0]
        if question.rdclass != IN or not question.name.is_subdomain(ZONE):
            return Rcode.REFUSED
        if measure_freshness(self._coordinator).stale_reason:
            return Rcode.SERVFAIL
        labels = [label.decode("latin-1") for label in question.name.relativize(ZONE).labels]
        records = self._records(labels, question.rdtype)
        if records:
            answer.answer.append(dns.rrset.from_rdata(question.name, TTL_S, *records))
            return Rcode.NOERROR
        # The SOA record sets the TTL for negative caching, which is 0 as well.
        soa = _record(SOA, f"{ZONE} {ZONE} 1 1 1 1 {TTL_S}")
        answer.authority.append(dns.rrset.from_rdata(ZONE, TTL_S, soa))
        return Rcode.NXDOMAIN if records is None else Rcode.NOERROR

    def _records(self, labels: list[str], kind: int) -> list[Rdata] | None:
        """Return None if the name does not exist, and [] if it has no records of this type."""
        match [label.lower() for label in labels]:
            case [] | ["addr"]:
                return []
            case [digits, "addr"] if host := _decode_ip(digits):
                return _filter_by_type(_address_records([host]), kind)
            case ["_tcp", *_]:
                return []
            case ["_primary" | "_standby" as service, "_tcp", _, *_]:
                wants_port, role, labels = True, service.removeprefix("_"), labels[2:]
            case ["primary" | "standby" as role, _, *_]:
                wants_port, labels = False, labels[1:]
            case _:
                wants_port, role = False, "primary"
        state = self._coordinator.state
        group = _find_group(state, ".".join(labels))
        if group is None:
            return None
        sessions = (
            _standbys(self._coordinator, group) if role == "standby" else _primaries(state, group)
        )
        addresses = [
            address for s in islice(sessions, MEMBERS_MAX) if (address := _parse_address(s.address))
        ]
        if wants_port:
            return _filter_by_type(
                [_record(SRV, f"0 1 {p.port} {p.target}") for p in addresses], kind
            )
        if len(addresses) == 1 and isinstance(addresses[0].host, Name):
            return [_record(CNAME, f"{addresses[0].host}")]
        # A CNAME has only one target. With several host names, only SRV can list them all.
        return _filter_by_type(
            _address_records([p.host for p in addresses if not isinstance(p.host, Name)]), kind
        )


def _parse_query(packet: bytes) -> dns.message.Message | None:
    """Parse a query with one question and at most one additional (EDNS) record.

    The header's counts are checked first: parsing a packet full of records would cost a hundred
    times as much.
    """
    if not 12 < len(packet) <= QUERY_BYTES_MAX:
        return None
    flags, questions, answers, authorities, additional = unpack("!2x5H", packet[:12])
    is_query = not flags & (dns.flags.QR | 0x7800)  # QR and opcode must be 0.
    if not is_query or (questions, answers, authorities) != (1, 0, 0) or additional > 1:
        return None
    try:
        return dns.message.from_wire(packet)
    except (DNSException, ValueError):
        return None


def _find_group(state: State, name: str) -> Group | None:
    """Look up a group ignoring case, as DNS requires; some resolvers randomize it on purpose.

    Groups whose names differ only in case do not resolve, since the name would be ambiguous.
    """
    matches = [candidate for candidate in state.groups if candidate.lower() == name.lower()]
    return state.groups[GroupName(matches[0])] if len(matches) == 1 else None


def _primaries(state: State, group: Group) -> Iterator[Session]:
    serving = {slot.owner for slot in group.slots if owner_serves(slot)}
    return (state.sessions[owner] for owner in serving if owner in state.sessions)


def _standbys(coordinator: Coordinator, group: Group) -> Iterator[Session]:
    state, owners = coordinator.state, owners_of(group)
    for member in state.members.get(group.name, {}).values():
        if not check_standby(coordinator, group, owners, member.id):
            yield state.sessions[member.session]


def _parse_address(address: str) -> _Address | None:
    """Return None if the member's address is empty or cannot be represented in DNS."""
    host, port = split_host_port(address)
    if not host or not (port.isascii() and port.isdecimal() and len(port) < 6):
        return None
    if not 0 < int(port) < 65_536:
        return None
    try:
        return _Address(ip_address(host.partition("%")[0]), int(port))
    except ValueError:
        pass
    try:
        return _Address(dns.name.from_text(host), int(port))
    except (DNSException, ValueError):
        return None


def _decode_ip(digits: str) -> Ip | None:
    """Decode an address label: "7f000001" is 127.0.0.1."""
    try:
        return ip_address(bytes.fromhex(digits))
    except ValueError:
        return None


def _address_records(hosts: list[Ip]) -> list[Rdata]:
    return [_record(A if host.version == 4 else AAAA, f"{host}") for host in hosts]


def _record(kind: RdataType, text: str) -> Rdata:
    return dns.rdata.from_text(IN, kind, text)


def _filter_by_type(records: list[Rdata], kind: int) -> list[Rdata]:
    return [record for record in records if record.rdtype == kind]

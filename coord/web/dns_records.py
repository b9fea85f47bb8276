"""What DNS is told about groups: a question's bytes in, the answer's out. `dns` has the sockets.

    _primary._tcp.GROUP.coord.internal   SRV              port and target of the primary
    primary.GROUP.coord.internal         A, AAAA, CNAME   its address; GROUP alone says the same
    standby.GROUP, _standby._tcp.GROUP   the same of every standby that is in service

The same hints as the probes give, by the same rules. SERVFAIL makes resolvers ask another node, so
that is what a node says that cannot know; no answer may be kept, so that none outlives a failover.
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
from coord.core.state import Group, Session, State
from coord.node.port import Coordinator
from coord.web.freshness import standing_of
from coord.web.probes import owners_of, why_no_standby

ZONE: Final = dns.name.from_text("coord.internal.")
"""`internal` is set aside for names like these: the world's name servers will never have them."""
TTL_S: Final = 0
QUERY_BYTES_MAX: Final = 512
"""A name has at most 255; the rest is for what resolvers like to say about themselves."""
UDP_BYTES_MAX: Final = 1232
"""What every network carries in one piece. Longer answers are told to come over TCP."""
TCP_BYTES_MAX: Final = 65_535
MEMBERS_MAX: Final = 64
"""Told in one answer: nobody tries more, and each takes the node's time."""


Ip: TypeAlias = IPv4Address | IPv6Address


@dataclass(frozen=True, slots=True)
class _Place:
    """A member's "host:port"."""

    host: Name | Ip
    port: int

    @property
    def target(self) -> Name:
        """SRV wants a name. An IP address has one here that means this address for ever."""
        if isinstance(self.host, Name):
            return self.host
        return Name((self.host.packed.hex().encode(), b"addr", *ZONE.labels))


class Names:
    def __init__(self, coordinator: Coordinator) -> None:
        self._coordinator = coordinator

    def answer(self, packet: bytes, *, over_tcp: bool = False) -> bytes | None:
        """None: not one well-formed question, which deserves no answer."""
        query = _read(packet)
        if query is None:
            return None
        answer = dns.message.make_response(query, our_payload=UDP_BYTES_MAX)
        answer.flags |= dns.flags.AA
        answer.set_rcode(self._fill(answer))
        room = TCP_BYTES_MAX if over_tcp else min(max(query.payload, 512), UDP_BYTES_MAX)
        return answer.to_wire(max_size=room, prefer_truncation=True)

    def _fill(self, answer: dns.message.Message) -> Rcode:
        question = answer.question[0]
        if question.rdclass != IN or not question.name.is_subdomain(ZONE):
            return Rcode.REFUSED
        if standing_of(self._coordinator).trouble:
            return Rcode.SERVFAIL
        labels = [label.decode("latin-1") for label in question.name.relativize(ZONE).labels]
        found = self._records(labels, question.rdtype)
        if found:
            answer.answer.append(dns.rrset.from_rdata(question.name, TTL_S, *found))
            return Rcode.NOERROR
        # Says how long "there is none" may be believed: no longer than anything else.
        limits = _record(SOA, f"{ZONE} {ZONE} 1 1 1 1 {TTL_S}")
        answer.authority.append(dns.rrset.from_rdata(ZONE, TTL_S, limits))
        return Rcode.NXDOMAIN if found is None else Rcode.NOERROR

    def _records(self, labels: list[str], kind: int) -> list[Rdata] | None:
        """None: there is no such name. Empty: there is, with nothing of this kind at present."""
        match [label.lower() for label in labels]:
            case [] | ["addr"]:
                return []
            case [digits, "addr"] if host := _spelled(digits):
                return _of_kind(_addresses([host]), kind)
            case ["_tcp", *_]:
                return []
            case ["_primary" | "_standby" as service, "_tcp", _, *_]:
                wants_port, role, labels = True, service.removeprefix("_"), labels[2:]
            case ["primary" | "standby" as role, _, *_]:
                wants_port, labels = False, labels[1:]
            case _:
                wants_port, role = False, "primary"
        state = self._coordinator.state
        group = _group(state, ".".join(labels))
        if group is None:
            return None
        sessions = (
            _standbys(self._coordinator, group) if role == "standby" else _primaries(state, group)
        )
        places = [place for s in islice(sessions, MEMBERS_MAX) if (place := _place(s.address))]
        if wants_port:
            return _of_kind([_record(SRV, f"0 1 {p.port} {p.target}") for p in places], kind)
        if len(places) == 1 and isinstance(places[0].host, Name):
            return [_record(CNAME, f"{places[0].host}")]
        # A name can stand for one other name only: of several, SRV tells all.
        return _of_kind(_addresses([p.host for p in places if not isinstance(p.host, Name)]), kind)


def _read(packet: bytes) -> dns.message.Message | None:
    """One question, and at most the one record in which resolvers tell what they can take. Counted
    before anything is parsed: a packet full of records would cost a hundred times as much."""
    if not 12 < len(packet) <= QUERY_BYTES_MAX:
        return None
    flags, questions, answers, authorities, others = unpack("!2x5H", packet[:12])
    is_query = not flags & (dns.flags.QR | 0x7800)  # Neither an answer nor another operation.
    if not is_query or (questions, answers, authorities) != (1, 0, 0) or others > 1:
        return None
    try:
        return dns.message.from_wire(packet)
    except (DNSException, ValueError):
        return None


def _group(state: State, name: str) -> Group | None:
    """DNS does not tell large letters from small ones, and some resolvers mix them on purpose. Two
    groups that differ in nothing else have no name here: it might lead to the wrong one."""
    alike = [known for known in state.groups if known.lower() == name.lower()]
    return state.groups[GroupName(alike[0])] if len(alike) == 1 else None


def _primaries(state: State, group: Group) -> Iterator[Session]:
    return (state.sessions[owner] for owner in owners_of(group) if owner in state.sessions)


def _standbys(coordinator: Coordinator, group: Group) -> Iterator[Session]:
    state, owners = coordinator.state, owners_of(group)
    for member in state.members.get(group.name, {}).values():
        if not why_no_standby(coordinator, group, owners, member.id):
            yield state.sessions[member.session]


def _place(address: str) -> _Place | None:
    """None: the member gave no address, or one that DNS has no words for."""
    host, _, port = address.rpartition(":")
    if not host or not (port.isascii() and port.isdecimal() and len(port) < 6):
        return None
    if not 0 < int(port) < 65_536:
        return None
    try:
        return _Place(ip_address(host.strip("[]").partition("%")[0]), int(port))
    except ValueError:
        pass
    try:
        return _Place(dns.name.from_text(host), int(port))
    except (DNSException, ValueError):
        return None


def _spelled(digits: str) -> Ip | None:
    """ "7f000001" -> 127.0.0.1"""
    try:
        return ip_address(bytes.fromhex(digits))
    except ValueError:
        return None


def _addresses(hosts: list[Ip]) -> list[Rdata]:
    return [_record(A if host.version == 4 else AAAA, f"{host}") for host in hosts]


def _record(kind: RdataType, text: str) -> Rdata:
    return dns.rdata.from_text(IN, kind, text)


def _of_kind(records: list[Rdata], kind: int) -> list[Rdata]:
    return [record for record in records if record.rdtype == kind]

"""What one process has sent, received and printed. Times are wall-clock milliseconds."""

import math
import time
from collections import defaultdict
from dataclasses import dataclass, field

from coord.api.v1.member_pb2 import (
    Acks,
    Beats,
    HeartbeatRequest,
    HeartbeatResponse,
    Roles,
    SessionRequest,
    SessionResponse,
)
from coord.core.ids import SESSION_ID_BYTES

OUTER = "-outer"
"""Ends the name of a group in whose work a lock is taken. Its terms are not recorded."""


def now() -> float:
    return time.time() * 1000


@dataclass(frozen=True)
class Finding:
    rules: tuple[str, ...]
    """Empty for a requirement that is no rule, such as the duration of a failover."""
    text: str
    certain: bool = True
    """False if a stall of the host could cause it in a correct client."""


@dataclass
class Work:
    """From a line `start` to its `stop`, or to the end of stdout."""

    term: int
    start: float
    end: float = math.inf
    jobs: list[float] = field(default_factory=list)
    frozen: bool = False


class Record:
    """A request is recorded after it was sent, and a response before it is received. So no correct
    client has a later deadline than the one computed here, however slow the host is."""

    def __init__(self, name: str) -> None:
        self.name = name
        self.works: list[Work] = []
        self.findings: list[Finding] = []
        """Those that the messages alone show."""
        self.request_ids: list[str] = []
        """Of every Open, with repetitions."""
        self.beats: dict[bytes, dict[int, float]] = defaultdict(dict)
        """By session and sequence number: when the heartbeat arrived."""
        self.renewals: dict[bytes, list[tuple[float, float]]] = defaultdict(list)
        """By session: when each acknowledgement left, and the deadline that it allows."""
        self.grants: dict[int, list[bytes]] = {}
        """The ids of each term's session. The answer to a repeated Open has another id."""
        self.released: dict[int, float] = {}
        self.closed: dict[bytes, float] = {}
        """When the first Released of a term, and the first Close of a session, arrived."""
        self.roles = Roles()
        """The latest."""
        self._leases: dict[bytes, float] = {}
        self._first_session_ended = False
        self._outer_sessions: set[bytes] = set()
        self._asked: dict[str, float] = {}
        """By member id: when the first copy of its latest Open arrived."""

    def sent(self, request: SessionRequest) -> None:
        if request.HasField("open") and not request.open.group.endswith(OUTER):
            request_id = request.open.request_id
            if not request_id:
                self._found("16", "sent an Open without a request id")
            elif request.open.withdrawn:
                pass  # A withdrawal repeats its id, even if that session has ended meanwhile.
            elif self._first_session_ended and request_id == self.request_ids[0]:
                self._found("16", f"used the request id {request_id!r} for a second session")
            if request_id not in self.request_ids:
                self._asked[request.open.member] = now()
            self.request_ids.append(request_id)
        if request.HasField("close"):
            self.closed.setdefault(request.close.session_id, now())
        if request.released.session_id not in self._outer_sessions:
            for released in request.released.slot_terms:
                self.released.setdefault(released.term, now())
        for beat in request.beats.beats:
            if beat.sequence in self.beats[beat.session_id]:
                self._found("3", "sent two heartbeats with the same sequence number")
            self.beats[beat.session_id].setdefault(beat.sequence, now())

    def received(self, response: SessionResponse) -> None:
        match response.WhichOneof("kind"):
            case "opened" if response.opened.group.endswith(OUTER):
                self._outer_sessions.add(response.opened.session_id)
            case "roles" | "closed" as kind if (
                getattr(response, kind).session_id in self._outer_sessions
            ):
                pass
            case "opened":
                opened = response.opened
                share = 1 - opened.max_clock_drift_ppm / 1e6
                self._leases[opened.session_id] = opened.lease.ToMilliseconds() * share
                if opened.lock:  # Its Open counts as a heartbeat.
                    deadline = self._asked.get(opened.member, 0) + self._leases[opened.session_id]
                    self.renewals[opened.session_id].append((now(), deadline))
            case "acks":
                for ack in response.acks.acks:
                    if sent := self.beats[ack.session_id].get(ack.sequence):
                        deadline = sent + self._leases.get(ack.session_id, 0)
                        self.renewals[ack.session_id].append((now(), deadline))
            case "roles" if not self._is_unused_copy(response.roles.session_id):
                self.roles = response.roles
                for owned in self.roles.owned:
                    if self.roles.session_id not in self.grants.setdefault(owned.term, []):
                        self.grants[owned.term].append(self.roles.session_id)
            case "closed" if self.renewals[response.closed.session_id]:
                self._first_session_ended = True

    def sent_call(self, request: HeartbeatRequest) -> None:
        """Records a call of Heartbeat as the messages that a stream would carry."""
        for kind in ("open", "released", "close"):
            if request.HasField(kind):
                self.sent(SessionRequest(**{kind: getattr(request, kind)}))
        if request.beat.session_id:
            self.sent(SessionRequest(beats=Beats(beats=[request.beat])))

    def received_reply(self, reply: HeartbeatResponse) -> None:
        if reply.HasField("opened"):
            self.received(SessionResponse(opened=reply.opened))
            if reply.HasField("ack"):  # Its heartbeat could not name the session yet.
                self.beats[reply.ack.session_id].setdefault(reply.ack.sequence, now())
        self.received(SessionResponse(acks=Acks(acks=[reply.ack])))
        if reply.HasField("roles"):
            self.received(SessionResponse(roles=reply.roles))

    def session_of(self, term: int) -> bytes:
        """The id under which the client has the term: the one whose lease was renewed."""
        ids = self.grants.get(term, [b""])
        return next((one for one in ids if self.renewals[one]), ids[0])

    def renewals_of(self, term: int) -> list[tuple[float, float]]:
        return self.renewals[self.session_of(term)]

    def deadline(self, term: int) -> float:
        """When the lease first runs out after the term's work began; 0 if it began without one."""
        began = next(work.start for work in self.works if work.term == term) + 1  # Rounded down.
        deadline = 0.0
        for at, until in self.renewals_of(term):
            if at <= max(began, deadline):
                deadline = max(deadline, until)
        return deadline

    def _is_unused_copy(self, session: bytes) -> bool:
        """Whether the client knows this session only by the id from another answer to its Open."""
        used = [one for one, beats in self.beats.items() if beats]
        return session not in used and any(
            one[:SESSION_ID_BYTES] == session[:SESSION_ID_BYTES] for one in used
        )

    def _found(self, rule: str, text: str) -> None:
        if (finding := Finding((rule,), f"{self.name} {text}")) not in self.findings:
            self.findings.append(finding)

"""The health gate: what worked when a deployment began, or was deployed since, must still work."""

from collections.abc import Callable, Iterable, Iterator

from coord.api.v1 import admin_pb2, types_pb2
from coord.core.state import State
from coord.deployment.model import Host
from coord.deployment.remote.survey import MemberName
from coord.deployment.rollout.interfaces import NodeClient, RunningCluster, Terminal
from coord.errors import CoordError, PermissionDenied, Unauthenticated, Unavailable
from coord.system import SystemRandomSource
from coord.system.clock import monotonic_s, sleep
from coord.wire.conditions import Condition, staleness_of
from coord.wire.states import decode_state

Status = admin_pb2.GetStatusResponse
Session = tuple[str, int]
"""A member's process, and when it joined."""

TIMEOUT_MS = 300_000
"""For each wait. It is as long as a database may take to start."""
CALL_TIMEOUT_MS = 10_000
POLL_S = 0.25
POLL_MAX_S = 2.0
NOTICE_S = 10.0
"""A wait is explained at this interval."""
ELECTION_S = 3.0
"""A cluster is not taken to be without a leader until this has passed."""
LAG_MAX = 1000
"""In log entries. A busy cluster's followers are always a little behind."""
ROLES = ("leader", "follower", "observer")
REPLICATING = (types_pb2.REPLICATION_STATE_STREAMING, types_pb2.REPLICATION_STATE_CATCHING_UP)
STATUS_REQUEST = admin_pb2.GetStatusRequest(omit_healthy_locks=True)
NO_ANSWER = (Unavailable, PermissionDenied, Unauthenticated)
"""The access rule for this machine may be among the changes that the nodes have yet to get."""


class NotHealthy(CoordError):
    """The gate has not opened in time."""


class HealthGate:
    def __init__(
        self, cluster: RunningCluster, console: Terminal, timeout_factor: float = 1
    ) -> None:
        self.timeout_factor = timeout_factor
        """See `config.Timing`."""
        self._cluster = cluster
        self._console = console
        self._client: NodeClient | None = None
        self.timeout_s = (cluster.timeout_ms or TIMEOUT_MS * timeout_factor) / 1000
        self.status: Status | None = None
        """The last current response. None: the last attempt got none, because of `why_unknown`."""
        self.why_unknown = ""
        self.nodes: set[str] = set()
        self.members: set[MemberName] = set()
        self.groups: dict[str, int] = {}
        """How many slots of each must be served."""
        self._ended: dict[MemberName, Session | None] = {}
        """The sessions of processes that were restarted. Each may be live until its lease ends."""

    def begin(self, members: Iterable[MemberName]) -> None:
        """Adds what works now, of the nodes, of these members and of their groups. After an outage
        of the nodes, it can take a lease until that is known."""
        members, began_s = list(members), monotonic_s()
        known_s = began_s
        while self.look() is None or any(self._is_unknown(group) for group, _ in members):
            now_s = monotonic_s()
            known_s = now_s if self.status else known_s
            if now_s - known_s >= ELECTION_S * self.timeout_factor:
                return
            if self.status and now_s - began_s >= self.timeout_s:
                break
            sleep(POLL_S)
        assert self.status is not None
        self.nodes |= {node.name for node in self.status.nodes if not self.node_problem(node.name)}
        for name in members:
            if not self.member_problem(name):
                self.members.add(name)
            if served := self._served(name[0]):
                self.groups.setdefault(name[0], served)

    def look(self) -> Status | None:
        self.status = None
        try:
            response = self.client().call(STATUS_REQUEST, Status)
        except NO_ANSWER as error:
            self.why_unknown = error.message
            self.close()  # A channel that has failed would wait before it connects again.
        else:
            if (staleness := staleness_of(response)) is None and response.quorum:
                self.status = response
            else:
                self.why_unknown = staleness.message if staleness else "the nodes have no majority"
        return self.status

    def client(self) -> NodeClient:
        timeout_ms = round(CALL_TIMEOUT_MS * self.timeout_factor)
        self._client = self._client or self._cluster.connect(timeout_ms)
        return self._client

    def close(self) -> None:
        if self._client is not None:
            self._client.close()
            self._client = None

    def wait(
        self,
        also: Callable[[], Iterable[str]] = tuple,
        *,
        hold_s: float = 0,
        hopeless: Callable[[], bool] = bool,
        timeout_s: float = 0,
    ) -> None:
        """Returns once there has been no problem for `hold_s`. `also` yields further problems, or
        empty strings. Raises NotHealthy at the timeout, or earlier if `hopeless` says so."""
        since_s = told_s = monotonic_s()
        hold_s *= self.timeout_factor
        deadline_s = since_s + (timeout_s or self.timeout_s)
        while True:
            began_s = monotonic_s()
            problems = [*self._problems(), *also()] if self.look() else [self.why_unknown]
            now_s, problem = monotonic_s(), "; ".join(filter(None, problems))
            if problem:
                since_s = now_s
                if now_s >= deadline_s or hopeless():
                    raise NotHealthy(problem)
                if now_s - told_s >= NOTICE_S:
                    self._console.show_waiting(problem)
                    told_s = now_s
            elif now_s - since_s >= hold_s:
                return
            # The questions compete for CPU with what is being waited for.
            sleep(max(POLL_S, min(2 * (monotonic_s() - began_s), POLL_MAX_S * self.timeout_factor)))

    def cluster_is_down(self) -> bool:
        """Whether a majority of the nodes answer, and none of them has a leader."""
        responses, silent = self._ask_each()
        return len(responses) > silent and not any(one.quorum for one in responses)

    def any_node_answers(self) -> bool:
        return bool(self.status or self._ask_each()[0])

    def node_versions(self) -> dict[str, str]:
        """By name, those of the nodes that run, with or without a majority."""
        nodes = (node for response in self._ask_each()[0] for node in response.nodes)
        return {node.name: node.version for node in nodes if node.role != "unreachable"}

    def verify(self) -> None:
        """Raises NotHealthy if `coordctl verify` finds a violation."""
        if violations := self._cluster.violations(self.client()):
            raise NotHealthy(f"{violations[0]}; see: coordctl verify")

    def read_state(self) -> State:
        backup = self.client().call(admin_pb2.BackupRequest(), admin_pb2.BackupResponse)
        return decode_state(backup.state)

    def _ask_each(self) -> tuple[list[Status], int]:
        """The responses, and the number of nodes that gave none."""
        try:
            responses, errors = self.client().call_each(STATUS_REQUEST, Status)
        except NO_ANSWER:
            return [], 0
        return responses, len(errors)

    # ---- questions about the last response ----

    @property
    def last(self) -> Status:
        """Empty if there is none."""
        return self.status or Status()

    def voters(self) -> list[str]:
        """With the learners, which are about to vote."""
        return [node.name for node in self.last.nodes if not node.observer]

    def node(self, name: str) -> types_pb2.Node | None:
        return next((node for node in self.last.nodes if node.name == name), None)

    def group(self, name: str) -> types_pb2.Group:
        return next((group for group in self.last.groups if group.name == name), types_pb2.Group())

    def member(self, name: MemberName) -> types_pb2.Member:
        members = self.group(name[0]).members
        return next((member for member in members if member.id == name[1]), types_pb2.Member())

    def session(self, name: MemberName) -> Session | None:
        member = self.member(name)
        is_live = member.state == "live"
        return (member.incarnation, member.opened_at.ToMilliseconds()) if is_live else None

    def note_restart(self, members: Iterable[MemberName]) -> None:
        self._ended |= {name: self.session(name) for name in members}

    def running_on(self, host: Host) -> Iterator[str]:
        """The host's units that the cluster hears from."""
        for unit in host.units:
            node = self.node(host.name) if unit.kind == "node" else None
            if (node and node.role in ROLES) or self.session((unit.group, unit.member)):
                yield unit.name

    def node_problem(self, name: str) -> str:
        if (node := self.node(name)) is None:
            return f"node {name} has not joined"
        if node.role not in ROLES:
            return f"node {name} is {node.role}"
        if node.lag > LAG_MAX:
            return f"node {name} is {node.lag} entries behind"
        return node.certificate_problem and f"node {name}: {node.certificate_problem}"

    def why_needed(self, name: str) -> str:
        """Why the cluster cannot do without this node for a moment. One of fewer than three voters
        never can, so there it is enough that the others work."""
        voters = self.voters()
        troubled = [problem for n in voters if n != name and (problem := self.node_problem(n))]
        needed = min(len(voters) // 2 + 1, len(voters) - 1)
        if name not in voters or len(voters) - 1 - len(troubled) >= needed:
            return ""
        return f"without {name} there would be no majority, because {' and '.join(troubled)}"

    def member_problem(self, name: MemberName) -> str:
        member, label = self.member(name), "/".join(name)
        if member.state != "live":
            return f"{label} is {member.state}" if member.state else f"{label} has not joined"
        if self.session(name) == self._ended.get(name):
            return f"{label} has not joined since its restart"
        if member.health == types_pb2.HEALTH_FAILED:
            return f"{label} is unhealthy: {member.detail or 'no reason given'}"
        if member.slot_state not in ("", "serving"):
            return f"{label} is {member.slot_state}"
        if member.replication.state in REPLICATING:
            return ""  # Commits may depend on it, even if it is full or behind a firewall.
        return member.unfit and f"{label}: {member.unfit}"

    def why_no_primary(self, name: str) -> str:
        """Empty also if the operator keeps the group without one."""
        group = self.group(name)
        manual = group.spec.failover == types_pb2.FAILOVER_MODE_MANUAL
        held = group.HasField("pause") or (manual and any(slot.term for slot in group.slots))
        able = any(m.state == "live" and may_own(m) for m in group.members)
        return self._unserved(name, 1) if able and not held else ""

    def why_never_granted(self, name: str) -> str:
        """Why a primary that stops would have no successor, not even after its own return."""
        group = self.group(name)
        states = {one.state for one in group.failsafe.successors} - {"no_session", "unregistered"}
        if states or not group.spec.failsafe.ToMilliseconds():
            return ""
        return (
            f"no member of {name} has registered for failsafe mode, so none would become primary "
            f"again; if its SDK lacks that mode, set the group's failsafe to 0s"
        )

    def _unserved(self, name: str, needed: int) -> str:
        """The deployment may have lowered the number of slots."""
        group = self.group(name)
        enough = self._served(name) >= min(needed, len(group.slots) or 1)
        return "" if enough else f"{name}: {group.summary or 'no primary serves'}"

    def _is_unknown(self, group: str) -> bool:
        return self.group(group).condition == Condition.UNKNOWN

    def _served(self, group: str) -> int:
        slots = () if self._is_unknown(group) else self.group(group).slots
        return sum(bool(slot.owner) and slot.state == "serving" for slot in slots)

    def _problems(self) -> Iterator[str]:
        yield from self.last.violations
        yield from map(self.node_problem, sorted(self.nodes))
        yield from map(self.member_problem, sorted(self.members))
        for group, served in sorted(self.groups.items()):
            yield self._unserved(group, served)


def may_own(member: types_pb2.Member) -> bool:
    return not (member.drained or member.nofailover)


def is_held(group: types_pb2.Group) -> bool:
    """Whether its slots move only on request."""
    return group.HasField("pause") or group.spec.failover == types_pb2.FAILOVER_MODE_MANUAL


def new_request_id() -> str:
    return SystemRandomSource().token(12).hex()

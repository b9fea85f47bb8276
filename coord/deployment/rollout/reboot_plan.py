"""What a host's reboot takes, and whether the cluster can do without that host meanwhile.

A *problem* is something that is down and needed, and refuses the reboot. A *note* is a cost that no
repair would avoid, such as the outage of a service with one member. The operator confirms those.
"""

from collections.abc import Iterator, Mapping

from coord.api.v1 import admin_pb2, types_pb2
from coord.api.v1.types_pb2 import Group, Member
from coord.deployment.model import Deployment, Host, Unit
from coord.deployment.remote.survey import MemberName, Survey, unit_named
from coord.deployment.rollout.gate import HealthGate, is_held, may_own
from coord.errors import CoordError
from coord.net.addresses import split_host_port


class RebootPlan:
    """Answers from the gate's last response."""

    def __init__(
        self, deployment: Deployment, surveys: Mapping[Host, Survey], gate: HealthGate
    ) -> None:
        """`surveys` has the hosts that ssh reaches."""
        self._hosts, self._surveys, self._gate = deployment.hosts, surveys, gate
        self.agents = {(u.group, u.member): h for h in self._hosts for u in h.units if u.member}
        """The members that are deployed or run under an agent, which keep their ids."""
        for host, survey in surveys.items():
            self.agents |= {name: host for names in survey.members.values() for name in names}
        units = [unit for host in self._hosts for unit in host.units]
        self._databases = {unit.group for unit in units if unit.member and unit.database}
        self._addresses = {
            host: {
                *(split_host_port(unit.address)[0] for unit in host.units if unit.address),
                *survey.get("host", "addresses").split(),
            }
            - {unit.virtual_ip for unit in units}
            for host, survey in surveys.items()
        }

    def groups(self) -> list[Group]:
        """Without those of locks, whose holders come and go."""
        return [group for group in self._gate.last.groups if not (group.lock or group.deleting)]

    def members(self, host: Host) -> list[MemberName]:
        return [(group.name, one.id) for group in self.groups() for one in self._own(host, group)]

    def running(self, host: Host) -> list[str]:
        return [*filter(self._surveys[host].is_running, self._surveys[host].units())]

    def stops(self, host: Host) -> list[list[str]]:
        """The host's running units, in stages. Each stage can use the later ones while it stops."""
        members = self._surveys[host].members

        def stage(name: str) -> int:
            has_data = any(self._is_database(self._gate.group(g)) for g, _ in members.get(name, ()))
            return {"agent": 2 if has_data else 0, "router": 1, "node": 3}[unit_named(name).kind]

        stages = ([one for one in self.running(host) if stage(one) == n] for n in range(4))
        return [*filter(None, stages)]

    def moves(self, host: Host) -> list[tuple[str, int]]:
        """The groups and slots to switch over. A member of a group that balances its slots would
        get them back at once, and hands them over when it stops."""
        return [
            (group.name, slot)
            for group in self.groups()
            if self._successors(host, group) and (len(group.slots) == 1 or is_held(group))
            for member in self._own(host, group)
            for slot in member.slots
        ]

    def cost(self, host: Host) -> tuple[int, bool]:
        """The cheapest host reboots first, so that it can take the others' primaries for good."""
        node = self._gate.node(host.name)
        return len(self.moves(host)), node is not None and node.role == "leader"

    def successor(self, host: Host, name: str, slot: int, waiting: list[Host]) -> str:
        """One whose host is not `waiting` for a reboot, unless the operator prefers another. Empty:
        the cluster chooses."""
        group = self._gate.group(name)
        able = [one for one in self._successors(host, group) if self._works(group, one)]
        owner = self._gate.member((name, group.slots[slot].owner))
        if group.spec.zone_preference > types_pb2.ZONE_PREFERENCE_NONE:
            return ""
        best = max((one.priority for one in able), default=0)
        final = [one for one in able if self._host_of(group, one) not in waiting]
        for one in sorted(final, key=lambda one: (bool(one.ineligible), len(one.slots))):
            suits = (one.priority, one.region) == (best, owner.region) and not one.unfit
            is_needed = len(final) < len(able) or len(self._own(host, group)) > 1
            if suits and is_needed and not self._why_no_switchover(name, slot, one.id):
                return one.id
        return ""

    def count_able(self) -> dict[str, int]:
        """By group, how many members are primary or could be. Some get new ids when they start."""
        return {
            group.name: sum(
                may_own(one)
                and self._works(group, one)
                and bool(one.slots or one.replication.can_sync or not one.ineligible)
                for one in group.members
            )
            for group in self.groups()
        }

    # ---- problems ----

    def problems(self, host: Host) -> Iterator[str]:
        """Also yields empty strings."""
        yield self._gate.why_needed(host.name)
        for group in self.groups():
            if self._own(host, group):
                yield from self._group_problems(host, group)
        for name, slot in self.moves(host):
            why = self._why_no_switchover(name, slot)
            yield why and f"{name} cannot leave {host.name}: {why}"
        for unit in self._routers(host):
            others = self._other_hosts(host, unit)
            if others and not any(self._may_run(other, unit) for other in others):
                yield f"{host.name} has the last {unit.name} that runs"

    def _group_problems(self, host: Host, group: Group) -> Iterator[str]:
        gate, own, is_database = self._gate, self._own(host, group), self._is_database(group)
        if running := next((one for one in group.appointments if one.begun), None):
            yield f"a {running.act} of {group.name} is running"
        if any(one.slots for one in own):
            yield gate.why_never_granted(group.name)
        others = self._copies(host, group) if is_database else self._successors(host, group)
        down = [one for one in others if not self._works(group, one)]
        # A database needs a primary, and a standby that has its commits.
        needed = min(len(others), 2 if is_database else 1)
        is_served = any(one.slot_state == "serving" for one in others if one not in down)
        is_missed = any(self._works(group, one) for one in own) or (is_database and not is_served)
        if is_missed and len(others) - len(down) < needed:
            lack = "no standby" if len(down) < len(others) else "no member that can serve"
            names = ((group.name, one.id) for one in down)
            causes = (gate.member_problem(n) or f"{'/'.join(n)} has not caught up" for n in names)
            yield (
                f"without {host.name}, {group.name} would have {lack}, because "
                f"{' and '.join(causes)}"
            )

    def _why_no_switchover(self, group: str, slot: int, to: str = "") -> str:
        request = admin_pb2.SwitchoverRequest(group=group, slot=slot, to=to, dry_run=True)
        try:
            self._gate.client().call(request, admin_pb2.SwitchoverResponse)
        except CoordError as error:
            return error.message
        return ""

    def _may_run(self, host: Host, unit: Unit) -> bool:
        survey = self._surveys.get(host)
        return survey.is_running(unit.name) if survey else any(self._gate.running_on(host))

    # ---- notes ----

    def notes(self, host: Host) -> Iterator[str]:
        voters = self._gate.voters()
        if host.name in voters and len(voters) < 3:
            yield "the nodes have no majority meanwhile, so primaries without failsafe mode stop"
        for group in self.groups():
            if self._own(host, group):
                yield from self._group_notes(host, group)
        for unit in self._routers(host):
            if not self._other_hosts(host, unit):
                yield f"no other host has {unit.name}, so its callers fail meanwhile"
        survey = self._surveys[host]
        for name in survey.units():
            if survey.get("enabled", name) == "enabled" and not survey.is_running(name):
                yield f"{name} does not run now, and will start"

    def _group_notes(self, host: Host, group: Group) -> Iterator[str]:
        name, successors = group.name, self._successors(host, group)
        owners = [one for one in self._own(host, group) if one.slots]
        if owners and not successors:
            is_manual = group.spec.failover == types_pb2.FAILOVER_MODE_MANUAL
            returns = all(map(may_own, owners)) and not is_manual
            until = "the host is back" if returns else "you give it a primary again"
            yield f"no other member can take over {name}, so it is down until {until}"
        elif owners and len(group.slots) > 1 and all(one.ineligible for one in successors):
            yield f"no other member can take more slots of {name}, so some are down meanwhile"
        elif self._is_database(group) and len(self._copies(host, group)) == 1:
            yield (
                f"{name} has no standby meanwhile, so its commits are on one disk, or wait if it "
                f'has synchronous = "strict"'
            )
        if group.HasField("pause"):
            yield f"{name} is paused, which does not keep its primary from moving or stopping"

    # ---- members and routers ----

    def _host_of(self, group: Group, member: Member) -> Host | None:
        """A member without an agent is known by its address or its id."""
        if host := self.agents.get((group.name, member.id)):
            return host
        address = split_host_port(member.address)[0] if member.address else None
        found = (h for h, own in self._addresses.items() if address in own or member.id == h.name)
        return next(found, None)

    def _own(self, host: Host, group: Group) -> list[Member]:
        live = (one for one in group.members if one.state == "live" and not one.lock)
        return [one for one in live if self._host_of(group, one) == host]

    def _others(self, host: Host, group: Group) -> list[Member]:
        """Those elsewhere that should run. An agent that has left is down, and not gone."""
        return [
            one
            for one in group.members
            if self._host_of(group, one) != host and not one.lock
            if one.state != "left" or (group.name, one.id) in self.agents
        ]

    def _successors(self, host: Host, group: Group) -> list[Member]:
        return [*filter(may_own, self._others(host, group))]

    def _copies(self, host: Host, group: Group) -> list[Member]:
        """The other members on which a database's commits can rely."""
        return [one for one in self._others(host, group) if one.slots or not one.nofailover]

    def _works(self, group: Group, member: Member) -> bool:
        streams = member.replication.state == types_pb2.REPLICATION_STATE_STREAMING
        is_current = member.slots or streams or not self._is_database(group)
        return bool(is_current) and not self._gate.member_problem((group.name, member.id))

    def _is_database(self, group: Group) -> bool:
        replicates = any(one.HasField("replication") for one in group.members)
        return replicates or group.name in self._databases

    def _routers(self, host: Host) -> list[Unit]:
        return [u for u in host.units if u.kind == "router" and u.name in self.running(host)]

    def _other_hosts(self, host: Host, unit: Unit) -> list[Host]:
        return [h for h in self._hosts if h != host and any(u.name == unit.name for u in h.units)]

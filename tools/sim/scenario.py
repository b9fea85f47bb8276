"""Scripted runs: a text of commands, with the resulting events written below each.

    > a cluster of 3 nodes and 2 members, lease 2 s
    > wait 3 s
    > kill the primary
    > wait 4 s

Lines that start with `>` are commands. A node or member is given by name (n1, a1) or by its current
role: the leader, a follower, the primary, a standby. `it` is the one mentioned last.
"""

import re
from collections.abc import Callable

from coord.core.commands import DeleteGroup, PutGroup, RemoveMember
from coord.core.ids import GroupName, MemberId, NodeName, SlotIndex
from coord.core.planning.requests import failover, switchover
from coord.core.state import GroupSpec, Settings, State
from coord.engine.settings import EngineSettings
from coord.engine.storage.segments import PREFIX
from coord.store.v1.peer_pb2 import Envelope
from tools.sim.cluster.identity import DAMAGED
from tools.sim.cluster.member import SimMember
from tools.sim.cluster.node import SYNC_MS, SimNode
from tools.sim.env.clock import SECOND
from tools.sim.env.disk import MemoryDisk
from tools.sim.faults.failsafe import change_group
from tools.sim.faults.membership import replace_node
from tools.sim.faults.restore import restore
from tools.sim.options import FREE_BYTES_MIN, GroupOptions, Options, node_names
from tools.sim.runner import Simulation

GROUP = GroupName("a")
LEASE_MAX_MS = 10_000
Process = SimNode | SimMember


class Scenario:
    """One transcript. `do` takes a command without its `>`."""

    def __init__(self) -> None:
        self.lines: list[str] = []
        self._it: Process | None = None
        self._backup = State()
        self._copies: dict[str, MemoryDisk] = {}
        self._recorded: list[tuple[NodeName, Envelope]] = []

    def do(self, command: str) -> list[str]:
        """Executes one command and returns its output. Raises ValueError if it is invalid."""
        self.lines = []
        for pattern, method in COMMANDS:
            if matched := re.fullmatch(pattern, command):
                method(self, *matched.groups())
                return self.lines
        patterns = "\n".join(pattern for pattern, _ in COMMANDS)
        raise ValueError(f"'{command}' is not a command. The commands are:\n{patterns}")

    def log(self, line: str) -> None:
        self.lines.append(line)

    def cluster(self, nodes: str, members: str, lease_s: str) -> None:
        spec = GroupSpec(lease_ms=int(float(lease_s) * 1000), release_timeout_ms=2000)
        options = Options(
            nodes=node_names(int(nodes)),
            groups=(GroupOptions(name=GROUP, spec=spec, members=int(members)),),
            settings=Settings(cluster_id="sim", lease_max_ms=LEASE_MAX_MS),
            engine=EngineSettings(tail_kept=2, free_bytes_min=FREE_BYTES_MIN),
            snapshot_every=20,
        )
        self.sim = Simulation("scenario", options, only=(), trace=self._on_trace)
        self.sim.start()

    def _on_trace(self, line: str) -> None:
        at_s, _, output = line.strip().partition("  ")
        self.log(f"{float(at_s):6.1f} s  {output}")

    # ---- name resolution ----

    def process(self, name: str) -> Process:
        process = self._resolve(name.removeprefix("the ").removeprefix("a "))
        if process is None:
            raise ValueError(f"there is no {name} now")
        self._it = process
        return process

    def _resolve(self, name: str) -> Process | None:
        sim = self.sim
        match name:
            case "it":
                return self._it
            case "leader":
                return sim.leader()
            case "follower":
                return next((n for n in sim.nodes if n.alive and n is not sim.leader()), None)
            case "primary":
                return next((member for member in sim.members if member.primary_terms()), None)
            case "standby":
                return next((m for m in sim.members if m.alive and not m.primary_terms()), None)
            case _:
                processes: list[Process] = [*sim.nodes, *sim.members]
                return next((one for one in processes if one.name == name), None)

    def node(self, name: str) -> SimNode:
        process = self.process(name)
        if not isinstance(process, SimNode):
            raise ValueError(f"{name} is not a node")
        return process

    # ---- commands ----

    def wait(self, seconds: str) -> None:
        sim = self.sim
        sim.world.run_until(sim.world.now_us + int(float(seconds) * SECOND))
        for violation in sim.checker.violations:
            self.log(f"VIOLATION: {violation}")

    def kill(self, name: str) -> None:
        process = self.process(name)
        self.log(f"{process.name} is dead")
        if isinstance(process, SimNode):
            process.crash(power=False)
        else:
            process.crash()

    def reboot(self, name: str) -> None:
        process = self.process(name)
        if not isinstance(process, SimMember):
            raise ValueError(f"{name} is not a member")
        process.crash()
        process.kernel.reboot()
        process.start()
        self.log(f"the host of {process.name} reboots")

    def start(self, name: str) -> None:
        process = self.process(name)
        process.start()
        self.log(f"{process.name} {'runs' if process.alive else 'refuses to start'}")

    def freeze(self, what: str, name: str) -> None:
        process = self.process(name)
        process.freeze(machine=what == "suspend")
        self.log(f"{process.name} is frozen")

    def thaw(self, name: str) -> None:
        process = self.process(name)
        self.log(f"{process.name} resumes")
        process.thaw()

    def cut(self, one: str, other: str) -> None:
        first, second = self.process(one), self.process(other)
        self.log(f"the link between {first.name} and {second.name} is cut")
        self.sim.network.separate(first.name, [second.name])

    def cut_from_nodes(self, name: str) -> None:
        process = self.process(name)
        self.log(f"{process.name} cannot reach the nodes")
        self.sim.network.separate(process.name, [node.name for node in self.sim.nodes])

    def isolate(self, name: str) -> None:
        process = self.process(name)
        self.log(f"{process.name} is isolated")
        self.sim.network.separate(process.name, self.sim.machines)

    def record(self, name: str) -> None:
        """Records every message that the node receives from its peers."""
        node = self.node(name)
        receive, self._recorded = node.receive, []

        def recorded(peer: NodeName, envelope: Envelope) -> None:
            self._recorded.append((peer, envelope))
            receive(peer, envelope)

        node.receive = recorded  # type: ignore[method-assign]

    def replay_messages(self, name: str) -> None:
        node = self.node(name)
        messages, self._recorded = self._recorded, []
        self.log(f"{len(messages)} recorded messages are delivered to {node.name} again")
        for peer, envelope in messages:
            node.receive(peer, envelope)

    def heal(self) -> None:
        self.sim.network.heal()

    def slow_disk(self, name: str, seconds: str) -> None:
        node = self.node(name)
        node.sync_ms = float(seconds) * 1000 or SYNC_MS
        self.log(f"{node.name}'s disk takes {seconds} s for a sync")

    def fill_disk(self, name: str) -> None:
        node = self.node(name)
        node.disk.capacity_bytes -= node.disk.free_bytes() - FREE_BYTES_MIN // 2
        self.log(f"{node.name}'s disk is nearly full")

    def free_disk(self, name: str) -> None:
        self.node(name).disk.capacity_bytes = 1 << 30

    def fail_disk(self, name: str) -> None:
        node = self.node(name)
        node.disk.failing = {"sync"}
        self.log(f"{node.name}'s disk reports errors")

    def damage(self, name: str) -> None:
        """Flips one bit in an old part of the node's log."""
        node = self.node(name)
        node.crash(power=False)
        node.disk.flip(next(n for n in node.disk.names() if n.startswith(PREFIX)), 100)
        node.status = DAMAGED
        self.log(f"{node.name} is dead, and a bit of its log is flipped")

    def empty_disk(self, name: str) -> None:
        node = self.node(name)
        node.crash(power=False)
        node.empty_disk()
        node.identity.mark_emptied()
        self.log(f"{node.name} is dead, and its disk is empty")

    def replace(self, name: str) -> None:
        """Like `coordctl node replace`."""
        node = self.node(name)
        self.log(f"{node.name} is replaced")
        replace_node(self.sim, node)

    def cut_power(self, name: str) -> None:
        nodes = self.sim.nodes if name == "all nodes" else [self.node(name)]
        for node in nodes:
            self.log(f"{node.name} loses power")
            node.crash(power=True)

    def copy_disk(self, name: str) -> None:
        node = self.node(name)
        self._copies[node.name] = node.disk.copy()
        self.log(f"{node.name}'s disk is copied")

    def roll_back(self, name: str) -> None:
        node = self.node(name)
        node.crash(power=False)
        node.disk, node.status = self._copies[node.name], DAMAGED
        self.log(f"{node.name} is dead, and its disk is rolled back")

    def back_up(self) -> None:
        leader = self.sim.ready_leader
        assert leader is not None
        self._backup = leader.replica.state.copy()

    def restore(self) -> None:
        restore(self.sim, self._backup)

    def set_clock(self, name: str, seconds: str) -> None:
        process = self.process(name)
        self.sim.machines[process.name].wall_offset_ms += int(float(seconds) * 1000)
        self.log(f"{process.name}'s wall clock jumps by {seconds} s")

    def duplicate(self, name: str) -> None:
        """A second process with the same configuration, on another machine."""
        process = self.process(name)
        assert isinstance(process, SimMember)
        duplicate = self.sim.add_member(process.name, process.group, f"{process.name}'")
        duplicate.keeps_token = False
        duplicate.start()
        self.log(f"a duplicate of {process.name} starts on another host")

    # ---- operators ----

    def switch(self) -> None:
        leader = self.sim.ready_leader
        assert leader is not None
        view = leader.replica.leader.view(leader.replica.state)
        request_id = self.sim.request_id("switch")
        command = switchover(view, GROUP, SlotIndex(0), "", request_id=request_id)
        leader.submit(command)

    def remove(self, name: str) -> None:
        request_id = self.sim.request_id("remove")
        member = MemberId(self.process(name).name)
        command = RemoveMember(request_id=request_id, group=GROUP, member=member)
        self.sim.nodes[0].submit(command)

    def set_failsafe(self, seconds: str) -> None:
        if not change_group(self.sim, GROUP, failsafe_ms=int(float(seconds) * 1000)):
            raise ValueError("there is no leader or no group now")

    def fail_over_now(self, name: str) -> None:
        leader = self.sim.ready_leader
        assert leader is not None
        view = leader.replica.leader.view(leader.replica.state)
        request_id, to = self.sim.request_id("failover"), self.process(name).name
        command, _ = failover(view, GROUP, SlotIndex(0), to, now=True, request_id=request_id)
        self.sim.checker.failsafe.declare_dead(GROUP, view.state.groups[GROUP].slots[0].term)
        leader.submit(command)

    def delete(self) -> None:
        command = DeleteGroup(request_id=self.sim.request_id("delete"), name=GROUP)
        self.sim.nodes[0].submit(command)

    def create(self) -> None:
        request_id = self.sim.request_id("create")
        spec = self.sim.options.groups[0].spec
        command = PutGroup(request_id=request_id, name=GROUP, spec=spec)
        self.sim.nodes[0].submit(command)

    # ---- inspection ----

    def show(self) -> None:
        """Prints the current primary, the nodes that are down, and the leader."""
        claims = [_describe_primary(one) for one in self.sim.members if one.primary_terms()]
        self.log(f"primary: {' AND '.join(claims) or 'nobody'}")
        for node in self.sim.nodes:
            if not node.alive:
                self.log(f"{node.name} is down")
        leader = self.sim.leader()
        self.log(f"leader: {leader.name if leader else 'nobody'}")

    def show_node(self, name: str) -> None:
        node = self.node(name)
        self.log(f"{node.name} has applied entry {node.replica.state.applied}")


def _describe_primary(member: SimMember) -> str:
    mode = ", in failsafe mode" if member.tracker.in_failsafe(member.clock.peek_member_ms()) else ""
    return f"{member.name} (term {member.primary_terms()[0]}{mode})"


NUMBER = r"(-?[\d.]+)"
COMMANDS: list[tuple[str, Callable[..., None]]] = [
    (rf"a cluster of (\d) nodes and (\d) members, lease {NUMBER} s", Scenario.cluster),
    (rf"wait {NUMBER} s", Scenario.wait),
    (r"kill (.+)", Scenario.kill),
    (r"start a duplicate of (.+)", Scenario.duplicate),
    (r"start (.+)", Scenario.start),
    (r"(freeze|suspend) (.+)", Scenario.freeze),
    (r"thaw (.+)", Scenario.thaw),
    (r"isolate (.+)", Scenario.isolate),
    (r"reboot (.+)", Scenario.reboot),
    (r"cut (.+) from the nodes", Scenario.cut_from_nodes),
    (r"cut (.+) from (.+)", Scenario.cut),
    (r"heal the network", Scenario.heal),
    (rf"set the sync time of (.+) to {NUMBER} s", Scenario.slow_disk),
    (r"fill the disk of (.+)", Scenario.fill_disk),
    (r"free the disk of (.+)", Scenario.free_disk),
    (r"the disk of (.+) fails", Scenario.fail_disk),
    (r"damage the disk of (.+)", Scenario.damage),
    (r"empty the disk of (.+)", Scenario.empty_disk),
    (r"replace (.+)", Scenario.replace),
    (r"cut the power of (.+)", Scenario.cut_power),
    (r"record messages to (.+)", Scenario.record),
    (r"replay messages to (.+)", Scenario.replay_messages),
    (r"copy the disk of (.+)", Scenario.copy_disk),
    (r"roll back the disk of (.+)", Scenario.roll_back),
    (r"back up the cluster", Scenario.back_up),
    (r"lose all nodes, and restore the backup", Scenario.restore),
    (rf"step the clock of (.+) by {NUMBER} s", Scenario.set_clock),
    (r"switch over", Scenario.switch),
    (rf"set the failsafe limit to {NUMBER} s", Scenario.set_failsafe),
    (r"fail over to (.+) now", Scenario.fail_over_now),
    (r"remove member (.+)", Scenario.remove),
    (r"delete the group", Scenario.delete),
    (r"create the group", Scenario.create),
    (r"show", Scenario.show),
    (r"show (.+)", Scenario.show_node),
]


def replay(text: str) -> str:
    """Runs a scenario and returns its text with the current output below each command."""
    scenario = Scenario()
    output: list[str] = []
    for line in text.splitlines():
        if line.startswith("> "):
            output += [line, *(f"    {event}" for event in scenario.do(line.removeprefix("> ")))]
        elif not line.startswith("    "):
            output.append(line)
    if hasattr(scenario, "sim"):
        scenario.sim.world.close()
    return "\n".join(output) + "\n"

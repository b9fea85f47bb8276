"""A user-space router that connects the hosts and can drop, delay or throttle their packets.

Each host is a network namespace whose only device is a TUN interface that ends in this process. A
network fault is a rule for a set of senders and receivers, so no firewall or special kernel module
is needed. A dropped packet causes no ICMP error.
"""

import heapq
import os
import random
import select
import struct
import subprocess
import threading
import time
from collections.abc import Collection, Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from fcntl import ioctl
from itertools import count
from math import inf
from pathlib import Path
from typing import NamedTuple

TUNSETIFF, IFF_TUN, IFF_NO_PI = 0x400454CA, 0x0001, 0x1000
SUBNET = "10.77.0"
NETWORK = bytes(map(int, SUBNET.split(".")))
MTU = 1500
READ_BATCH = 64
"""Packets read from one host before the next is served."""
DELAYED_MAX = 20_000
"""The limit on delayed packets, above what slow links normally hold. Further ones are dropped."""
QUEUE_S = 0.5
"""A link with limited bandwidth queues the packets of this much time, and drops further ones."""
NICENESS = -10
"""On a busy machine the hosts should be slow, not the router thread."""


@dataclass(frozen=True, slots=True, kw_only=True)
class LinkConditions:
    """Loss, delay and bandwidth of a link. The default drops every packet."""

    loss: float = 1.0
    delay_s: float = 0.0
    jitter_s: float = 0.0
    bits_per_s: float = inf
    """Shared by all packets that the rule applies to."""


@dataclass(slots=True)
class Rule:
    senders: frozenset[int]
    receivers: frozenset[int]
    conditions: LinkConditions
    sent_s: float = 0.0
    """When the last queued packet will have left."""

    def enqueue(self, size: int, now_s: float) -> float | None:
        """Return when a packet of this size will have left, or None if the queue is full."""
        if self.sent_s - now_s > QUEUE_S:
            return None
        self.sent_s = max(self.sent_s, now_s) + 8 * size / self.conditions.bits_per_s
        return self.sent_s


class Host(NamedTuple):
    """A network namespace with one address."""

    name: str
    number: int
    namespace: Path | None
    """None for this process's own namespace."""

    @property
    def address(self) -> str:
        return f"{SUBNET}.{self.number}"

    @property
    def enter(self) -> tuple[str, ...]:
        """The command prefix that runs a program on this host."""
        return ("/usr/bin/nsenter", f"--net={self.namespace}") if self.namespace else ()


class Network:
    """The router. It runs until this process exits."""

    def __init__(self, folder: Path, seed: int) -> None:
        self._folder = folder
        self._rng = random.Random(seed)
        self._tunnels: dict[int, int] = {}
        self._rules: tuple[Rule, ...] = ()
        self._delayed: list[tuple[float, int, int, bytes]] = []
        self._latest: dict[tuple[int, int], float] = {}
        self._numbers = count()

    def add_host(self, name: str, number: int, *, here: bool = False) -> Host:
        """Create a host. All hosts must be created before `start`."""
        device = f"tun{number}"
        tunnel = os.open("/dev/net/tun", os.O_RDWR | os.O_NONBLOCK)
        ioctl(tunnel, TUNSETIFF, struct.pack("16sH22x", device.encode(), IFF_TUN | IFF_NO_PI))
        self._tunnels[number] = tunnel
        host = Host(name, number, None if here else self._folder / name)
        if host.namespace:
            host.namespace.touch()
            run("unshare", f"--net={host.namespace}", "true")
            run("ip", "link", "set", device, "netns", str(host.namespace))
        for command in (
            "link set lo up",
            f"address add {host.address}/24 dev {device}",
            f"link set {device} mtu {MTU} up",
        ):
            run(*host.enter, "ip", *command.split())
        return host

    def start(self) -> None:
        threading.Thread(target=self._forward, daemon=True).start()

    @contextmanager
    def impair(
        self, senders: Collection[Host], receivers: Collection[Host], conditions: LinkConditions
    ) -> Iterator[None]:
        """Apply conditions to packets from `senders` to `receivers`. The newest rule wins."""
        rule = Rule(
            frozenset(host.number for host in senders),
            frozenset(host.number for host in receivers),
            conditions,
        )
        self._rules = (rule, *self._rules)
        try:
            yield
        finally:
            self._rules = tuple(other for other in self._rules if other is not rule)

    def _forward(self) -> None:
        with suppress(PermissionError):
            os.setpriority(os.PRIO_PROCESS, threading.get_native_id(), NICENESS)
        poll = select.poll()
        numbers = {tunnel: number for number, tunnel in self._tunnels.items()}
        for tunnel in numbers:
            poll.register(tunnel, select.POLLIN)
        while True:
            wait_ms = None
            if self._delayed:
                wait_ms = max(0.0, self._delayed[0][0] - time.monotonic()) * 1000
            for tunnel, _ in poll.poll(wait_ms):
                for _ in range(READ_BATCH):
                    try:
                        packet = os.read(tunnel, 2 * MTU)
                    except BlockingIOError:
                        break
                    self._route(numbers[tunnel], packet)
            while self._delayed and self._delayed[0][0] <= time.monotonic():
                _, _, receiver, packet = heapq.heappop(self._delayed)
                self._deliver(receiver, packet)

    def _route(self, sender: int, packet: bytes) -> None:
        """Route an IPv4 packet. The last byte of an address is the host's number."""
        if packet[0] >> 4 != 4 or not packet.startswith(NETWORK, 16):
            return
        receiver = packet[19]
        rule = self._find_rule(sender, receiver)
        if rule is None:
            self._deliver(receiver, packet)
            return
        conditions = rule.conditions
        if self._rng.random() < conditions.loss or len(self._delayed) >= DELAYED_MAX:
            return
        if (sent_s := rule.enqueue(len(packet), time.monotonic())) is not None:
            # Jitter does not reorder packets, as on a single path.
            jitter_s = self._rng.uniform(-conditions.jitter_s, conditions.jitter_s)
            due = sent_s + max(0.0, conditions.delay_s + jitter_s)
            due = max(due, self._latest.get((sender, receiver), 0.0))
            self._latest[sender, receiver] = due
            heapq.heappush(self._delayed, (due, next(self._numbers), receiver, packet))

    def _find_rule(self, sender: int, receiver: int) -> Rule | None:
        for rule in self._rules:
            if sender in rule.senders and receiver in rule.receivers:
                return rule
        return None

    def _deliver(self, receiver: int, packet: bytes) -> None:
        # A tunnel whose queue is full drops packets, as any network would.
        if receiver in self._tunnels:
            with suppress(OSError):
                os.write(self._tunnels[receiver], packet)


def run(*command: str) -> None:
    """Run a command. Raises OSError with its stderr if it fails."""
    done = subprocess.run(command, capture_output=True, text=True)
    if done.returncode:
        raise OSError(f"{' '.join(command)}: {done.stderr.strip()}")

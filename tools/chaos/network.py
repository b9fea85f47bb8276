"""The only way from host to host: a program that hands on packets, or does not.

Each host is a network namespace whose one device is a tunnel that ends here. So every fault of a
network is a rule about who hears whom and how well, on any kernel, without a firewall; and a packet
that is dropped is just gone, as behind a router, with nobody to say so.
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
from pathlib import Path
from typing import NamedTuple

TUNSETIFF, IFF_TUN, IFF_NO_PI = 0x400454CA, 0x0001, 0x1000
SUBNET = "10.77.0"
NETWORK = bytes(map(int, SUBNET.split(".")))
MTU = 1500
PACKETS_AT_A_TIME = 64
"""From one host, before the others get their turn."""
MOST_UNDER_WAY = 20_000
"""Packets. More than ever wait while links are slow; a network drops what it cannot hold."""
AHEAD = -10
"""This thread's niceness: on a busy machine it is the hosts that shall be slow, not the wire."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Weather:
    """What happens to packets between hosts. Times in seconds."""

    loss: float = 1.0
    delay_s: float = 0.0
    jitter_s: float = 0.0


class Rule(NamedTuple):
    senders: frozenset[int]
    receivers: frozenset[int]
    weather: Weather


class Host(NamedTuple):
    """A machine of its own, as far as the network can tell."""

    name: str
    number: int
    namespace: Path | None
    """None: this process's own."""

    @property
    def address(self) -> str:
        return f"{SUBNET}.{self.number}"

    @property
    def enter(self) -> tuple[str, ...]:
        """What a command starts with that shall run there."""
        return ("/usr/bin/nsenter", f"--net={self.namespace}") if self.namespace else ()


class Network:
    """Runs until this process ends."""

    def __init__(self, folder: Path, seed: int) -> None:
        self._folder = folder
        self._rng = random.Random(seed)
        self._tunnels: dict[int, int] = {}
        self._rules: tuple[Rule, ...] = ()
        self._waiting: list[tuple[float, int, int, bytes]] = []
        self._latest: dict[tuple[int, int], float] = {}
        self._numbers = count()

    def host(self, name: str, number: int, *, here: bool = False) -> Host:
        """Makes a host. All of them, before `start`."""
        device = f"tun{number}"
        tunnel = os.open("/dev/net/tun", os.O_RDWR | os.O_NONBLOCK)
        ioctl(tunnel, TUNSETIFF, struct.pack("16sH22x", device.encode(), IFF_TUN | IFF_NO_PI))
        self._tunnels[number] = tunnel
        made = Host(name, number, None if here else self._folder / name)
        if made.namespace:
            made.namespace.touch()
            run("unshare", f"--net={made.namespace}", "true")
            run("ip", "link", "set", device, "netns", str(made.namespace))
        for command in (
            "link set lo up",
            f"address add {made.address}/24 dev {device}",
            f"link set {device} mtu {MTU} up",
        ):
            run(*made.enter, "ip", *command.split())
        return made

    def start(self) -> None:
        threading.Thread(target=self._work, daemon=True).start()

    @contextmanager
    def weather(
        self, senders: Collection[Host], receivers: Collection[Host], weather: Weather
    ) -> Iterator[None]:
        """Meanwhile, what these senders say reaches these receivers like that. The newest rule
        counts."""
        rule = Rule(
            frozenset(host.number for host in senders),
            frozenset(host.number for host in receivers),
            weather,
        )
        self._rules = (rule, *self._rules)
        try:
            yield
        finally:
            self._rules = tuple(other for other in self._rules if other is not rule)

    def _work(self) -> None:
        with suppress(PermissionError):
            os.setpriority(os.PRIO_PROCESS, threading.get_native_id(), AHEAD)
        poll = select.poll()
        numbers = {tunnel: number for number, tunnel in self._tunnels.items()}
        for tunnel in numbers:
            poll.register(tunnel, select.POLLIN)
        while True:
            wait_ms = None
            if self._waiting:
                wait_ms = max(0.0, self._waiting[0][0] - time.monotonic()) * 1000
            for tunnel, _ in poll.poll(wait_ms):
                for _ in range(PACKETS_AT_A_TIME):
                    try:
                        packet = os.read(tunnel, 2 * MTU)
                    except BlockingIOError:
                        break
                    self._take(numbers[tunnel], packet)
            while self._waiting and self._waiting[0][0] <= time.monotonic():
                _, _, receiver, packet = heapq.heappop(self._waiting)
                self._hand_over(receiver, packet)

    def _take(self, sender: int, packet: bytes) -> None:
        """Only IPv4 is spoken here; the last byte of an address is the host's number."""
        if packet[0] >> 4 != 4 or not packet.startswith(NETWORK, 16):
            return
        receiver = packet[19]
        weather = self._weather(sender, receiver)
        if weather is None:
            self._hand_over(receiver, packet)
        elif self._rng.random() >= weather.loss and len(self._waiting) < MOST_UNDER_WAY:
            # Jitter delays, but packets keep their order, as they do on one path.
            jitter_s = self._rng.uniform(-weather.jitter_s, weather.jitter_s)
            due = time.monotonic() + max(0.0, weather.delay_s + jitter_s)
            due = max(due, self._latest.get((sender, receiver), 0.0))
            self._latest[sender, receiver] = due
            heapq.heappush(self._waiting, (due, next(self._numbers), receiver, packet))

    def _weather(self, sender: int, receiver: int) -> Weather | None:
        for rule in self._rules:
            if sender in rule.senders and receiver in rule.receivers:
                return rule.weather
        return None

    def _hand_over(self, receiver: int, packet: bytes) -> None:
        # A tunnel whose queue is full drops packets, as any network would.
        if receiver in self._tunnels:
            with suppress(OSError):
                os.write(self._tunnels[receiver], packet)


def run(*command: str) -> None:
    """Raises OSError with what the command complained of."""
    done = subprocess.run(command, capture_output=True, text=True)
    if done.returncode:
        raise OSError(f"{' '.join(command)}: {done.stderr.strip()}")

"""The three PostgreSQL servers, each on a host of its own: with its own network and disk.

Whoever makes a `Town` must be alone in namespaces (see scripts/chaos.d/chaos.py), so that all of it
is gone when that process is.
"""

import os
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

from coord.daemon.local import LocalCluster, Place
from tools.chaos.network import Host, Network, Weather, run
from tools.harness.postgres import AGENT, MEMBERS, PostgresGroup

DISK = "600m"
"""For a database and its copy while it is cloned."""
SERVANT = 1000
"""A user's number, for servers that must not run as root where there is only root."""
BLOCK = bytes(1 << 20)


class Town(PostgresGroup):
    """Each server also listens at a socket in its host's files, which no cut of the network
    reaches: so customers on the host itself can say whether it still takes payments."""

    agent = AGENT.replace(
        '"unix_socket_directories="',
        '"unix_socket_directories={home}/door", "wal_keep_size=64MB", "max_wal_size=64MB", '
        '"min_wal_size=32MB", "max_slot_wal_keep_size=128MB"',
    )

    def make_cluster(self, settings: str, nodes: int) -> LocalCluster:
        self._network = Network(self.folder, 0)
        names = [*MEMBERS, *(f"n{number}" for number in range(1, nodes + 1))]
        self._hosts = {
            name: self._network.host(f"host-{name}", number) for number, name in enumerate(names, 1)
        }
        self._here = self._network.host("here", len(names) + 1, here=True)
        self._network.start()
        for name in MEMBERS:
            home = self.folder / name
            home.mkdir()
            run("mount", "-t", "tmpfs", "-o", f"size={DISK},mode=755", "none", str(home))
            (home / "door").mkdir()
            (home / "door").chmod(0o777)
            host = self._hosts[name]
            self.places[name] = Place(host.address, (*host.enter, *_as_somebody()))
        return LocalCluster(
            self.folder / "nodes",
            nodes=nodes,
            settings=settings,
            security='insecure = "really"',
            places=[
                Place(host.address, host.enter) for host in map(self._hosts.get, names[3:]) if host
            ],
        )

    def inside(self, name: str) -> str:
        """For libpq: the member's server, from its own host."""
        return self.dsn(name, host=self.folder / name / "door")

    @contextmanager
    def cut_off(self, name: str, *, only_from: tuple[str, ...] = ()) -> Iterator[None]:
        """Nothing gets from the host to any other or to these, nor back."""
        others = [self._hosts[one] for one in only_from or self._hosts if one != name]
        others += [] if only_from else [self._here]
        with self._silence([self._hosts[name]], others), self._silence(others, [self._hosts[name]]):
            yield

    @contextmanager
    def _silence(self, senders: list[Host], receivers: list[Host]) -> Iterator[None]:
        with self._network.weather(senders, receivers, Weather()):
            yield

    @contextmanager
    def full_disk(self, name: str) -> Iterator[None]:
        """Not a byte is left on the host's disk, nor can the server free any."""
        ballast = self.folder / name / "ballast"
        with ballast.open("wb", buffering=0) as file:
            for size in (len(BLOCK), 4096):
                with suppress(OSError):
                    while True:
                        file.write(BLOCK[:size])
        try:
            yield
        finally:
            ballast.unlink()


def _as_somebody() -> tuple[str, ...]:
    """PostgreSQL refuses to run as root. Root can run it as another user; who only is root in a
    namespace of his own has no other, but may call himself something else."""
    everybody = Path("/proc/self/uid_map").read_text().split()[2] == str(2**32 - 1)
    if os.geteuid() != 0 or everybody:
        return ()
    return ("unshare", "--user", f"--map-user={SERVANT}", f"--map-group={SERVANT}", "--")

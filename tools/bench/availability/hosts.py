"""Hosts on one switch, each with its own processes, its own /etc, and /var/lib on its own disk.

The caller must be in private namespaces, whose end removes all of this.
"""

import os
import socket
import subprocess
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path

from coord.errors import Unavailable
from tools.bench.availability.disks import Disk
from tools.chaos.network import SUBNET, run

NAMESPACES = ("--mount", "--net", "--pid", "--ipc")
TEMPORARY = "/var/lib/tmp"
BOOT = f"""
mkdir -p "$1/etc" "$1/work"
mount -t overlay none -o "lowerdir=/etc,upperdir=$1/etc,workdir=$1/work" /etc
mount -o noinit_itable "$2" /var/lib
mount -t tmpfs none /run
cat /proc/sys/kernel/random/uuid >/run/boot_id
mount --bind /run/boot_id /proc/sys/kernel/random/boot_id
mount -t tmpfs none /dev/shm
install -d -m 1777 {TEMPORARY}
echo ready
sleep infinity & wait
"""
STOPPING, STOP_S = "/run/stopping", 90
RESTART = f'until [ -e {STOPPING} ]; do "$@"; echo "exited with status $?"; sleep 1; done'
DISABLED, FORWARDING = 0, 3
"""States of a bridge's port."""


def create_switch() -> None:
    """Also connects this process, which runs the application."""
    run("ip", "link", "add", "switch", "arp", "off", "up", "type", "bridge")
    _connect("application", os.getpid(), f"{SUBNET}.100")


def _connect(port: str, pid: int, address: str) -> None:
    peer = f"name eth0 address 02:00:{socket.inet_aton(address).hex(':')} netns {pid}"
    run(*f"ip link add {port} up master switch type veth peer {peer}".split())
    for command in ("link set lo up", f"address add {address}/24 dev eth0", "link set eth0 up"):
        run("nsenter", "--net", f"--target={pid}", "ip", *command.split())


class Host:
    def __init__(self, number: int, folder: Path, logs: Path, stack: ExitStack) -> None:
        self.name, self.address, self._logs = f"n{number}", f"{SUBNET}.{number}", logs
        self._folder, self._stack = folder / self.name, stack
        self.disk = Disk(self._folder, stack)
        self._services: dict[str, tuple[Sequence[str], str]] = {}
        """The command and user of each. Every boot starts them."""
        self._running: dict[str, subprocess.Popen[bytes]] = {}
        self.boot()

    def boot(self) -> None:
        self.power_on()
        self.start_services()

    def power_on(self) -> None:
        """Mount its disk and connect it to the switch."""
        boot = ("sh", "-ec", BOOT, "sh", self._folder, self.disk.device)
        self._parent = parent = subprocess.Popen(
            ("unshare", *NAMESPACES, "--kill-child", "--mount-proc", *boot), stdout=subprocess.PIPE
        )
        if not (parent.stdout and parent.stdout.readline()):
            raise Unavailable(f"{self.name} did not start: the kernel needs overlayfs and ext4")
        self._pid = pid = int(subprocess.check_output(("pgrep", "--parent", str(parent.pid))))
        self._stack.callback(parent.wait)
        self._stack.callback(parent.kill)  # Before its disk disappears.
        environment = (f"PATH={os.environ['PATH']}", "LANG=C.UTF-8", f"TMPDIR={TEMPORARY}")
        self._enter = ("nsenter", *NAMESPACES, f"--target={pid}", "env", "-i", *environment)
        _connect(self.name, pid, self.address)

    def start_services(self) -> None:
        for name, (command, user) in self._services.items():
            self.start(name, *command, user=user)

    def shut_down(self) -> None:
        """Stop all services at once, as systemd does with units that have no order."""
        self.run("touch", STOPPING)
        for name, process in self._running.items():
            loop = subprocess.getoutput(f"pgrep --parent {process.pid}")
            if loop:
                subprocess.run(("pkill", "-INT" if name == "postgres" else "-TERM", "-P", loop))
        for process in self._running.values():
            with suppress(subprocess.TimeoutExpired):
                process.wait(STOP_S)
        self.run("sync", "--file-system", "/var/lib")
        self.cut_power()

    def cut_power(self) -> None:
        """Its connections fall silent, and what it has not written to its disk is lost."""
        run("ip", "link", "delete", self.name)
        self.disk.drop_unwritten(Path(f"/proc/{self._pid}/root", "var/lib"))
        self._parent.kill()
        for process in (self._parent, *self._running.values()):
            process.wait()
        self.disk.wait_until_unmounted()

    def run(self, *command: str, user: str = "root", stdin: bytes = b"") -> None:
        done = subprocess.run((*self._as(user), *command), input=stdin, capture_output=True)
        if done.returncode:
            raise Unavailable(f"{command[0]} failed on {self.name}: {done.stderr.decode()}")

    def start(self, name: str, *command: str, user: str = "root") -> None:
        """Start a service. As under systemd, it starts again a second after it has exited."""
        self._services[name] = (command, user)
        with (self._logs / f"{self.name}-{name}.log").open("ab") as log:
            self._running[name] = subprocess.Popen(
                (*self._as(user), "sh", "-c", RESTART, "sh", *command),
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=log,
                start_new_session=True,
            )

    def write(self, path: str, content: bytes, group: str = "root", mode: int = 0o640) -> None:
        self.run("install", "-D", "-g", group, "-m", f"{mode:o}", "/dev/stdin", path, stdin=content)

    def add_user(self, user: str, *folders: str) -> None:
        """Create the user unless it exists, and give it these folders."""
        self.run("sh", "-c", 'id "$0" || useradd --system --user-group "$0"', user)
        self.run("install", "-d", "-m", "700", "-o", user, "-g", user, *folders)

    def list_pids(self) -> list[int]:
        found = subprocess.check_output(("pgrep", "--ns", str(self._pid), "--nslist", "pid"))
        return [int(pid) for pid in found.split()]

    def _as(self, user: str) -> tuple[str, ...]:
        return (*self._enter, "setpriv", f"--reuid={user}", f"--regid={user}", "--init-groups")


@contextmanager
def disconnected(hosts: Sequence[Host]) -> Iterator[None]:
    """The switch drops all packets from and to these hosts. Their links stay up."""

    def set_ports(state: int) -> None:
        lines = "".join(f"link set dev {host.name} state {state}\n" for host in hosts)
        subprocess.run(("bridge", "-batch", "-"), input=lines, text=True, check=True)

    set_ports(DISABLED)
    try:
        yield
    finally:
        set_ports(FORWARDING)

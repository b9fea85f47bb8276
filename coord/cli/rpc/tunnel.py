"""Reaches the nodes of a cluster's directory through ssh, if no node can be reached directly.

Each connection runs a relay in the host's shell, because hardened hosts turn off sshd's forwarding.
TLS still ends at the node.
"""

import atexit
import os
import shlex
import shutil
import socket
import subprocess
import tempfile
from collections.abc import Callable
from contextlib import suppress
from functools import cache, partial
from pathlib import Path
from queue import SimpleQueue
from threading import Thread

import click

from coord.client.transport.causes import proxy_option
from coord.config import Config
from coord.errors import ConfigError
from coord.net.addresses import split_address
from coord.system.clock import monotonic_s

PROBE_S = 3.0
RETRY_S = 15.0
"""After ssh has failed. Repeated logins could lock the user out."""
CONNECTED = "coord-tunnel: connected"
"""Whatever precedes this line is from a login script."""
RELAY = (
    f'exec 3<>"/dev/tcp/$0/$1" || exit; echo {CONNECTED}; '
    "cat <&3 & cat <&0 >&3 & wait -n; kill $(jobs -p)"
)
CHUNK_BYTES = 1 << 16


class Tunnel:
    """Lasts until the process ends."""

    def __init__(self, destination: str, host: str, port: int) -> None:
        from coord.deployment.remote.ssh import ssh_command

        folder = tempfile.mkdtemp(prefix="coord-", dir="/tmp")  # A socket's path must be short.
        atexit.register(shutil.rmtree, folder, ignore_errors=True)
        self.target = f"unix:{folder}/node"
        shared = ("ControlMaster=auto", "ControlPersist=10", f"ControlPath={folder}/ssh")
        self._destination = destination
        self._ssh = ssh_command(
            destination, *(() if "controlpath" in _ssh_settings(destination) else shared)
        )
        self._relay = shlex.join(["bash", "-c", RELAY, host.replace("*", "localhost"), str(port)])
        self._retry_s = 0.0
        self._listener = socket.create_server(f"{folder}/node", family=socket.AF_UNIX)
        Thread(target=self._accept, daemon=True).start()

    def can_log_in(self) -> bool:
        null = subprocess.DEVNULL
        return subprocess.call([*self._ssh, "true"], stdin=null, stdout=null, stderr=null) == 0

    def _accept(self) -> None:
        while True:
            connection, _ = self._listener.accept()
            if monotonic_s() < self._retry_s:
                connection.close()
            else:
                Thread(target=self._serve, args=(connection,), daemon=True).start()

    def _serve(self, connection: socket.socket) -> None:
        near, far = socket.socketpair()
        with connection, near, tempfile.TemporaryFile() as errors:
            with far:
                command = [*self._ssh, self._relay]
                ssh = subprocess.Popen(
                    command, stdin=far.fileno(), stdout=subprocess.PIPE, stderr=errors, bufsize=0
                )
            with ssh:
                assert ssh.stdout is not None
                Thread(target=_copy, args=(connection.recv, near), daemon=True).start()
                if any(CONNECTED.encode() in line for line in ssh.stdout):
                    _copy(ssh.stdout.read, connection)
                elif ssh.wait() == 255:
                    self._retry_s = monotonic_s() + RETRY_S
                    cause = os.pread(errors.fileno(), 4000, 0).decode(errors="replace").split()
                    click.echo(f"warning: ssh {self._destination}: {' '.join(cause)}", err=True)
                with suppress(OSError):
                    connection.shutdown(socket.SHUT_RDWR)


_tunnel = cache(Tunnel)


def find_tunnels(deploy_file: Path, config: Config) -> dict[str, Tunnel]:
    """By endpoint. A node that refuses connections is down, unless ssh needs a proxy for it."""
    if proxy_option()[1]:
        return {}
    results: SimpleQueue[tuple[str, OSError | None]] = SimpleQueue()
    for node in config.nodes:
        Thread(target=partial(_probe, node.api, results), daemon=True).start()
    refused = set()
    for _ in config.nodes:
        endpoint, error = results.get()
        if error is None:
            return {}
        if isinstance(error, ConnectionRefusedError):
            refused.add(endpoint)

    from coord.deployment.directory import inventory

    try:
        hosts = inventory.read(deploy_file, config).hosts
        return {
            node.api: _tunnel(hosts[node.name], *node.listen_address("api"))
            for node in config.nodes
            if _ssh_settings(hosts[node.name]) & {"proxyjump", "proxycommand"}
            or node.api not in refused
        }
    except (ConfigError, OSError):
        return {}


def _probe(endpoint: str, results: SimpleQueue[tuple[str, OSError | None]]) -> None:
    try:
        socket.create_connection(split_address(endpoint), PROBE_S).close()
    except OSError as error:
        results.put((endpoint, error))
    else:
        results.put((endpoint, None))


@cache
def _ssh_settings(destination: str) -> set[str]:
    """The keywords that have a value for this host. Raises OSError."""
    done = subprocess.run(
        ["ssh", "-G", "--", destination], stdin=subprocess.DEVNULL, capture_output=True, text=True
    )
    return {line.partition(" ")[0] for line in done.stdout.splitlines()}


def _copy(read: Callable[[int], bytes], to: socket.socket) -> None:
    with suppress(OSError):
        while data := read(CHUNK_BYTES):
            to.sendall(data)
    with suppress(OSError):
        to.shutdown(socket.SHUT_RDWR)

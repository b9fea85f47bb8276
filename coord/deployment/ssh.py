"""A connection to a host through the system's ssh. remote.sh is its other end."""

import io
import re
import shlex
import subprocess
import tarfile
from base64 import b64encode
from collections.abc import Callable, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from importlib.resources import files
from typing import IO

from coord.deployment.model import Host
from coord.deployment.package import mode_of
from coord.errors import CoordError

PASSWORD, ROOT, READY = b"coord-deploy: password", b"coord-deploy: root\n", b"coord-deploy: ready\n"
REPLY = re.compile(rb"coord-deploy: reply (\d+) (\d+)\n")
MORE = 256
"""In place of an exit status: the reply is a part of a stream, and READY follows it."""
NOISE_MAX = 1 << 16
"""How much ssh, sudo and the login shell may print before an expected line."""
OUTPUT_MAX = 1 << 24
LINES_SHOWN = 15
_LOAD = 'echo coord-deploy: root; read -r size; exec bash -c "$(head -c "$size")"'
_BECOME_ROOT = '[ "$(id -u)" = 0 ] || set -- sudo -S -p "coord-deploy: password" "$@"; exec "$@"'
COMMAND = shlex.join(["sh", "-c", _BECOME_ROOT, "sh", "sh", "-c", _LOAD])
"""The only text that the host's login shell parses."""
OPTIONS = (
    "ConnectTimeout=20",
    "ServerAliveInterval=15",
    "ServerAliveCountMax=8",
    "ForwardAgent=no",
    "ForwardX11=no",
    "ClearAllForwardings=yes",
    "RemoteCommand=none",
)
REMEDIES = {
    "HAS CHANGED": "find out why the host's key has changed before you trust the new one",
    "Host key verification failed": "connect once with ssh, and compare the key's fingerprint",
    "Permission denied": "check that ssh can log in; name the user in deploy.toml: USER@HOST",
    "incorrect password": "run this again, and type the password of the user that ssh logs in as",
    "must have a tty": "add `Defaults:USER !requiretty` to sudoers there, or log in as root",
    "sudo": "install sudo there and let this user use it, or log in as root",
}


def ssh_command(destination: str, *more: str, interactive: bool = False) -> list[str]:
    """Up to the remote command. `more` are further options."""
    checks = ["StrictHostKeyChecking=yes", "BatchMode=yes"]
    settings = (*(["StrictHostKeyChecking=ask"] if interactive else checks), *OPTIONS, *more)
    return ["ssh", "-T", *(word for one in settings for word in ("-o", one)), "--", destination]


class HostError(CoordError):
    """A host cannot be reached, or an operation on it has failed."""


class Connection:
    def __init__(self, host: Host, ask_password: Callable[[str], str] | None) -> None:
        """`ask_password` gets a prompt. Without it nobody is asked anything, so the host's key must
        be known."""
        self.host = host
        self._is_locked = False
        try:
            self._ssh = subprocess.Popen(
                [*ssh_command(host.ssh, interactive=ask_password is not None), COMMAND],
                stdin=subprocess.PIPE,
                stdout=subprocess.PIPE,
                stderr=subprocess.STDOUT,
            )
        except OSError as error:
            raise HostError(f"cannot run ssh: {error.strerror}; install openssh-client") from None
        assert self._ssh.stdin is not None
        assert self._ssh.stdout is not None
        self._input, self._output = self._ssh.stdin, self._ssh.stdout
        try:
            self._start(ask_password)
        except BaseException:
            self.close()
            raise

    def _start(self, ask_password: Callable[[str], str] | None) -> None:
        prompt = f"Password for sudo on {self.host.name}"
        while self._read_until(PASSWORD, ROOT) == PASSWORD:
            if ask_password is None:
                raise HostError(
                    f"{self.host.name}: sudo needs a password; run this in a terminal, or allow "
                    f"sudo without one"
                )
            self._write(f"{ask_password(prompt)}\n".encode())
            prompt = f"Wrong password. Try again for sudo on {self.host.name}"
        script = (files("coord.deployment") / "remote.sh").read_bytes()
        self._write(b"%d\n%s" % (len(script), script))
        self._read_until(READY)

    def lock(self) -> None:
        """Takes the host's deployment lock, until the connection is closed. Raises HostError."""
        if not self._is_locked and self.try_call("lock")[0]:
            raise HostError(
                f"{self.host.name}: another coordctl deploy is at work here, or a restore, or "
                f"deploy.toml lists this host twice"
            )
        self._is_locked = True

    def call(self, *arguments: str, payload: Mapping[str, bytes] | None = None) -> str:
        """Runs a function of remote.sh in a folder that has the payload's files, and returns its
        output. Raises HostError."""
        status, output = self.try_call(*arguments, payload=payload)
        if status:
            what = arguments[0].replace("_", " ")
            what = shlex.join(arguments[1:]) if what == "run" else what
            raise HostError(f"{self.host.name}: `{what}` failed:\n{last_lines(output)}")
        return output

    def try_call(
        self, *arguments: str, payload: Mapping[str, bytes] | None = None
    ) -> tuple[int, str]:
        """Like `call`, but returns the exit status too. Raises only if the connection is lost."""
        self._request(arguments, payload)
        status, output = self._reply()
        return status, output.decode(errors="replace")

    def stream(
        self, what: str, command: Sequence[str], source: IO[bytes], target: IO[bytes]
    ) -> str:
        """Runs a command with an input and an output of any size, and returns the end of its
        standard error. Raises HostError."""
        size = source.seek(0, io.SEEK_END)
        source.seek(0)
        self._request(("stream", str(size), *command), None)
        with ThreadPoolExecutor(1) as pool:  # The command may write before it has read everything.
            sending = pool.submit(self._send, what, source, size)
            try:
                while (reply := self._reply())[0] == MORE:
                    target.write(reply[1])
            except BaseException:
                self._ssh.terminate()
                raise
            finally:
                sending.result()
        messages = reply[1].decode(errors="replace")
        if reply[0]:
            raise HostError(f"{self.host.name}: the {what} failed:\n{last_lines(messages)}")
        return messages

    def _send(self, what: str, source: IO[bytes], left: int) -> None:
        try:
            while left and self._ssh.poll() is None:
                if not (part := source.read(min(left, NOISE_MAX))):
                    raise HostError(f"the {what} failed, because its file has become shorter")
                self._write(part)
                left -= len(part)
        finally:
            if left:
                with suppress(OSError):
                    self._input.close()

    def run_in_terminal(self, command: Sequence[str]) -> int:
        """Logs in again, runs a command as root on this terminal, and returns its exit status."""
        encoded = b64encode(shlex.join(["exec", *command]).encode()).decode()
        become_root = '[ "$(id -u)" = 0 ] || set -- sudo "$@"; exec "$@"'
        decode = f'eval "$(echo {encoded} | base64 -d)"'  # Login shells differ in their quoting.
        line = shlex.join(["sh", "-c", become_root, "sh", "sh", "-c", decode])
        ssh = ssh_command(self.host.ssh, interactive=True)
        ssh[ssh.index("-T")] = "-t"
        return subprocess.call([*ssh, line])

    def _request(self, arguments: Sequence[str], payload: Mapping[str, bytes] | None) -> None:
        members = {"arguments": "".join(f"{word}\0" for word in arguments).encode()}
        request = io.BytesIO()
        with tarfile.open(fileobj=request, mode="w") as archive:
            for name, content in {**members, **(payload or {})}.items():
                member = tarfile.TarInfo(name)
                member.size, member.mode = len(content), mode_of(content)
                archive.addfile(member, io.BytesIO(content))
        self._write(b"%d\n%s" % (request.tell(), request.getvalue()))

    def _reply(self) -> tuple[int, bytes]:
        noise = b""
        while not (reply := REPLY.search(line := self._output.readline(NOISE_MAX))):
            noise += line
            if not line or len(noise) > NOISE_MAX:
                raise self._lost(noise)
        status, size = map(int, reply.groups())
        if size > OUTPUT_MAX or len(output := self._output.read(size)) < size:
            raise self._lost(b"its reply is incomplete")
        # ssh's own messages share the pipe, and would shift the end of the part.
        if status == MORE and self._output.read(len(READY)) != READY:
            raise self._lost(b"its reply is damaged")
        return status, output

    def close(self) -> None:
        with suppress(OSError):
            self._input.close()
        try:
            self._ssh.wait(2)
        except subprocess.TimeoutExpired:
            self._ssh.terminate()
            self._ssh.wait()
        self._output.close()

    def _write(self, data: bytes) -> None:
        with suppress(BrokenPipeError):  # The next read finds out why.
            self._input.write(data)
            self._input.flush()

    def _read_until(self, *endings: bytes) -> bytes:
        text = bytearray()
        while not text.endswith(endings):
            if not (byte := self._output.read(1)) or len(text) > NOISE_MAX:
                raise self._lost(bytes(text))
            text += byte
        return next(filter(text.endswith, endings))

    def _lost(self, output: bytes) -> HostError:
        text = output.decode(errors="replace")
        remedy = next((f"\n  To go on, {REMEDIES[key]}." for key in REMEDIES if key in text), "")
        return HostError(
            f"{self.host.name}: no connection through `ssh {self.host.ssh}`:\n"
            f"{last_lines(text or 'it has ended')}{remedy}"
        )


def last_lines(output: str) -> str:
    return "\n".join(f"    {line}" for line in output.strip().splitlines()[-LINES_SHOWN:])

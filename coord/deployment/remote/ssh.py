"""A connection to a host through the system's ssh. remote.sh is its other end.

Whenever a connection is interrupted or lost, these rules hold. An operation begins only when the
host has all of its input. A `call` that has begun runs to its end, and keeps the host's lock until
then. A `stream` is stopped. The error says which of these applies.
"""

import io
import re
import shlex
import shutil
import socket
import subprocess
import tarfile
from base64 import b64encode
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from importlib.resources import files
from threading import Event, Lock, Thread, Timer
from typing import IO

from coord.deployment.model import Host
from coord.deployment.package import mode_of
from coord.errors import CoordError

PASSWORD, ROOT, READY = b"coord-deploy: password", b"coord-deploy: root\n", b"coord-deploy: ready\n"
REPLY = re.compile(rb"coord-deploy: reply (\d+) (\d+)\n")
ENDED = re.compile(rb"coord-deploy: ended (\w+) (.*)\n")
HEARTBEAT_S = 5.0
STOP_S = 15.0
"""How long a host gets to confirm that it has stopped a stream."""
MORE = 256
"""In place of an exit status: the reply is a part of a stream, and READY follows it."""
NOISE_MAX = 1 << 16
"""How much ssh, sudo and the login shell may print before an expected line."""
OUTPUT_MAX = 1 << 28
"""A survey needs about 400 bytes for each file."""
LINES_SHOWN = 15
_LOAD = 'echo coord-deploy: root; read -r size; exec bash -c "$(head -c "$size")"'
_BECOME_ROOT = '[ "$(id -u)" = 0 ] || set -- sudo -S -p "coord-deploy: password" "$@"; exec "$@"'
COMMAND = shlex.join(["sh", "-c", _BECOME_ROOT, "sh", "sh", "-c", _LOAD])
"""The only text that the host's login shell parses."""
_IGNORE_CTRL_C = ("sh", "-c", 'trap "" INT; exec "$@"', "sh")
"""Keeps ssh alive for the host's confirmation. In its own session, it could not prompt."""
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


class NeedsPassword(HostError):
    """The login has succeeded, but nobody can be asked for sudo's password."""


class SshConnection:
    def __init__(self, host: Host, ask_password: Callable[[str], str] | None) -> None:
        """`ask_password` gets a prompt. Without it nobody is asked anything, so the host's key must
        be known."""
        self.host = host
        self.is_open = True
        """Whether operations may begin: not once it is interrupted, lost or closed."""
        self._is_locked = False
        self._is_streaming = False
        self._outcome = ""
        """What is known of the present operation if the connection ends now."""
        self._sending, self._closed = Lock(), Event()
        if not shutil.which("ssh"):
            raise HostError("cannot run ssh; install openssh-client")
        ssh = ssh_command(host.ssh, interactive=ask_password is not None)
        # Unlike a pipe, a socket can be shut down while another thread waits for it.
        (self._input, stdin), (self._replies, stdout) = socket.socketpair(), socket.socketpair()
        with stdin, stdout:
            self._ssh = subprocess.Popen(
                [*_IGNORE_CTRL_C, *ssh, COMMAND],
                stdin=stdin.fileno(),
                stdout=stdout.fileno(),
                stderr=subprocess.STDOUT,
            )
        self._output = self._replies.makefile("rb")
        try:
            self._start(ask_password)
        except BaseException:
            self._ssh.terminate()
            self.close()
            raise
        Thread(target=self._send_heartbeats, daemon=True).start()

    def _start(self, ask_password: Callable[[str], str] | None) -> None:
        prompt = f"Password for sudo on {self.host.name}"
        while self._read_until(PASSWORD, ROOT) == PASSWORD:
            if ask_password is None:
                raise NeedsPassword(
                    f"{self.host.name}: sudo needs a password; run this in a terminal, or allow "
                    f"sudo without one"
                )
            self._write(f"{ask_password(prompt)}\n".encode())
            prompt = f"Wrong password. Try again for sudo on {self.host.name}"
        # Without the closing brace, bash runs no part of it.
        script = b"{\n%s}" % remote_script()
        self._write(b"%d\n%s" % (len(script), script))
        self._read_until(READY)

    def _send_heartbeats(self) -> None:
        while not self._closed.wait(HEARTBEAT_S):
            with self._sending:
                self._write(b"\n")

    def lock(self, show_waiting: Callable[[str], object] = str) -> None:
        """Takes the host's deployment lock, until the connection is closed. Raises HostError."""
        while not self._is_locked:
            status, finishing = self.try_call("lock")
            self._is_locked = not status
            if status and not re.fullmatch(r"\w+\n", finishing):
                raise HostError(
                    f"{self.host.name}: another coordctl deploy is at work here, or a restore, or "
                    f"deploy.toml lists this host twice. A command whose network has failed "
                    f"counts for up to two minutes"
                )
            if status:
                show_waiting(f"{self.host.name} is finishing a step of an interrupted command")

    def call(self, *arguments: str, payload: Mapping[str, bytes] | None = None) -> str:
        """Runs a function of remote.sh in a folder that has the payload's files, and returns its
        output. Raises HostError."""
        status, output = self.try_call(*arguments, payload=payload)
        if status:
            raise HostError(f"{self.host.name}: {_name(arguments)} failed:\n{last_lines(output)}")
        return output

    def try_call(
        self, *arguments: str, payload: Mapping[str, bytes] | None = None
    ) -> tuple[int, str]:
        """Like `call`, but returns the exit status too. Raises only if the connection is lost."""
        what = _name(arguments)
        begun = f"{what} may have begun, and then the host finishes it"
        with self._operation():
            self._request(what, begun, arguments, payload or {}, io.BytesIO())
            status, output = self._reply()
        return status, output.decode(errors="replace")

    def stream(
        self,
        what: str,
        command: Sequence[str],
        source: IO[bytes],
        target: IO[bytes],
        folder: str = "",
    ) -> str:
        """Runs a command with an input and an output of any size, and returns the end of its
        standard error. The host may keep the input in `folder`. Raises HostError."""
        begun = (
            f"it is unknown how far the {what} has got; the host stops it when it notices that the "
            f"connection has ended, within two minutes"
        )
        with self._operation():
            self._request(f"the {what}", begun, ("stream", *command), {}, source, folder)
            try:
                self._is_streaming = True
                while (reply := self._reply())[0] == MORE:
                    target.write(reply[1])
            except (KeyboardInterrupt, OSError) as error:
                error.add_note(f"{self.host.name}: {self._stop_stream(what) or begun}.")
                raise
        messages = reply[1].decode(errors="replace")
        if reply[0]:
            raise HostError(f"{self.host.name}: the {what} failed:\n{last_lines(messages)}")
        return messages

    def interrupt(self) -> str:
        """Ends the connection, from a signal handler or any thread. Returns what is known of the
        present operation; a running stream adds that to its KeyboardInterrupt instead."""
        outcome, self.is_open = self._outcome, False
        _shut_down(self._input)
        if self._is_streaming:
            timer = Timer(STOP_S, _shut_down, [self._replies])
            timer.daemon = True
            timer.start()
            return ""
        _shut_down(self._replies)
        return outcome and f"{self.host.name}: {outcome}."

    def _stop_stream(self, what: str) -> str:
        """Stops it; returns the host's confirmation."""
        end = b""
        with suppress(KeyboardInterrupt, OSError):
            self.interrupt()
            while part := self._replies.recv(NOISE_MAX):
                end = end[-NOISE_MAX:] + part
        if not (found := ENDED.findall(end)):
            return ""
        status, note = (word.decode(errors="replace") for word in found[-1])
        verb = {"stopped": "was stopped", "0": "had already succeeded"}.get(status, "had failed")
        return f"the {what} {verb}; {note}" if note else f"the {what} {verb}"

    @contextmanager
    def _operation(self) -> Iterator[None]:
        """Disconnects at an exception, after which the ends disagree on message boundaries."""
        try:
            yield
        except BaseException:
            self._is_streaming = False
            self.interrupt()
            raise
        finally:
            self._outcome, self._is_streaming = "", False

    def run_in_terminal(self, command: Sequence[str]) -> int:
        """Logs in again, runs a command as root on this terminal, and returns its exit status."""
        encoded = b64encode(shlex.join(["exec", *command]).encode()).decode()
        become_root = '[ "$(id -u)" = 0 ] || set -- sudo "$@"; exec "$@"'
        decode = f'eval "$(echo {encoded} | base64 -d)"'  # Login shells differ in their quoting.
        line = shlex.join(["sh", "-c", become_root, "sh", "sh", "-c", decode])
        ssh = ssh_command(self.host.ssh, interactive=True)
        ssh[ssh.index("-T")] = "-t"
        return subprocess.call([*ssh, line])

    def _request(
        self,
        what: str,
        begun: str,
        arguments: Sequence[str],
        payload: Mapping[str, bytes],
        source: IO[bytes],
        folder: str = "",
    ) -> None:
        """Begins an operation. `begun` is its outcome from then on."""
        self._outcome = f"{what} has not begun"
        if not self.is_open:
            raise self._lost(b"")
        words = "".join(f"{word}\0" for word in arguments).encode()
        parts, left = [*_tar({"arguments": words, **payload})], source.seek(0, io.SEEK_END)
        source.seek(0)
        # What ssh has buffered would still arrive after an interruption. That can take long.
        waits = bool(payload) or arguments[0] == "stream"
        with self._sending:
            self._write(f"request {sum(map(len, parts))} {left} {folder}\n".encode(), *parts)
            while left:
                if not (part := source.read(min(left, NOISE_MAX))):
                    raise HostError(f"{what} has not begun, because its file has become shorter")
                left = left - len(part) if self._write(part) else 0
        if waits:
            self._await_receipt(what)
        self._outcome = begun
        with self._sending:
            self._write(b"begin\n")
        if not waits:
            self._await_receipt(what)

    def _await_receipt(self, what: str) -> None:
        status, cause = self._reply()
        if status:
            raise HostError(
                f"{self.host.name}: {what} has not begun, because the host could not receive it:\n"
                f"{last_lines(cause.decode(errors='replace'))}"
            )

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
        self._closed.set()
        self.interrupt()
        try:
            self._ssh.wait(2)
        except subprocess.TimeoutExpired:
            self._ssh.terminate()
            Thread(target=self._ssh.wait, daemon=True).start()
        with self._sending:
            for end in (self._input, self._output, self._replies):
                end.close()

    def _write(self, *parts: bytes) -> bool:
        """Sends, or returns False; the next read tells why."""
        try:
            for part in parts:
                self._input.sendall(part)
        except OSError:
            return False
        return True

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
        outcome = self._outcome and f"\n  {self.host.name}: {self._outcome}."
        return HostError(
            f"{self.host.name}: no connection through `ssh {self.host.ssh}`:\n"
            f"{last_lines(text or 'it has ended')}{outcome}{remedy}"
        )


def _name(arguments: Sequence[str]) -> str:
    function, *rest = arguments
    return f"`{shlex.join(rest) if function == 'run' else function.replace('_', ' ')}`"


def _tar(members: Mapping[str, bytes]) -> Iterator[bytes]:
    """The parts of a tar file, without a copy of the contents."""
    for name, content in members.items():
        member = tarfile.TarInfo(name)
        member.size, member.mode = len(content), mode_of(content)
        yield from (member.tobuf(), content, bytes(-len(content) % tarfile.BLOCKSIZE))
    yield bytes(2 * tarfile.BLOCKSIZE)


def _shut_down(end: socket.socket) -> None:
    with suppress(OSError):
        end.shutdown(socket.SHUT_RDWR)


def last_lines(output: str) -> str:
    return "\n".join(f"    {line}" for line in output.strip().splitlines()[-LINES_SHOWN:])


def remote_script() -> bytes:
    """The text of remote.sh, after a variable with that of its Perl program."""
    folder = files("coord.deployment.remote")
    perl = shlex.quote((folder / "change_files.pl").read_text()).encode()
    return b"change_files_pl=%s\n%s" % (perl, (folder / "remote.sh").read_bytes())

"""What a host does when its connection is cut, stays silent or is interrupted."""

import io
import os
import shutil
import signal
import subprocess
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing

import pytest

from coord.deployment.model import Host
from coord.deployment.remote import ssh
from coord.deployment.remote.ssh import HostError, SshConnection
from tests.support.directories import BIN, coordctl
from tests.support.ssh_hosts import Hosts
from tools.polling import wait_for

pytestmark = [
    pytest.mark.slow,
    pytest.mark.needs("namespaces"),
    pytest.mark.skipif(os.geteuid() != 0, reason="mounts the host's folders"),
]

SCRIPT = ssh.remote_script()
UNTIL_RELEASED = "touch /run/begun; until [ -e /run/release ]; do sleep 0.05; done; touch /run/done"


class Machine:
    def __init__(self, hosts, stack):
        self.hosts, self.stack = hosts, stack

    def connect(self):
        return self.stack.enter_context(closing(SshConnection(Host("n1", "127.0.0.1", ()), None)))

    def has(self, name):
        return self.hosts.path("n1", f"/run/{name}").exists()

    def release(self):
        self.hosts.path("n1", "/run/release").touch()

    def wait_until_clean(self):
        root = self.hosts.path("n1", "/")
        patterns = ("var/tmp/*", "var/lib/.coord*", "opt/.coord*")
        wait_for(lambda: not [path for one in patterns for path in root.glob(one)])


@pytest.fixture
def machine(tmp_path, monkeypatch):
    monkeypatch.setenv("PATH", str(tmp_path), prepend=":")
    with ExitStack() as stack:
        hosts = stack.enter_context(closing(Hosts(tmp_path, ["127.0.0.1"])))
        hosts.run("n1", "mount", "-t", "tmpfs", "-o", "size=3m", "none", "/var/tmp")
        yield Machine(hosts, stack)


@pytest.mark.parametrize("sent", [-1, 20, 900, 50_000, 2_000_000])
@pytest.mark.parametrize("as_stream", [True, False])
def test_nothing_runs_on_a_part_of_its_input(machine, sent, as_stream):
    machine.hosts.filter_input(f"stdbuf -o0 head -c {len(SCRIPT) + sent}")
    command, content = ["touch", "/run/begun"], bytes(2_000_000)

    def send():
        if as_stream:
            machine.connect().stream("copy", command, io.BytesIO(content), io.BytesIO())
        else:
            machine.connect().call("run", *command, payload={"file": content})

    with pytest.raises(HostError, match="has not begun" if sent > 0 else "no connection"):
        send()
    machine.wait_until_clean()
    assert not machine.has("begun")


def test_large_inputs_avoid_a_tmpfs_and_are_refused_without_room(machine, tmp_path):
    content, copy, connection = os.urandom(5 << 20), io.BytesIO(), machine.connect()
    connection.call("place", "/etc/large", "644", "root", payload={"0": content})
    assert machine.hosts.path("n1", "/etc/large").read_bytes() == content
    connection.stream("copy", ["cat"], io.BytesIO(content), copy)
    assert copy.getvalue() == content
    with (tmp_path / "sparse").open("w+b") as huge:
        disks = (machine.hosts.path("n1", folder) for folder in ("/var/lib", "/opt"))
        huge.truncate(max(shutil.disk_usage(disk).free for disk in disks) + (64 << 30))
        with pytest.raises(HostError, match="MiB of free disk space"):
            connection.stream("copy", ["cat"], huge, copy)
    machine.wait_until_clean()


def test_an_interrupted_stream_is_stopped_and_says_so(machine, monkeypatch):
    monkeypatch.setattr(ssh, "STOP_S", 120)

    class Interrupting:
        def write(self, _):
            raise KeyboardInterrupt

    command = ["bash", "-c", "trap 'echo coord-deploy: note undone >&2' TERM; cat /dev/zero; exit"]
    with pytest.raises(KeyboardInterrupt) as caught:
        machine.connect().stream("copy", command, io.BytesIO(), Interrupting())
    assert caught.value.__notes__ == ["n1: the copy was stopped; undone."]
    machine.wait_until_clean()


@pytest.mark.extended
def test_only_silence_stops_a_stream_and_frees_the_lock(machine, monkeypatch):
    script = SCRIPT.replace(b"silence_s=100", b"silence_s=3")
    monkeypatch.setattr(ssh, "remote_script", lambda: script)
    monkeypatch.setattr(ssh, "HEARTBEAT_S", 0.1)
    (connection := machine.connect()).lock()
    connection.stream("wait", ["sleep", "4"], io.BytesIO(), io.BytesIO())
    monkeypatch.setattr(ssh, "HEARTBEAT_S", 600)
    with pytest.raises(HostError, match="unknown how far"):
        connection.stream("wait", ["sleep", "600"], io.BytesIO(), io.BytesIO())
    machine.connect().lock()


def test_the_next_command_waits_for_the_step_of_an_interrupted_one(machine):
    (first := machine.connect()).lock()
    with ThreadPoolExecutor() as pool:
        step = pool.submit(first.call, "run", "sh", "-c", UNTIL_RELEASED)
        wait_for(lambda: machine.has("begun"))
        assert "the host finishes it" in first.interrupt()
    assert isinstance(step.exception(), HostError)
    with pytest.raises(HostError, match="has not begun"):
        first.call("run", "true")
    wait_for(machine.hosts.path("n1", "/run/coord-deploy.lock").read_text)
    machine.connect().lock(lambda _: machine.release())
    assert machine.has("done")


@pytest.mark.parametrize(
    "name",
    ["SIGTERM", *(pytest.param(n, marks=pytest.mark.extended) for n in ("SIGINT", "SIGHUP"))],
)
def test_a_signal_ends_a_command_whose_threads_wait_for_a_host(machine, tmp_path, name):
    coordctl(tmp_path, "init shop 127.0.0.1")
    program = machine.hosts.path("n1", "/usr/local/sbin/hostname")
    program.write_text(f"#!/bin/sh\n{UNTIL_RELEASED}\n")
    program.chmod(0o755)
    command = ["env", "--default-signal", BIN / "coordctl", "deploy"]
    process = subprocess.Popen(command, cwd=tmp_path / "shop", stderr=subprocess.PIPE, text=True)
    wait_for(lambda: machine.has("begun"))
    process.send_signal(signal.Signals[name])
    assert "n1: `survey` may have begun" in process.communicate(timeout=60)[1]
    assert process.returncode == 1
    machine.release()
    machine.wait_until_clean()

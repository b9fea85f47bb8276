"""`coordctl service sql`, `backup` and `restore` on a server of the tests' harness."""

import subprocess
import sys
from types import SimpleNamespace

from coord.deployment.remote.database import RemoteDatabase
from coord.deployment.remote.ssh import HostError


def service_database(host, name):
    """Runs the host's side of `coordctl service` here, without ssh and a change of user."""

    def stream(what, command, source, target, folder):
        words = command[command.index("bash") :]
        words = [word.replace("/opt/coord/bin/python", sys.executable) for word in words]
        source.seek(0)
        done = subprocess.run(words, input=source.read(), capture_output=True, cwd=host.home)
        if done.returncode:
            raise HostError(done.stderr.decode(errors="replace")[-2000:])
        target.write(done.stdout)
        return ""

    agent = SimpleNamespace(
        instance="orders",
        database=host.cluster.database,
        files=[SimpleNamespace(content=(host.home / "agent.toml").read_bytes())],
        user="",
        data=str(host.data),
        address=host.address,
    )
    return RemoteDatabase(SimpleNamespace(stream=stream), agent, name)

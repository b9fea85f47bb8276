"""Hosts on one Ethernet, as private network namespaces, with a node and agents on them."""

import json
import os
import subprocess
import sys
from pathlib import Path

NODE = "192.0.2.1:7101"
CLUSTER = f"""
[cluster]
name = "lan"
[security]
insecure = "really"
[[node]]
name = "n1"
peer = "192.0.2.1:7001"
api = "{NODE}"
http = "192.0.2.1:7201"
"""
ENVIRONMENT = {
    **{name: value for name, value in os.environ.items() if "proxy" not in name.lower()},
    "PATH": f"{os.environ['PATH']}:/usr/sbin",
    "COORD_ENDPOINTS": NODE,
}
ENDS_WITH_PARENT = ("setpriv", "--pdeathsig", "KILL")
AS_ROOT = os.geteuid() == 0


class Host:
    """A namespace, which lasts as long as this object's first process."""

    def __init__(self, name, folder, *unshare):
        self.name, self.folder = name, folder
        self._holder = subprocess.Popen(
            (*unshare, "--net", "sh", "-c", "echo; exec cat"),
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
        )
        assert self._holder.stdout.readline()
        self.pid = self._holder.pid
        user = () if AS_ROOT else ("--user", "--preserve-credentials")
        self.enter = ("nsenter", "--target", str(self.pid), "--net", *user)
        self.processes = []
        self.sh("ip link set lo up")

    def run(self, *command):
        command = (*self.enter, *map(str, command))
        return subprocess.run(command, env=ENVIRONMENT, capture_output=True, text=True, timeout=60)

    def sh(self, line):
        done = self.run("sh", "-ec", line)
        assert done.returncode == 0, done.stderr
        return done.stdout

    def start(self, module, *arguments, cwd=None):
        with (self.folder / f"{self.name}.log").open("ab") as log:
            process = subprocess.Popen(
                (
                    *self.enter,
                    *ENDS_WITH_PARENT,
                    sys.executable,
                    "-m",
                    module,
                    *map(str, arguments),
                ),
                env=ENVIRONMENT,
                cwd=cwd,
                stdout=log,
                stderr=log,
                start_new_session=True,
            )
        self.processes.append(process)
        return process

    def addresses(self):
        """Those of eth0, each with its prefix length."""
        (link,) = json.loads(self.sh("ip -j address show dev eth0"))
        return {f"{entry['local']}/{entry['prefixlen']}" for entry in link["addr_info"]}

    @property
    def mac(self):
        return json.loads(self.sh("ip -j link show dev eth0"))[0]["address"]

    def block(self, port, action="drop", source="0.0.0.0/0", *, only_new=False):
        """Adds a firewall rule for other hosts than the switch. It needs nft."""
        rule = f"iif eth0 ip saddr != 192.0.2.1 ip saddr {source} tcp dport {port}"
        rule += " tcp flags syn" * only_new
        self.sh(
            "nft 'add table inet t; add chain inet t c { type filter hook input priority 0; };"
            f"add rule inet t c {rule} {action}'"
        )

    def unblock(self):
        self.sh("nft delete table inet t")

    def stop_processes(self):
        for process in self.processes:
            process.terminate()
        while self.processes:
            self.processes.pop().wait(60)

    def close(self):
        self.stop_processes()
        self._holder.communicate()


class Lan:
    """A switch, whose own namespace runs the node and acts as the client."""

    def __init__(self, folder: Path):
        self.folder = folder
        user = () if AS_ROOT else ("--user", "--map-root-user")
        self.switch = Host("switch", folder, "unshare", *user)
        self.switch.sh(
            "ip link add eth0 address 02:00:00:00:00:01 type bridge mcast_snooping 0;"
            "ip link set eth0 up;"
            "ip address add 192.0.2.1/24 dev eth0; ip address add fd00::1/64 dev eth0 nodad"
        )
        self._hosts = []

    def start_node(self, groups):
        config = self.folder / "cluster.toml"
        config.write_text(CLUSTER + groups)
        self.switch.start("coord.daemon.main", "--config", config, "--node", "n1")

    def coordctl(self, *arguments):
        done = self.switch.run(Path(sys.executable).with_name("coordctl"), *arguments)
        assert done.returncode == 0, done.stdout + done.stderr
        return done.stdout

    def add_host(self, name, folder):
        number = 11 + len(self._hosts)
        host = Host(name, folder, *self.switch.enter, "unshare")
        self._hosts.append(host)
        host.ip = f"192.0.2.{number}"
        host.port = f"port{number}"
        self.switch.sh(
            f"ip link add {host.port} type veth peer name eth0 netns {host.pid};"
            f"ip link set {host.port} master eth0 up"
        )
        host.sh(
            f"ip link set eth0 up; ip address add 192.0.2.{number}/24 dev eth0;"
            f"ip address add fd00::{number}/64 dev eth0 nodad"
        )
        return host

    def point_to(self, address, mac):
        """Makes the client believe that the address is at `mac`."""
        self.switch.sh(f"ip neighbour replace {address} lladdr {mac} dev eth0 nud stale")

    def neighbour(self, address):
        """Where the client would send a packet for the address. It asks nobody."""
        found = json.loads(self.switch.sh(f"ip -j neighbour show {address}"))
        return found[0].get("lladdr") if found else None

    def close(self):
        for host in (*self._hosts, self.switch):
            host.close()

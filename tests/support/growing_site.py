"""A deployed cluster on imitated hosts, whose machines are booted one by one."""

import json
import re
from contextlib import closing, contextmanager
from functools import cache

from coord.daemon.local import _reserve_ports
from coord.deployment import package
from coord.deployment.remote.survey import Survey
from coord.deployment.rollout.stages import delays
from tests.support.directories import coordctl, tolerate_delays
from tests.support.ssh_hosts import Hosts, separate


class GrowingSite:
    def __init__(self, folder, first_port):
        self.directory, self.hosts, self.first_port = folder / "shop", Hosts(folder, []), first_port

    def create(self, hosts, *services):
        addresses = [self.boot(f"n{number}") for number in range(1, hosts + 1)]
        coordctl(self.directory.parent, f"init shop {' '.join(addresses)}")
        for service in services:
            self.run(f"service add {service}")
        tolerate_delays(self.directory)
        separate(self.directory, self.first_port)
        for path in self.directory.glob("services/*/hosts/*/*"):  # The hosts share a network.
            name = path.parent.name
            own = f"127.0.0.{name[1]}"
            text = path.read_text().replace("--listen *", f"--listen {own}")
            text = text.replace('/data"', f'/{name}-{self.first_port}"\nlisten = "{own}"')
            endpoints = r"127\.0\.0\.(\d):7101"
            path.write_text(
                re.sub(endpoints, lambda m: f"{m[0][:-4]}{self.first_port + 5 + int(m[1])}", text)
            )

    def boot(self, name, machine=""):
        self.hosts.add(machine or name, address := f"127.0.0.{name[1]}")
        return address

    def run(self, line, code=0):
        print(f"$ coordctl {line}")
        print(output := coordctl(self.directory, line, code), flush=True)
        return " ".join(output.split())

    def files(self):
        return {path: path.read_bytes() for path in self.directory.rglob("*") if path.is_file()}

    def assert_complete(self, hosts):
        status = json.loads(coordctl(self.directory, "status -o json"))
        names = {f"n{number}" for number in range(1, hosts + 1)}
        assert {one["name"] for one in status["nodes"]} == names
        assert {one["role"] for one in status["nodes"]} == {"leader", "follower"}
        for group in status["groups"]:
            assert {one["id"] for one in group["members"] if one["state"] == "live"} == names
        assert ") Nothing to change." in self.run("deploy")


@contextmanager
def growing_site(folder, monkeypatch):
    monkeypatch.setenv("PATH", str(folder), prepend=":")
    monkeypatch.setattr(delays, "REPORT_S", 1)
    monkeypatch.setattr(delays, "CHECKS_S", 1)
    monkeypatch.setattr(package, "build_package", cache(package.build_package))
    monkeypatch.setattr(Survey, "listening_ports", lambda _: set())  # Those of all hosts.
    reservation, first = _reserve_ports()
    site = GrowingSite(folder, first)
    with reservation, closing(site.hosts):
        yield site

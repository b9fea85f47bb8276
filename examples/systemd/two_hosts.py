"""Two hosts with the service from this folder, each started as the unit says. The first one's is
stopped, then the second one's is killed with its agent. Did it always run, and never twice?

    python two_hosts.py [--json]
"""

import argparse
import asyncio
import json
import re
import shlex
import sys
import tempfile
import time
from pathlib import Path

from coord.daemon.local import LocalCluster, spawn

HERE = Path(__file__).parent
UNIT = HERE.parents[1] / "deploy/systemd/coord-agent@.service"
SETTINGS = '[[group]]\nname = "reports"\nlease = "3s"\n'
TIMEOUT_S = 60.0
"""For what takes a few seconds on an idle machine."""


class Host:
    """What systemd would start there, with this folder's files in place of /etc and /srv."""

    def __init__(self, name: str, cluster: LocalCluster) -> None:
        self.name, self._cluster = name, cluster
        self.home = cluster.folder / name
        self.home.mkdir()
        settings = (HERE / "reports.toml").read_text().replace('"host-1"', f'"{name}"')
        nodes = json.dumps(cluster.endpoints)
        settings = re.sub(r"endpoints = .*", f"endpoints = {nodes}", settings)
        (self.home / "reports.toml").write_text(settings)

    def command(self) -> list[str]:
        """The unit's ExecStart=, as systemd reads it."""
        [line] = re.findall(r"^ExecStart=(.*)$", UNIT.read_text(), re.MULTILINE)
        [program] = re.findall(r"^COMMAND=(.*)$", (HERE / "reports.env").read_text(), re.MULTILINE)
        program = program.replace("/usr/local/bin", str(HERE))
        program = program.replace("/srv/reports", str(self._cluster.folder))
        line = line.replace("$COMMAND", program).replace("%i", "reports")
        line = line.replace("/etc/coord/agents", str(self.home))
        return [sys.executable, "-m", "coord.agent.main", *shlex.split(line)[1:]]

    async def start(self) -> None:
        state = f"STATE_DIRECTORY={self.home / 'state'}"
        self.agent = await spawn("/usr/bin/env", state, *self.command(), log=self.home / "log")

    async def stop(self) -> None:
        """As `systemctl stop`."""
        self.agent.terminate()
        await self.agent.wait()


class Reports:
    """What the service has written. Both hosts are this machine: it is told by its process."""

    def __init__(self, folder: Path) -> None:
        self._file = folder / "reports"

    def writers(self) -> list[str]:
        """In the order in which they began; one that goes on after the next has begun is there
        twice."""
        found: list[str] = []
        for line in self._file.read_text().splitlines() if self._file.exists() else ():
            if not found or found[-1] != line:
                found.append(line)
        return found

    async def written_by(self, count: int) -> float:
        """Waits until so many have written, and returns how long that took."""
        began_s = time.monotonic()
        async with asyncio.timeout(TIMEOUT_S):
            while len(self.writers()) < count:  # noqa: ASYNC110 -- other processes do it
                await asyncio.sleep(0.01)
        return time.monotonic() - began_s


async def run() -> dict[str, object]:
    with tempfile.TemporaryDirectory(prefix="coord-systemd-") as name:
        folder = Path(name)
        async with LocalCluster(folder, settings=SETTINGS) as cluster:
            reports = Reports(folder)
            first, second = Host("host-1", cluster), Host("host-2", cluster)
            await first.start()
            await reports.written_by(1)
            await second.start()
            await first.stop()
            stopped_s = await reports.written_by(2)
            await first.start()
            second.agent.kill()
            killed_s = await reports.written_by(3)
            await first.stop()
            writers = reports.writers()
    return {
        "ran_on": len(set(writers)),
        "ran_twice_at_once": len(writers) != len(set(writers)),
        "after_stop_ms": round(stopped_s * 1000),
        "after_kill_ms": round(killed_s * 1000),
    }


def main() -> None:
    options = argparse.ArgumentParser(description="A systemd service on two hosts.")
    options.add_argument("--json", action="store_true", help="one JSON object")
    chosen = options.parse_args()
    told = asyncio.run(run())
    if chosen.json:
        print(json.dumps(told))
        return
    print(f"systemctl stop on its host: it ran on the other one after {told['after_stop_ms']} ms")
    print(f"its agent killed there: it ran on the first one after {told['after_kill_ms']} ms")
    print("it ran twice at one time" if told["ran_twice_at_once"] else "it never ran twice")


if __name__ == "__main__":
    main()

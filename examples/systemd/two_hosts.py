"""Run this directory's service on two simulated hosts, with the command from the systemd unit.

The agent is stopped on the first host, then killed on the second. The service must fail over each
time and never run twice at once.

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
"""For steps that take a few seconds on an idle machine."""


class Host:
    """What systemd would start on one host, with local files instead of /etc and /srv."""

    def __init__(self, name: str, cluster: LocalCluster) -> None:
        self.name, self._cluster = name, cluster
        self.home = cluster.folder / name
        self.home.mkdir()
        settings = (HERE / "reports.toml").read_text().replace('"host-1"', f'"{name}"')
        nodes = json.dumps(cluster.endpoints)
        settings = re.sub(r"endpoints = .*", f"endpoints = {nodes}", settings)
        (self.home / "reports.toml").write_text(settings)

    def command(self) -> list[str]:
        """Return the unit's ExecStart= command, expanded as systemd does."""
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
        """Stop the agent as `systemctl stop` does."""
        self.agent.terminate()
        await self.agent.wait()


class Reports:
    """The service's output. Both hosts are this machine, so writers differ only by PID."""

    def __init__(self, folder: Path) -> None:
        self._file = folder / "reports"

    def writers(self) -> list[str]:
        """Return the writers in order. One that continues after the next started appears twice."""
        found: list[str] = []
        for line in self._file.read_text().splitlines() if self._file.exists() else ():
            if not found or found[-1] != line:
                found.append(line)
        return found

    async def wait_for_writers(self, count: int) -> float:
        """Wait until `count` writers have appeared, and return how long that took."""
        started_s = time.monotonic()
        async with asyncio.timeout(TIMEOUT_S):
            while len(self.writers()) < count:  # noqa: ASYNC110
                await asyncio.sleep(0.01)
        return time.monotonic() - started_s


async def run() -> dict[str, object]:
    with tempfile.TemporaryDirectory(prefix="coord-systemd-") as name:
        folder = Path(name)
        async with LocalCluster(folder, settings=SETTINGS) as cluster:
            reports = Reports(folder)
            first, second = Host("host-1", cluster), Host("host-2", cluster)
            await first.start()
            await reports.wait_for_writers(1)
            await second.start()
            await first.stop()
            stopped_s = await reports.wait_for_writers(2)
            await first.start()
            second.agent.kill()
            killed_s = await reports.wait_for_writers(3)
            await first.stop()
            writers = reports.writers()
    return {
        "ran_on": len(set(writers)),
        "ran_twice_at_once": len(writers) != len(set(writers)),
        "after_stop_ms": round(stopped_s * 1000),
        "after_kill_ms": round(killed_s * 1000),
    }


def main() -> None:
    parser = argparse.ArgumentParser(description="A systemd service on two hosts.")
    parser.add_argument("--json", action="store_true", help="print the result as JSON")
    args = parser.parse_args()
    result = asyncio.run(run())
    if args.json:
        print(json.dumps(result))
        return
    print(f"agent stopped: failed over after {result['after_stop_ms']} ms")
    print(f"agent killed: failed over after {result['after_kill_ms']} ms")
    print("the service ran twice at once" if result["ran_twice_at_once"] else "no overlap")


if __name__ == "__main__":
    main()

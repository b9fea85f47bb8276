"""The guides in docs/ do what they say: their commands are run, in their order.

What a test machine lacks is played: `systemctl` starts and stops real nodes in a folder that stands
for / , and setup-debian only tells what it would do.
"""

import asyncio
import os
import re
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

from coord.daemon.local import LocalCluster

ROOT = Path(__file__).parent.parent
TIMEOUT_S = 100

SYSTEMCTL = f"""#!/bin/bash
unit=${{!#}} node=${{unit#coordd@}} node=${{node%.service}}
case "$*" in
  restart*)
    [[ -e "$ROOT/$node.pid" ]] || exit 0
    kill "$(cat "$ROOT/$node.pid")"
    while kill -0 "$(cat "$ROOT/$node.pid")" 2>/dev/null; do sleep 0.1; done
    systemctl enable "$node" ;;
  *disable*) kill -9 "$(cat "$ROOT/$node.pid")" ;;
  *enable*)
    setsid {sys.executable} -m coord.daemon.main --config "$ROOT/etc/coord/cluster.toml" \\
      --node "$node" >>"$ROOT/$node.log" 2>&1 </dev/null &
    echo $! >"$ROOT/$node.pid" ;;
esac
"""
SUDO = """#!/bin/bash
[[ $1 == -u ]] && shift 2
case $1 in
  deploy/setup-debian)
    told=$("$CHECKOUT/$1" --dry-run "${@:2}")
    echo "$told"
    eval "$(grep "^systemctl restart" <<<"$told")" ;;
  *) exec "$@" ;;
esac
"""


class Reader:
    """An operator who types what a guide says."""

    def __init__(self, root: Path) -> None:
        self.root = root
        programs = root / "programs"
        programs.mkdir()
        stubs = {"systemctl": SYSTEMCTL, "sudo": SUDO, "journalctl": "#!/bin/bash\n"}
        for name, script in stubs.items():
            (programs / name).write_text(script)
            (programs / name).chmod(0o755)
        own = Path(sys.executable).parent
        self.environment = {
            **{name: value for name, value in os.environ.items() if not name.startswith("COORD_")},
            "PATH": f"{programs}:{own}:{os.environ['PATH']}",
            "ROOT": str(root),
            "CHECKOUT": str(ROOT),
        }

    def follow(self, guide: str, *, until: str = "", since: str = "") -> str:
        """Saves the guide's files and types its commands; returns what they print."""
        text = (ROOT / "docs" / guide).read_text()
        text = text[text.index(since) :]
        text = text[: text.index(until)] if until else text
        for name, content in re.findall(r"^```toml\n# (\S+)\n(.*?)^```", text, re.M | re.S):
            (self.root / name).write_text(content)
        commands = "".join(re.findall(r"^```sh\n(.*?)^```", text, re.M | re.S))
        return self.type(commands)

    def type(self, commands: str) -> str:
        for place in ("/etc/coord", "/var/lib/coord"):
            commands = commands.replace(place, f"{self.root}{place}")
        done = subprocess.run(
            ["bash", "-euo", "pipefail", "-c", commands],
            cwd=self.root,
            env=self.environment,
            capture_output=True,
            text=True,
            timeout=TIMEOUT_S,
        )
        assert done.returncode == 0, done.stdout + done.stderr
        return done.stdout


@pytest.fixture
def reader(tmp_path: Path) -> Reader:
    return Reader(tmp_path)


@pytest.fixture
def running(reader: Reader) -> Iterator[Reader]:
    """With a cluster of three on this machine, kept by `systemctl`."""
    places = LocalCluster(reader.root / "places", settings='[[group]]\nname = "payments"\n')
    text = places.config.read_text()
    text = text.replace('name = "local"', 'name = "shop"\nid = "shop-1"', 1)
    text = re.sub("^dir = .*", f'dir = "{reader.root}/var/lib/coord"', text, flags=re.M)
    etc = reader.root / "etc/coord"
    etc.mkdir(parents=True)
    (etc / "cluster.toml").write_text(text)
    reader.environment["COORD_ENDPOINTS"] = ",".join(places.endpoints)
    nodes = "\n".join(f"systemctl enable coordd@{name}" for name in places.nodes)
    reader.type(nodes)
    try:
        wait = "until coordctl status --timeout 2s | grep -q ', leader n[123] '; do sleep 0.2; done"
        reader.type(wait)
        yield reader
    finally:
        reader.type("\n".join(f"systemctl disable coordd@{name} || true" for name in places.nodes))
        asyncio.run(places.close())


def test_three_machines_are_set_up_as_told(reader: Reader) -> None:
    told = reader.follow("install.md", until="## 4.")
    assert "cluster.toml is valid: 3 nodes, 1 group" in told
    assert "systemctl restart coordd@n1.service" in told


def test_certificates_and_tokens_are_made_as_told(reader: Reader) -> None:
    told = reader.follow("security.md", until="## The audit log")
    assert "[[access]]" in told


def test_the_audit_log_is_read_as_told(running: Reader) -> None:
    running.type("coordctl pause payments --reason upgrade")
    told = running.follow("security.md", since="## The audit log")
    assert "pause" in told
    assert "none modified or missing" in told


def test_nodes_come_and_go_as_told(running: Reader) -> None:
    first_free = int(running.environment["COORD_ENDPOINTS"].rpartition(":")[2]) + 2
    guide = (ROOT / "docs/nodes.md").read_text()
    for number in range(3):
        guide = guide.replace(f"10.0.0.4:7{number}01", f"127.0.0.1:{first_free + number}")
    commands = re.findall(r"^```sh\n(.*?)^```", guide, re.M | re.S)
    try:
        running.type("".join(commands[:4]))
        running.type("until coordctl node list | grep -q 'n4 .*follower'; do sleep 0.2; done")
        told = running.type("".join(commands[4:]))
        assert "n4 was replaced" in told
        assert "n4 was removed" in told
    finally:
        running.type("systemctl disable coordd@n4 || true")


def test_nodes_are_upgraded_as_told(running: Reader) -> None:
    first = running.type('cat "$ROOT/n1.pid"')
    told = running.follow("nodes.md", since="## Upgrade", until="## When")
    assert "Same state on 3 nodes: n1, n2 and n3" in told
    assert running.type('cat "$ROOT/n1.pid"') != first


def test_a_lost_majority_is_replaced_as_told(running: Reader) -> None:
    running.type("coordctl pause payments --reason upgrade")
    running.follow("backup.md", until="**5. Wait.**")
    running.type(
        "until coordctl status --timeout 2s | grep -q ', leader n[123] '; do sleep 0.2; done"
    )
    told = running.follow("backup.md", since="**5. Wait.**")
    assert "paused" in told
    assert "from a backup of 'shop-1'" in told

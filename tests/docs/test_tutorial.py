"""Follows docs/tutorial/first-failover.md in one shell, and compares what the page shows.

The installation, which is the page's only `sh` block, is replaced by this environment.
"""

import os
import re
import signal
import subprocess
import sys
import time
from contextlib import suppress
from pathlib import Path

import pytest

pytestmark = pytest.mark.slow

PAGE = Path(__file__).parents[2] / "docs/tutorial/first-failover.md"
TIMEOUT_S = 30
END = "end of command, status "
REPEATABLE = ("cat ", "tail ", "coordctl status", "coordctl explain", "coordctl history")
"""Commands that only look. Like the reader, the test repeats them until they show the new state."""

COORDD = f"""#!{sys.executable}
from coord.daemon import local, main
local._is_free = lambda port: False
main.main(prog_name="coordd")
"""
"""`coordd dev` as if its usual ports were taken, because a parallel test may need them."""

VARYING = {
    r"127\.0\.0\.1:\d+": "ADDRESS",
    r"\S*/coord-dev-\w+": "DIRECTORY",
    r"leader n\d \(raft term \d+\)": "LEADER",
    r"log index \d+": "INDEX",
    r"\d{4}-\d\d-\d\d [\d:]{8}": "TIME",
    r"[\d.,]+ m?s\b": "DURATION",
    r"\S+@\S+": "OPERATOR",
}


def normalize(output):
    """Removes what differs between runs. Members, roles, terms and causes remain."""
    output = " ".join(output.split())
    for pattern, replacement in VARYING.items():
        output = re.sub(pattern, replacement, output)
    return output


def agrees(output, shown):
    """Whether the output is what the page shows. There, `...` stands for omitted lines."""
    pattern = ".*".join(re.escape(normalize(part)) for part in shown.split("...\n"))
    return re.fullmatch(pattern, normalize(output)) is not None


def steps():
    """Each command of the page, with the output that is shown for it."""
    transcript = "".join(re.findall(r"^```console\n(.*?)^```", PAGE.read_text(), re.M | re.S))
    return [step.split("\n", 1) for step in re.split(r"^\$ ", transcript, flags=re.M)[1:]]


@pytest.fixture
def shell(tmp_path):
    for name in ("programs", "tutorial", "temporary"):
        (tmp_path / name).mkdir()
    (tmp_path / "programs/coordd").write_text(COORDD)
    (tmp_path / "programs/coordd").chmod(0o755)
    environment = {
        **{name: value for name, value in os.environ.items() if not name.startswith("COORD_")},
        "PATH": f"{tmp_path / 'programs'}:{Path(sys.executable).parent}:{os.environ['PATH']}",
        "TZ": "UTC",
        "COLUMNS": "120",
        "TMPDIR": str(tmp_path / "temporary"),
    }
    with subprocess.Popen(
        ["bash", "-o", "pipefail"],
        cwd=tmp_path / "tutorial",
        env=environment,
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
        text=True,
        start_new_session=True,
    ) as process:
        yield process
        with suppress(ProcessLookupError):
            os.killpg(process.pid, signal.SIGKILL)


def run(shell, command):
    """Returns the command's exit status and its output."""
    print(f'{command}\necho "{END}$?"', file=shell.stdin, flush=True)
    output = ""
    while not (line := shell.stdout.readline()).startswith(END):
        assert line, f"the shell exited during: {command}"
        output += line
    return int(line.removeprefix(END)), output


def test_the_tutorial_shows_what_its_commands_do(shell, tmp_path):
    [program] = re.findall(r"^```python\n(.*?)^```", PAGE.read_text(), re.M | re.S)
    (tmp_path / "tutorial/gateway.py").write_text(program)
    assert any("write refused" in shown for _, shown in steps())

    for command, shown in steps():
        deadline = time.monotonic() + TIMEOUT_S
        while True:
            status, output = run(shell, command)
            matches = status == 0 and agrees(output, shown)
            if matches or not command.startswith(REPEATABLE) or time.monotonic() > deadline:
                break
            time.sleep(0.05)
        assert matches, f"$ {command}\n{output}(exit status {status}); the page shows:\n{shown}"

    assert not list((tmp_path / "tutorial").iterdir())
    assert not list((tmp_path / "temporary").glob("coord-dev-*"))


def test_the_installation_leaves_the_environment_of_the_demo_alone(tmp_path):
    """The demo may have made `.venv` with another Python, and mixing two breaks both."""
    clone = tmp_path / "clone"
    (clone / ".venv").mkdir(parents=True)
    [step] = re.findall(r"^```sh\n(.*?)^```", PAGE.read_text(), re.M | re.S)
    offline = f'python3() {{ {sys.executable} "$@" --without-pip; }}; pip() {{ :; }}\n'
    prefix = subprocess.check_output(
        ["bash", "-ec", f"{offline}{step}python -c 'import sys; print(sys.prefix)'"],
        cwd=clone,
        env=os.environ | {"TMPDIR": str(tmp_path)},
        text=True,
    )
    assert list(clone.rglob("*")) == [clone / ".venv"]
    assert Path(prefix.strip()).parent == tmp_path

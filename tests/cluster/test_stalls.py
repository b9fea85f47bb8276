"""What the log and `coordctl history` say when a real process stalls, or its work hangs."""

import re
import signal
from pathlib import Path

import pytest
from click.testing import CliRunner

import coord.sync
import coord.testing
from coord.cli.main import cli
from tests.support.client.programs import Programs
from tools.polling import wait_for

pytestmark = pytest.mark.slow

GUIDE = Path(__file__).parents[2] / "docs/how-to/sdk-stalls.md"
RECIPES = dict(re.findall(r"^```python\n# (\S+)\n(.*?)^```", GUIDE.read_text(), re.M | re.S))
PRELUDE = """
import asyncio, logging, sys, threading, time
import coord, coord.sync
logging.basicConfig(level=logging.INFO)

def compute(seconds):
    end = time.monotonic() + seconds
    while time.monotonic() < end:
        pass

def hold_the_gil(*_):
    sys.setswitchinterval(60)
    compute(1.2)
    sys.setswitchinterval(0.005)

def run(work, **options):
    with coord.sync.Member(sys.argv[1], "a") as member:
        member.run_while_primary(work, **options)

def run_async(work):
    async def main():
        async with coord.Member(sys.argv[1], "a") as member:
            await member.run_while_primary(work)
    asyncio.run(main())
"""
PROGRAMS = {
    "gil": "run(hold_the_gil)",
    "threads": """
def work(grant, stop):
    sys.setswitchinterval(0.03)
    go = threading.Event()
    def spin():
        go.wait()
        while not stop.is_set():
            pass
    for _ in range(16):
        threading.Thread(target=spin, daemon=True).start()
    go.set()
    stop.wait()
    sys.exit()
with coord.sync.Member(sys.argv[1], "a", end_stuck_callbacks=False) as member:
    member.run_while_primary(work, stop_margin_ms=0)
""",
    "blocked": """
async def work(grant):
    time.sleep(60)
run_async(work)
""",
    "stopped": "run(lambda grant, stop: stop.wait())",
    "lock": """
with coord.sync.lock(sys.argv[1]):
    hold_the_gil()
""",
    "hung": "run(lambda grant, stop: stop.wait(), hang_timeout_ms=1500)",
    "stuck": "run(lambda grant, stop: time.sleep(60), hang_timeout_ms=100)",
}
LEASES = {"blocked": "12s", "hung": "10s", "payments": "10s"}


@pytest.fixture(scope="module")
def cluster():
    settings = "".join(
        f'[[group]]\nname = "{name}"\nlease = "{LEASES.get(name, "1s")}"\n'
        f'release_timeout = "{"300ms" if name in ("stuck", "blocked") else "10s"}"\n'
        for name in [*PROGRAMS, "payments", "outage"]
    )
    with coord.testing.Cluster(nodes=1, groups=[], settings=settings) as cluster:
        yield cluster


@pytest.fixture
def programs(cluster, tmp_path):
    with Programs(tmp_path, cluster.endpoints) as programs:
        yield programs


@pytest.fixture(scope="module", autouse=True)
def blocked(cluster, tmp_path_factory):
    """It waits beside the other tests. Its long lease leaves a loaded machine time to report."""
    with Programs(tmp_path_factory.mktemp("blocked"), cluster.endpoints) as programs:
        yield start(programs, "blocked")


def start(programs, name, group=""):
    return programs.script(PRELUDE + PROGRAMS[name], group or name)


def history(cluster, group, *options):
    arguments = ["-e", cluster.endpoints[0], "history", group, *options]
    return " ".join(CliRunner().invoke(cli, arguments).output.split())


def expect_history(cluster, group, pattern):
    wait_for(lambda: re.search(pattern, history(cluster, group)), lambda: history(cluster, group))
    assert re.search(pattern, history(cluster, group, "-o", "json"))


def test_a_job_that_holds_the_gil_in_every_term(cluster, programs):
    program = start(programs, "gil")
    program.expect("it may never finish")
    assert re.search(
        r"lost its lease of 1000 ms .* worker process.* --lease \d+s", program.output()
    )
    expect_history(cluster, "gil", r"a reports: its process stalled for \d+ ms .*2 such losses")


def test_busy_threads(cluster, programs):
    start(programs, "threads").expect("lost its lease")
    report = r"a reports: its process stalled for (\d+) ms [^(]*\(([^;]*); (\d+) ms of CPU"
    expect_history(cluster, "threads", report)
    stall_ms, cause, cpu_ms = re.search(report, history(cluster, "threads")).groups()
    had_a_core = int(cpu_ms) >= 0.75 * int(stall_ms)  # Other tests may be using the cores.
    assert ("held the GIL" if had_a_core else "short of CPU") in cause


def test_a_stopped_process(cluster, programs):
    program = start(programs, "stopped")
    program.expect("promoted")
    program.process.send_signal(signal.SIGSTOP)
    expect_history(cluster, "stopped", "no heartbeat for")
    program.process.send_signal(signal.SIGCONT)
    expect_history(cluster, "stopped", "a reports: .*the process was stopped")


def test_a_lock_that_is_lost_to_a_stall(cluster, programs):
    start(programs, "lock").expect("lost its lease")
    expect_history(cluster, "lock", "reports: its process stalled for")


def test_another_member_takes_over_from_work_that_hangs(cluster, programs):
    start(programs, "hung").expect("promoted")
    with coord.sync.Member("hung", "b", endpoints=cluster.endpoints) as other:
        other.until_primary(timeout_ms=60_000)
        expect_history(
            cluster, "hung", r"the work hung: no call of still_working\(\) within 1500 ms"
        )


def test_hung_work_that_ignores_the_stop_ends_with_its_process(cluster, programs):
    start(programs, "stuck").finish(70)
    expect_history(cluster, "stuck", "a reports: the work hung")


def test_the_recipes_of_the_guide(programs):
    assert list(RECIPES) == ["parser.py", "consumer.py"]
    for name, source in RECIPES.items():
        (programs.folder / f"the_{name}").write_text(source)
    (programs.folder / "orders.json").write_text("[1, 2, 3]")
    parser = programs.start("the_parser.py", "a")
    parser.expect("3 orders in term")
    parser.terminate()
    consumer = programs.start("the_consumer.py", "b")
    consumer.expect("working in term")
    consumer.terminate()


def test_a_process_that_exits_because_its_loop_is_blocked(cluster, blocked):
    output = blocked.finish(70)
    assert re.search(r"has stalled for \d+ ms .*run_blocking.* --lease 24s", output)
    expect_history(cluster, "blocked", "a reports: its event loop has stalled .* status 70")


def test_an_outage_is_not_blamed_on_the_process(cluster, programs):
    program = start(programs, "stopped", "outage")
    program.expect("promoted")
    cluster.kill("n1")
    try:
        program.expect("the lease ran out")
    finally:
        cluster.start("n1")
    program.expect("promoted", times=2)
    assert "lost its lease" not in program.output()
    assert "reports" not in history(cluster, "outage")

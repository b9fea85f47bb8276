"""Programs that block their event loop, or that the SDK ends, on nodes with TLS and tokens."""

import asyncio
import re
import signal
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack

import pytest
from click.testing import CliRunner

import coord.sync
from coord.cli.main import cli
from tests.support.client.programs import Programs
from tools.harness.secure_cluster import SecureCluster
from tools.polling import wait_for

pytestmark = pytest.mark.slow
extended = pytest.mark.extended

PRELUDE = """
import asyncio, os, sys, threading, time
import coord, coord.sync
GROUP, CERTS, TOKEN = sys.argv[1:]
tls = coord.Tls(ca=f"{CERTS}/ca.crt", cert=f"{CERTS}/member.crt", key=f"{CERTS}/member.key")
ACCESS = {"tls": tls, "token": TOKEN}

def step():
    os.write(1, f"step {time.monotonic()}\\n".encode())

def block(*_, step=step):
    print("blocking")
    lease_ends = time.monotonic() + member.lease_ms / 1000
    while not os.path.exists("go"):
        step()
        time.sleep(0.01)
        if time.monotonic() > lease_ends:
            lease_ends += member.lease_ms / 1000
            print(f"a lease later: {member.is_primary()} {member.connection().state}")

async def steps(grant):
    while True:
        step()
        await asyncio.sleep(0.05)

async def blocking(grant):
    block()
    await asyncio.sleep(0.3)
    print("went on")

async def beside_a_block(grant):
    asyncio.get_running_loop().call_soon(lambda: block(step=int))
    await steps(grant)

def run(work, shared=False, **options):
    async def main():
        global member
        if shared:
            member = coord.SharedConnection(**ACCESS).member(GROUP, "a", **options)
        else:
            member = coord.Member(GROUP, "a", **ACCESS, **options)
        async with member:
            await (member.run_while_primary(work) if work else idle())
    asyncio.run(main())
"""
KEPT = "a lease later: True connected"


@pytest.fixture(scope="module")
def cluster(tmp_path_factory):
    cluster = SecureCluster(tmp_path_factory.mktemp("nodes"), "", require_client_cert=True)
    with asyncio.Runner() as runner:
        runner.run(cluster.__aenter__())
        yield cluster
        runner.run(cluster.__aexit__(None, None, None))


class Group:
    """Its member a is a program, and its member b runs in this process."""

    def __init__(self, cluster, programs, stack):
        self.cluster, self.programs, self.stack = cluster, programs, stack
        self.name = re.sub("[^a-z0-9]", "", programs.folder.name)
        self.promoted_s = []
        certs = cluster.certs
        self.tls = coord.Tls(ca=cluster.ca, cert=certs / "admin.crt", key=certs / "admin.key")

    def ctl(self, verb, options=""):
        files = {"COORD_CERT": str(self.tls.cert), "COORD_KEY": str(self.tls.key)}
        result = CliRunner(env=self.cluster.variables("admin") | files).invoke(
            cli, f"-e {','.join(self.cluster.endpoints)} {verb} {self.name} {options}"
        )
        assert result.exit_code == 0, result.output
        return " ".join(result.output.split())

    def start_a(self, source):
        access = (self.cluster.certs, self.cluster.tokens["member"])
        self.a = self.programs.script(PRELUDE + source, self.name, *access)
        return self.a

    def start_b(self):
        options = {"endpoints": self.cluster.endpoints, "tls": self.tls}
        b = coord.sync.Member(
            self.name, "b", on_promote=lambda _: self.promoted_s.append(time.monotonic()), **options
        )
        return self.stack.enter_context(b)

    def start(self, settings, source):
        self.ctl("group create", settings)
        self.start_a(source).expect("step ")
        self.start_b()
        return self.a

    def unblock(self):
        (self.programs.folder / "go").touch()

    def expect_successor(self):
        wait_for(lambda: self.promoted_s, self.a.output)
        assert max(map(float, re.findall(r"step ([\d.]+)", self.a.output()))) < self.promoted_s[0]


@pytest.fixture
def group(cluster, tmp_path):
    with Programs(tmp_path, cluster.endpoints) as programs, ExitStack() as stack:
        yield Group(cluster, programs, stack)


POLLS = "async def idle(): await blocking(await member.until_primary()); await steps(0)\nrun(None)"


@pytest.mark.parametrize(
    ("source", "settings"),
    [
        pytest.param("run(blocking)", "", id="work"),
        pytest.param("run(blocking, on_promote=block)", "", id="on_promote", marks=extended),
        pytest.param(POLLS, "", id="no work", marks=extended),
        pytest.param("run(blocking, shared=True)", "", id="shared", marks=extended),
        pytest.param("run(blocking)", "--failsafe 5m", id="failsafe", marks=extended),
    ],
)
def test_a_block_longer_than_the_lease_costs_nothing(group, source, settings):
    a = group.start(f"--lease 5s --release-timeout 2m {settings}", source)
    a.expect(KEPT)
    group.unblock()
    a.expect("went on")
    assert not group.promoted_s
    assert re.search(r"keeps its lease.*script.py.*in block", a.output(), re.S)
    group.ctl("switchover", "--to b")
    assert a.process.poll() is None


@extended
def test_a_switchover_waits_for_the_block(group):
    a = group.start("--lease 3s --release-timeout 2m", "run(blocking)")
    a.expect(KEPT)

    def unblock_later():
        a.expect(KEPT, 2)
        group.unblock()

    with ThreadPoolExecutor() as pool:
        pool.submit(unblock_later)
        group.ctl("switchover", "--to b")
    group.expect_successor()
    assert a.process.poll() is None


@extended
def test_a_blocking_on_demote_keeps_the_lease(group):
    source = "async def work(_): await member.step_down()\nrun(work, on_demote=block)"
    group.start("--lease 3s --release-timeout 2m", source).expect("a lease later")
    group.unblock()
    group.expect_successor()
    assert group.a.process.poll() is None


def test_a_loop_that_stays_blocked_ends_before_its_successor_starts(group):
    group.start("--lease 4s --release-timeout 3s", "run(blocking)").finish(70)
    group.expect_successor()


@extended
def test_waiting_work_takes_no_step_after_a_block_that_cost_the_role(group):
    source = "run(beside_a_block, on_demote=lambda _: print('demoted'))"
    a = group.start("--lease 3s --release-timeout 4s", source)
    a.expect(KEPT)
    group.expect_successor()
    group.unblock()
    a.expect("demoted")
    group.expect_successor()


@extended
def test_a_process_that_must_not_be_ended_only_loses_the_role(group):
    a = group.start("--lease 3s --release-timeout 4s", "run(blocking, end_stuck_callbacks=False)")
    a.expect(KEPT)
    wait_for(lambda: group.promoted_s)
    a.expect("a lease later: False")


@extended
def test_a_blocked_standby_loses_its_session(group):
    group.ctl("group create", "--lease 3s --release-timeout 2m")
    group.start_b().until_primary()
    group.start_a("async def idle(): block()\nrun(None)").expect("later: False reconnecting")


@extended
def test_the_lease_outlasts_each_hung_node_but_not_all(group, cluster):
    a = group.start("--lease 6s --release-timeout 5m", "run(blocking)")
    nodes = [node.process for node in cluster.running]
    try:
        for leases, node in enumerate(nodes, 1):
            node.send_signal(signal.SIGSTOP)
            a.expect(KEPT, leases)
            node.send_signal(signal.SIGCONT)
        for node in nodes:
            node.send_signal(signal.SIGSTOP)
        a.finish(70)
    finally:
        for node in nodes:
            node.send_signal(signal.SIGCONT)
    group.expect_successor()


STUCK = """
from coord.client.callbacks import exiting
exiting.TIMEOUT_S = 50  # For a loaded machine.

def block():
    os.write(1, b"blocking\\n")
    while True:
        step()
        time.sleep(0.01)

def work(grant, stop):
    threading.Thread(target=block, daemon=True).start()
    while True:  # It replaces a child that is killed.
        if os.fork() == 0:
            block()
        os.wait()

with coord.sync.Member(GROUP, "a", **ACCESS) as member:
    member.run_while_primary(work)
"""


@pytest.mark.parametrize("settings", ["", pytest.param("--failsafe 20m", marks=extended)])
def test_the_successor_of_an_ended_process_does_not_wait_for_the_lease(group, settings):
    a = group.start(f"--lease 1m --release-timeout 100ms {settings}", STUCK)
    a.expect("blocking", 2)
    wait_for(lambda: group.ctl("switchover", "--to b --dry-run"), ignoring=(AssertionError,))
    group.ctl("switchover", "--to b --timeout 50s")
    a.finish(70)
    group.expect_successor()
    assert "expired" not in group.ctl("history", "-o json").lower()


@pytest.mark.parametrize(("settings", "cause"), [("", "witnessed"), ("--hold 100ms", "expired")])
def test_an_ended_process_counts_as_a_failure_and_gets_the_hold(group, settings, cause):
    group.ctl("group create", f"--lease {'3s' if settings else '1m'} {settings}")
    ending = "from coord.client.callbacks import watchdog; watchdog.exit_with_children(70)"
    source = STUCK.replace("def work(grant, stop):", f"def work(*_):\n    {ending}")
    # conda-forge's builds of Python lack this function.
    group.start_a(f"vars(os).pop('memfd_create', None)\n{source}").finish(70)
    wait_for(lambda: cause in group.ctl("history", "-o json").lower())

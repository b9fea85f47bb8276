"""coord.sync: start and close, run_while_primary, and callbacks that misbehave."""

import asyncio
import queue
import subprocess
import sys
import threading
from concurrent.futures import ThreadPoolExecutor
from functools import partial

import pytest

import coord
from coord.errors import InvalidArgument, Unavailable
from tests.support.client.fake_cluster import TIMEOUT_S
from tests.support.client.programs import Programs
from tools.polling import wait_for

pytestmark = pytest.mark.slow


@pytest.fixture
def threads():
    with ThreadPoolExecutor() as pool:
        yield pool


@pytest.fixture
def join(threaded_cluster, threads):
    members = []

    def join(name="a", **options):
        members.append(
            coord.sync.Member("payments", name, endpoints=threaded_cluster.endpoints, **options)
        )
        members[-1].start()
        return members[-1]

    yield join
    for member in members:
        member.close()


def test_start_and_close_may_be_repeated(threaded_cluster):
    terms = []
    member = coord.sync.Member(
        "payments", "a", endpoints=threaded_cluster.endpoints, on_demote=terms.append
    )
    member.close()
    with pytest.raises(Unavailable, match=r"start\(\)"):
        member.until_primary()
    for _ in range(2):
        member.start()
        member.start()
        member.until_primary()
        member.close()
        member.close()
        assert not threaded_cluster.sessions
    assert [grant.term for grant in terms] == [1, 2]
    wait_for(lambda: "coord-a-callbacks" not in [thread.name for thread in threading.enumerate()])


def test_close_ends_the_waits_of_other_threads(threaded_cluster, join, threads):
    join().until_primary()
    standby = join("b")
    waiting = threads.submit(standby.until_primary)
    standby.close()
    assert isinstance(waiting.exception(TIMEOUT_S), Unavailable)
    with coord.sync.Client(threaded_cluster.endpoints) as client:
        changes, unfinished = client.watch(), client.watch()
        next(changes), next(unfinished)
        watching = threads.submit(list, changes)
    watching.result(TIMEOUT_S)
    assert list(unfinished) == []


def test_a_switchover_waits_for_the_work_and_the_work_starts_again(threaded_cluster, join, threads):
    events, may_return = queue.Queue(), threading.Event()

    def work(grant, stop):
        events.put(("started", grant.term))
        stop.wait()
        events.put(("stopping", grant.term))
        may_return.wait(TIMEOUT_S)

    member = join()
    running = threads.submit(member.run_while_primary, work)
    assert events.get(timeout=TIMEOUT_S) == ("started", 1)
    stepping_down = threads.submit(member.step_down)
    assert events.get(timeout=TIMEOUT_S) == ("stopping", 1)
    beats = threaded_cluster.count("beats")
    wait_for(lambda: threaded_cluster.count("beats") >= beats + 3)
    assert threaded_cluster.count("released") == 0
    may_return.set()
    stepping_down.result(TIMEOUT_S)
    assert events.get(timeout=TIMEOUT_S) == ("started", 2)
    member.close()
    assert events.get_nowait() == ("stopping", 2)
    running.result(TIMEOUT_S)


def test_stop_is_set_before_the_lease_ends(threaded_cluster, join, threads):
    threaded_cluster.lease_ms = 2000
    still_primary = queue.Queue()

    def work(grant, stop):
        threaded_cluster.leaderless = True
        stop.wait()
        still_primary.put(member.is_primary())
        threaded_cluster.leaderless = False

    member = join()
    threads.submit(member.run_while_primary, work, stop_margin_ms=1000)
    assert still_primary.get(timeout=TIMEOUT_S)


FAILURES = [ValueError, StopIteration, GeneratorExit, KeyboardInterrupt, asyncio.CancelledError]


@pytest.mark.parametrize("failure", FAILURES)
def test_a_standby_takes_over_when_callbacks_raise(join, failure):
    def fail(grant):
        raise failure

    join(on_promote=fail, on_demote=fail)
    assert join("b").until_primary(timeout_ms=5_000).term > 1


@pytest.mark.parametrize("failure", [*FAILURES, SystemExit])
def test_a_standby_takes_over_when_the_work_raises(join, threads, failure):
    def fail(grant, stop):
        raise failure

    first, standby = join(), join("b")
    running = threads.submit(first.run_while_primary, fail)
    standby.until_primary(timeout_ms=5_000)
    assert not running.done()


@pytest.mark.parametrize("method", ["step_down", "close"])
@pytest.mark.parametrize("caller", ["on_promote", "on_demote", "work"])
def test_the_member_does_not_wait_for_its_caller(join, threads, caller, method):
    ready, roles = threading.Event(), queue.Queue()

    def call_back(*_):
        ready.wait(TIMEOUT_S)
        getattr(first, method)()
        roles.put(first.is_primary())

    first = join(**({} if caller == "work" else {caller: call_back}))
    first.until_primary()
    standby = join("b")
    ready.set()
    if caller == "work":
        threads.submit(first.run_while_primary, call_back)
    elif caller == "on_demote":
        threads.submit(first.step_down)
    assert roles.get(timeout=5) is False
    standby.until_primary(timeout_ms=5_000)


def test_a_hanging_on_at_risk_does_not_delay_on_demote(threaded_cluster, join):
    threaded_cluster.lease_ms = 900
    demoted = threading.Event()
    join(on_at_risk=lambda _: demoted.wait(), on_demote=lambda _: demoted.set()).until_primary()
    threaded_cluster.leaderless = True
    try:
        assert demoted.wait(10)
    finally:
        threaded_cluster.leaderless = False
        demoted.set()


async def coroutine_function(*_):
    pass


def generator_function(*_):
    yield


@pytest.mark.parametrize(
    "wrong", [coroutine_function, partial(coroutine_function), generator_function, lambda: 0, "x"]
)
def test_functions_of_the_wrong_kind_are_refused(wrong):
    with pytest.raises(InvalidArgument, match="on_demote"):
        coord.sync.Member("payments", "a", endpoints="127.0.0.1:1", on_demote=wrong)
    with pytest.raises(InvalidArgument, match="work"):
        coord.sync.Member("payments", "a", endpoints="127.0.0.1:1").run_while_primary(wrong)


def test_a_coroutine_from_a_lambda_is_run(join):
    stopped = []

    async def stop(grant):
        stopped.append(grant.term)

    member = join(on_demote=lambda grant: stop(grant))
    member.until_primary()
    member.close()
    assert stopped == [1]


@pytest.mark.parametrize(
    ("statement", "status", "message", "released"),
    [
        ("Member('payments', 'a', on_promote=lambda _: sys.exit(3))", 3, "ending the", False),
        ("Member('payments', 'a', on_promote=lambda _: time.sleep(99))", 70, "on_promote", False),
        ("Member('payments', 'a')", 4, "", True),
    ],
    ids=["a callback exits", "a callback hangs", "the work exits"],
)
def test_the_process_ends(threaded_cluster, tmp_path, statement, status, message, released):
    threaded_cluster.lease_ms = 60_000
    threaded_cluster.release_timeout_ms = 100 if status == 70 else None
    source = f"""
        import sys, threading, time
        from coord.sync import Member

        with {statement} as member:
            if {status} == 70:
                member.until_primary()
                threading.Thread(target=member.step_down).start()
            member.run_while_primary(lambda grant, stop: sys.exit(4))
    """
    with Programs(tmp_path, threaded_cluster.endpoints) as programs:
        assert message in programs.script(source).finish(status)
    assert bool(threaded_cluster.count("close") + threaded_cluster.count("released")) == released


def test_the_release_waits_for_a_running_on_at_risk(threaded_cluster, join, threads):
    threaded_cluster.lease_ms = 3000
    at_risk, demoted, may_return = threading.Event(), threading.Event(), threading.Event()

    def stop_the_work(_):
        at_risk.set()
        may_return.wait(TIMEOUT_S)

    member = join(on_at_risk=stop_the_work, on_demote=lambda _: demoted.set())
    member.until_primary()
    threaded_cluster.leaderless = True
    assert at_risk.wait(TIMEOUT_S)
    threaded_cluster.leaderless = False
    stepping_down = threads.submit(member.step_down)
    try:
        assert demoted.wait(TIMEOUT_S)
        beats = threaded_cluster.count("beats")
        wait_for(lambda: threaded_cluster.count("beats") > beats + 1)
        assert threaded_cluster.count("released") == 0
    finally:
        may_return.set()
    stepping_down.result(TIMEOUT_S)


def test_a_slow_on_demote_finishes_before_the_process_exits(threaded_cluster):
    threaded_cluster.release_timeout_ms = 100
    source = """
import sys, time
from coord.sync import Member

with Member("payments", "a", endpoints=sys.argv[1:], end_stuck_callbacks=False,
            on_demote=lambda _: (time.sleep(2), print("stopped"))) as member:
    member.until_primary()
"""
    command = [sys.executable, "-c", source, *threaded_cluster.endpoints]
    assert subprocess.check_output(command, text=True, timeout=TIMEOUT_S) == "stopped\n"

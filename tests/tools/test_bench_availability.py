"""The accounting of the `availability` benchmark, and short runs of it."""

import json
import subprocess
import sys
import threading
from itertools import product

import pytest

from coord.errors import ConfigError
from tools.bench.availability.application import WORKERS, Application, find_lost, summarize
from tools.bench.availability.events import EVENTS, Installation, NoEffect
from tools.bench.availability.systems import SYSTEMS
from tools.bench.cases.availability import GROUPS, select
from tools.bench.publish.failures import MARIADB, POSTGRES
from tools.bench.publish.parts import PARTS, select_parts
from tools.bench.publish.tables import TABLES
from tools.bench.routed.callers import Request
from tools.bench.routed.connections import Connection
from tools.polling import wait_for

pytestmark = pytest.mark.slow


def request(number, done_s, error=""):
    return Request(number, 0, 0, done_s, error)


class Scripted(Connection):
    def __init__(self, on_call=lambda number: None):
        self._on_call = on_call

    def call(self, number, work_s):
        self._on_call(number)

    def close(self):
        pass


@pytest.mark.parametrize(
    ("commits_s", "expected_s"), [((9, 1, 2), 7), ((8, 9), 8), ((1, 4), 6), ((), 10)]
)
def test_only_a_commit_ends_the_time_without_one(commits_s, expected_s):
    requests = [request(0, 5, "cut"), *(request(1, done_s) for done_s in commits_s)]
    result = summarize(requests, [], end_s=10)
    assert (result["no_commit_s"], result["failed"]) == (expected_s, 1)


def test_only_an_acknowledged_request_can_be_lost():
    requests = [request(1, 1), request(2, 1), request(3, 1, "cut"), request(4, 1, "cut")]
    assert find_lost(requests, [1, 4]) == {2}


def test_each_failure_counts_and_is_not_retried():
    calls = []

    def fail_three(number):
        calls.append(number)
        if number in calls[:3]:
            raise OSError("cut")

    application = Application(lambda: Scripted(fail_three))
    wait_for(lambda: application.served_since(0))
    application.stop(60)
    assert summarize(application.requests, application.other_errors, 0)["failed"] == 3
    assert len(calls) == len(set(calls)) == len(application.requests)


def test_a_request_without_an_answer_has_failed():
    calls, answer = [], threading.Event()
    application = Application(lambda: Scripted(lambda one: (calls.append(one), answer.wait())))
    wait_for(lambda: len(calls) == WORKERS)
    application.stop(0)
    answer.set()
    assert application.other_errors == ["no answer"] * WORKERS


def test_a_failed_import_is_one_failed_request():
    class Broken:
        series, imports = "", ()

        def query(self, *statements):
            raise OSError("cut")

    application = Application(Scripted)
    effect = EVENTS["import"].act(Installation([], Broken(), application, 1, None))
    application.stop(60)
    result = summarize([request(0, 1)], application.other_errors, 1)
    assert (effect, result["failed"]) == ({"rows": 0}, 1)


def test_a_stall_during_which_requests_commit_has_no_result():
    application = Application(Scripted)
    with pytest.raises(NoEffect):
        EVENTS["stall_5s"].act(Installation([], None, application, 0.4, None))
    application.stop(60)


def test_systems_and_events_are_selected_independently():
    assert select("cpu") == ([*SYSTEMS], ["cpu"])
    assert select("import,patroni,cpu") == (["patroni"], ["cpu", "import"])
    with pytest.raises(ConfigError, match="unknown: etcd"):
        select("etcd,cpu")


def test_the_parts_measure_each_cell_of_the_tables_once():
    def measured_by(*names):
        commands = (PARTS[part].command for name in names for part in select_parts(name))
        return sorted(pair for one in commands for pair in product(*select(one.split()[-1])))

    def shown_in(columns):
        return sorted(
            [(one.in_hosts, event) for one in columns for event in GROUPS["hosts"]]
            + [(one.in_pauses, event) for one in columns for event in GROUPS["pauses"]]
            + [(one.with_own_router, "lost_host") for one in columns if one.with_own_router]
        )

    assert measured_by("headline") == shown_in(POSTGRES)
    assert measured_by("hosts", "pauses") == shown_in(POSTGRES + MARIADB)
    loaded = {one.in_pauses for one in POSTGRES + MARIADB} - {"coord_10s"}
    others = EVENTS.keys() - {*GROUPS["hosts"], *GROUPS["pauses"]}
    assert measured_by("availability") == sorted(product(loaded, others))


def test_after_a_power_cut_the_hosts_boot_together():
    all_booting, steps = threading.Barrier(3, timeout=10), []

    class Booting:
        def cut_power(self):
            pass

        def power_on(self):
            all_booting.wait()
            steps.append("up")

        def start_services(self):
            steps.append("services")

    application = Application(Scripted)
    application.stop(60)
    EVENTS["power_cut"].act(Installation([Booting() for _ in range(3)], None, application, 0, None))
    assert steps == ["up"] * 3 + ["services"] * 3


def test_the_table_joins_the_parts_and_shows_what_is_unknown():
    good = {"failed": 0, "no_commit_s": 1.26, "lost": 1, "recovered": True}
    bad = {"failed": 7, "no_commit_s": 300, "lost": None, "recovered": False}
    records = {
        "availability-coord-postgres": {"results": {"coord_postgres": {"cpu": bad}}},
        "availability-patroni": {"results": {"patroni": {"cpu": good, "import": good}}},
    }
    assert TABLES["availability"](records).splitlines()[2:] == [
        "| Queries use all cores for 15 s | 7; 300.0 s; did not recover | 0; 1.3 s |",
        "| An import of 750 MB | not measured | 0; 1.3 s |",
        "| Acknowledged commits lost | unknown | 2 |",
    ]


@pytest.mark.extended
@pytest.mark.needs("root", "namespaces", "fuse", "nbdkit", "nbdfuse", "postgres", "haproxy")
@pytest.mark.parametrize(
    "only", ["single_postgres", "coord_postgres,network_1s", "coord_10s_router,network_1s"]
)
def test_a_quick_run_measures_every_selected_event(only):
    command = (sys.executable, "-m", "tools.bench", "availability", "--quick", "--json")
    done = subprocess.run([*command, f"--only={only}"], capture_output=True, text=True, timeout=280)
    assert done.returncode == 0, done.stderr
    [system], events = select(only)
    results = json.loads(done.stdout)[system]
    assert {name: one["lost"] for name, one in results.items()} == dict.fromkeys(events, 0)
    assert results["network_1s"]["no_commit_s"] > 0.5

"""Worker processes share the highest term and wait for each other's requests."""

import subprocess
import sys

import pytest

from coord.errors import StaleTerm, Unavailable
from coord.fencing.terms import Fences

SERVER = """
import multiprocessing, os, sys
from coord.errors import StaleTerm
from coord.fencing.terms import Fences

method, loading = sys.argv[1:]
preloaded = Fences("payments") if loading == "preload" else None

def serve(term):
    try:
        with (preloaded or Fences("payments")).admitted(0, term):
            print("served", flush=True)
    except StaleTerm:
        print("stale", flush=True)

if __name__ == "__main__":
    for term in (2**60, 2**60 + 1, 2**60):
        if method != "os.fork":
            worker = multiprocessing.get_context(method).Process(target=serve, args=(term,))
            worker.start()
            worker.join()
        elif os.fork():
            os.wait()
        else:
            sys.exit(serve(term))
"""
HANGING_WORKER = """
import sys
from coord.fencing.terms import Fences

with Fences("payments", directory=sys.argv[1]).admitted(0, 7):
    print("running", flush=True)
    sys.stdin.read()
"""


@pytest.mark.slow
@pytest.mark.parametrize("loading", ["preload", "in-worker"])
@pytest.mark.parametrize("method", ["os.fork", "spawn", "forkserver"])
def test_workers_of_one_server_share_the_highest_term(tmp_path, method, loading):
    (tmp_path / "server.py").write_text(SERVER)
    command = [sys.executable, tmp_path / "server.py", method, loading]
    assert subprocess.check_output(command, text=True).split() == ["served", "served", "stale"]


@pytest.mark.slow
def test_a_new_term_waits_for_another_process_and_survives_its_restart(tmp_path):
    fences = Fences("payments", slots=2, timeout_ms=20, directory=tmp_path)
    command = [sys.executable, "-c", HANGING_WORKER, tmp_path]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as worker:
        assert worker.stdout.readline() == b"running\n"
        with fences.admitted(0, 7), fences.admitted(1, 9):
            pass
        with pytest.raises(Unavailable), fences.admitted(0, 8):
            pass
        worker.kill()
    with fences.admitted(0, 8):
        pass
    restarted = subprocess.run(command, input=b"", capture_output=True, check=False)
    assert b"refuses term 7" in restarted.stderr


def test_two_objects_in_one_process_share_a_directory(tmp_path):
    old, new = (Fences("payments", timeout_ms=20, directory=tmp_path) for _ in range(2))
    with old.admitted(0, 7), pytest.raises(Unavailable), new.admitted(0, 8):
        pass
    with pytest.raises(StaleTerm), old.admitted(0, 7):
        pass

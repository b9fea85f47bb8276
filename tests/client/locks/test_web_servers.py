"""Flask under gunicorn and FastAPI under uvicorn lock the same objects, while nodes fail."""

import http.client
import signal
import threading
import time
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager
from itertools import cycle
from pathlib import Path

import pytest

import coord.testing
from tests.support.client.programs import Programs
from tools.polling import TIMEOUT_S, wait_for

pytestmark = pytest.mark.slow

SHOP = """
import os, time
from contextlib import contextmanager

def note(file, line):
    with open(file, "a") as log:
        log.write(f"{line}\\n")

@contextmanager
def recorded(order, grant):
    note(f"{order}.uses", grant.term)
    try:
        yield
    finally:
        note(f"{order}.uses", grant.term)

def export(order, grant):
    '''Ignores `stop`.'''
    with recorded(order, grant):
        while not os.path.exists("finish"):
            time.sleep(0.05)

note("workers", os.getpid())
"""
FLASK = """
import time, flask, coord.sync, shop

app = flask.Flask(__name__)
app.register_error_handler(coord.errors.CoordError, lambda error: (type(error).__name__, 503))

@app.get("/pay/<order>")
def pay(order):
    with coord.sync.lock(f"orders/{order}", create=True) as grant, shop.recorded(order, grant):
        time.sleep(0.03)
    return "paid"

@app.get("/export/<order>")
def export(order):
    with coord.sync.lock(f"orders/{order}", create=True) as grant:
        shop.export(order, grant)
    return "exported"
"""
FASTAPI = """
import asyncio, fastapi, coord, shop
from fastapi.responses import PlainTextResponse as Text

app = fastapi.FastAPI(default_response_class=Text)
app.add_exception_handler(coord.errors.CoordError, lambda _, error: Text(type(error).__name__, 503))

@app.get("/pay/{order}")
async def pay(order):
    async with coord.lock(f"orders/{order}", create=True) as grant:
        with shop.recorded(order, grant):
            await asyncio.sleep(0.03)
    return "paid"

@app.get("/export/{order}")
async def export(order):
    async with coord.lock(f"orders/{order}", create=True) as grant:
        await asyncio.to_thread(shop.export, order, grant)
    return "exported"
"""
OUTAGE_S = 5


def get(port, path):
    with closing(http.client.HTTPConnection("127.0.0.1", port, timeout=TIMEOUT_S)) as connection:
        connection.request("GET", path)
        return connection.getresponse().read().decode()


def start_servers(programs, ports):
    for name, source in {"shop": SHOP, "wsgi": FLASK, "asgi": FASTAPI}.items():
        (programs.folder / f"{name}.py").write_text(source)
    programs.start(
        *("-m", "gunicorn", "--workers=2", "--threads=4", f"-b127.0.0.1:{ports[0]}", "wsgi:app"),
        HOME=str(programs.folder),
        XDG_RUNTIME_DIR=str(programs.folder),
    )
    programs.start("-m", "uvicorn", "--no-access-log", f"--port={ports[1]}", "asgi:app")
    for port in ports:
        wait_for(lambda port=port: get(port, "/pay/1") == "paid", ignoring=(ConnectionError,))


@contextmanager
def customers(ports):
    """Yields a function that waits until each of them has paid three more times."""
    done, paid = threading.Event(), Counter()

    def pay(number, port):
        for order in cycle("12"):
            answer = get(port, f"/pay/{order}")
            assert answer in ("paid", "LockLost", "Unavailable")
            paid[number] += answer == "paid"
            if done.is_set():
                return

    def await_payments():
        before = paid.copy()
        wait_for(lambda: all(job.done() or paid[n] >= before[n] + 3 for n, job in enumerate(jobs)))

    with ThreadPoolExecutor(4) as pool:
        jobs = [pool.submit(pay, *customer) for customer in enumerate(ports * 2)]
        try:
            yield await_payments
        finally:
            done.set()
    for job in jobs:
        job.result()


def test_no_process_ends_and_no_holders_overlap_through_a_nodes_loss_and_an_outage(tmp_path):
    def lines(name):
        return (tmp_path / name).read_text().split() if (tmp_path / name).exists() else []

    with (
        ThreadPoolExecutor(4) as pool,
        coord.testing.Cluster(groups=[], folder=tmp_path / "nodes") as cluster,
        Programs(tmp_path, cluster.endpoints) as programs,
    ):
        ports = tuple(cluster._local.spare_ports[:2])
        start_servers(programs, ports)
        with customers(ports) as await_payments:
            await_payments()
            cluster.kill(cluster.leader())
            await_payments()

            exports = [pool.submit(get, port, f"/export/{port}") for port in ports]
            wait_for(lambda: all(lines(f"{port}.uses") for port in ports))
            second = cluster._local.nodes[cluster.leader()].process
            second.send_signal(signal.SIGSTOP)
            time.sleep(OUTAGE_S)
            second.send_signal(signal.SIGCONT)
            await_payments()

        # Each server asks for the order that the other is exporting, and has to wait.
        rivals = [pool.submit(get, a, f"/pay/{b}") for a, b in (ports, ports[::-1])]
        (tmp_path / "finish").touch()
        answers = [one.result() for one in exports + rivals]
        assert answers[1] in ("exported", "LockLost")  # On a slow host, it may have been cancelled.
        assert [answers[0], *answers[2:]] == ["exported", "paid", "paid"]
        states = [Path(f"/proc/{pid}/stat").read_text().split()[2] for pid in lines("workers")]
        assert [state != "Z" for state in states] == [True] * 3

    for order in ("1", "2", *ports):
        terms = list(map(int, lines(f"{order}.uses")))
        assert terms[::2] == terms[1::2] == sorted(set(terms)), order
        assert len(terms) >= 4

"""Runs the recipes of the SDK's guides with the real servers, against a real node."""

import json
import os
import re
import shlex
import signal
import socket
import sys
from pathlib import Path
from urllib.request import urlopen

import pytest

import coord.sync
import coord.testing
from tests.support.client.programs import Programs
from tools.polling import wait_for

pytestmark = pytest.mark.slow

GUIDES = Path(__file__).parents[2] / "docs/how-to"
PAGE = "".join((GUIDES / name).read_text() for name in ("sdk.md", "sdk-frameworks.md"))
RECIPES = dict(re.findall(r"^```python\n# (\S+)\n(.*?)^```", PAGE, re.M | re.S))
WORKING = "working in term"


@pytest.fixture(scope="module")
def cluster():
    # With this lease, only a release explains a prompt takeover.
    settings = '[[group]]\nname = "payments"\nlease = "30s"\n'
    with coord.testing.Cluster(nodes=1, groups=[], settings=settings) as cluster:
        yield cluster


@pytest.fixture
def client(cluster):
    with coord.sync.Client(cluster.endpoints) as client:
        yield client


@pytest.fixture
def programs(cluster, client, tmp_path):
    for name, source in RECIPES.items():
        (tmp_path / name).write_text(source)
    with Programs(tmp_path, cluster.endpoints) as programs:
        yield programs
    assert live_members(client) == 0


def live_members(client):
    return sum(member.state == "live" for member in client.members("payments"))


def wait_for_members(client, count, server):
    wait_for(lambda: live_members(client) == count, server.output)


def primary_pid(client):
    return int(client.primary("payments").member.rpartition("-")[2])


def test_every_recipe_is_tested():
    assert len(RECIPES) == PAGE.count("```python")
    source = Path(__file__).read_text()
    assert [name for name in RECIPES if name not in source] == []


def test_background_work_moves_on_sigterm(programs, client):
    follower = programs.start("follow.py")
    follower.expect("now: None")
    first = programs.start("scheduler.py", "a")
    first.expect(WORKING)
    second = programs.start("worker.py", "b")
    wait_for_members(client, 2, second)
    assert second.output() == ""
    assert "Traceback" not in first.terminate()
    second.expect(WORKING)
    follower.expect("member='b'")
    assert "Traceback" not in second.terminate()


def test_fastapi_in_uvicorn(programs, client):
    """api.py"""
    with socket.socket() as probe:
        probe.bind(("127.0.0.1", 0))
        port = probe.getsockname()[1]
    server = programs.start("-m", "uvicorn", "api:app", "--workers=2", f"--port={port}")
    server.expect("startup complete", 2)
    server.expect(WORKING)

    def role():
        with urlopen(f"http://127.0.0.1:{port}/role") as response:
            return json.load(response)

    wait_for(lambda: role() == "primary")
    assert live_members(client) == 2
    assert "Traceback" not in server.terminate()


@pytest.mark.parametrize("options", [[], ["--preload"]], ids=["plain", "preload"])
def test_gunicorn_replaces_its_primary_worker(programs, client, options):
    server = programs.start(
        *("-m", "gunicorn", "-c", "gunicorn.conf.py", "--workers=2", "--bind=127.0.0.1:0"),
        *(*options, "wsgiref.simple_server:demo_app"),
        HOME=str(programs.folder),
        XDG_RUNTIME_DIR=str(programs.folder),
    )
    server.expect(WORKING)
    wait_for_members(client, 2, server)
    term = client.primary("payments").term
    os.kill(primary_pid(client), signal.SIGTERM)
    server.expect(f"{WORKING} {term + 1}")
    server.expect("Booting worker", 3)
    wait_for_members(client, 2, server)
    assert "Traceback" not in server.terminate()


def test_celery_with_a_prefork_pool(programs):
    """tasks.py"""
    (programs.folder / "broker").mkdir()
    (programs.folder / "celeryconfig.py").write_text(
        'broker_transport_options = {"data_folder_in": "broker", "data_folder_out": "broker"}\n'
    )
    settings = {"CELERY_BROKER_URL": "filesystem://", "CELERY_CONFIG_MODULE": "celeryconfig"}
    send = "import tasks\nfor _ in range(4): tasks.settle.delay()"
    programs.start("-c", send, **settings).finish()
    worker = programs.start(
        *("-m", "celery", "-A", "tasks", "worker", "--concurrency=2", "--max-tasks-per-child=1"),
        "--loglevel=INFO",
        **settings,
    )
    worker.expect("succeeded", 4)
    output = worker.terminate()
    assert len(set(re.findall(rf"{WORKING} (\d+)", output))) == 4
    assert "Traceback" not in output


def test_the_lock_command(programs):
    (command,) = re.findall(r"^coordctl (lock .*)", PAGE, re.M)
    output = programs.start(
        Path(sys.executable).with_name("coordctl"), *shlex.split(command)
    ).finish()
    assert "only one host runs this" in output


def test_the_testing_helpers(programs):
    # Without --basetemp, it would end by deleting earlier runs' files, which can take minutes.
    pytest_run = programs.start("-m", "pytest", "--basetemp=temporary", "test_service.py")
    assert "2 passed" in pytest_run.finish()

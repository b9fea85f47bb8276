"""Runs the recipes of the SDK's guides with the real servers, against a real node."""

import json
import os
import re
import signal
import sqlite3
import time
from contextlib import closing, contextmanager
from pathlib import Path
from urllib.request import urlopen

import pytest

import coord.sync
import coord.testing
from tests.support.client.programs import Programs
from tests.support.ports import free_port
from tools.polling import TIMEOUT_S, wait_for

pytestmark = pytest.mark.slow

GUIDES = Path(__file__).parents[2] / "docs/how-to"
PAGE = "".join((GUIDES / name).read_text() for name in ("sdk.md", "sdk-frameworks.md"))
RECIPES = dict(re.findall(r"^```python\n# (\S+)\n(.*?)^```", PAGE, re.M | re.S))
WORKING = "working in term"
DEMO_APP = "wsgiref.simple_server:demo_app"
OUTAGE_S = 5
LONG_JOB = """
import os, sys, time

def job(text):
    print(text, file=sys.__stderr__)
    while not os.path.exists("outage"):
        time.sleep(0.05)
    time.sleep(16)
    print("outlasted its first lease", file=sys.__stderr__)
"""
DJANGO_SETTINGS = """
DEBUG = True
SECRET_KEY = "test"
ALLOWED_HOSTS = ["*"]
INSTALLED_APPS = ["django.contrib.contenttypes"]
ROOT_URLCONF = "mysite.urls"
WSGI_APPLICATION = "mysite.wsgi.application"
DATABASES = {"default": {"ENGINE": "django.db.backends.sqlite3", "NAME": "site.db"}}
"""
DJANGO_URLS = """
from django.http import HttpResponse
from django.urls import path
from mysite import background
urlpatterns = [path("", lambda request: HttpResponse(str(background.member.is_primary())))]
"""


@pytest.fixture(scope="module")
def cluster():
    # With this lease, only a release explains a prompt takeover.
    settings = '[[group]]\nname = "payments"\nlease = "30s"\n'
    with coord.testing.Cluster(nodes=1, groups=["reports"], settings=settings) as cluster:
        yield cluster


@pytest.fixture
def client(cluster):
    with coord.sync.Client(cluster.endpoints) as client:
        yield client


@pytest.fixture
def programs(cluster, client, tmp_path):
    for name, source in RECIPES.items():
        (tmp_path / name).parent.mkdir(exist_ok=True)
        (tmp_path / name).write_text(source)
    with Programs(tmp_path, cluster.endpoints) as programs:
        yield programs
    wait_for(lambda: live_members(client) == 0, timeout_s=10)  # Before any lease can expire.


@pytest.fixture
def django_project(programs, monkeypatch):
    """Completes mysite/background.py and mysite/wsgi.py."""
    complete_django(programs, monkeypatch)


def complete_django(programs, monkeypatch):
    for name, source in {"__init__": "", "settings": DJANGO_SETTINGS, "urls": DJANGO_URLS}.items():
        (programs.folder / f"mysite/{name}.py").write_text(source)
    monkeypatch.setenv("DJANGO_SETTINGS_MODULE", "mysite.settings")


def live_members(client):
    return sum(member.state == "live" for member in client.members("payments"))


def wait_for_members(client, count, server):
    wait_for(lambda: live_members(client) == count, server.output)


def primary_pid(client):
    return int(client.primary("payments").member.rpartition("-")[2])


def get(port, path="/"):
    with urlopen(f"http://127.0.0.1:{port}{path}", timeout=TIMEOUT_S) as response:
        return response.read()


@contextmanager
def outage(cluster):
    cluster.kill("n1")
    try:
        yield
    finally:
        cluster.start("n1")


def start_gunicorn(programs, config, port, *arguments):
    return programs.start(
        *("-m", "gunicorn", "-c", config, "--workers=2", f"--bind=127.0.0.1:{port}", *arguments),
        HOME=str(programs.folder),
        XDG_RUNTIME_DIR=str(programs.folder),
    )


def test_every_recipe_is_tested():
    assert len(RECIPES) == PAGE.count("```python")
    source = Path(__file__).read_text()
    source += (Path(__file__).parents[1] / "testing/test_cluster.py").read_text()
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


def test_fastapi_in_uvicorn_starts_during_an_outage(cluster, programs, client):
    """api.py"""
    port = free_port()
    with outage(cluster):
        server = programs.start("-m", "uvicorn", "api:app", "--workers=2", f"--port={port}")
        server.expect("startup complete", 2)
        assert json.loads(wait_for(lambda: get(port, "/role"), ignoring=(OSError,))) == "standby"
        assert json.loads(get(port, "/connection"))["state"] == "joining"
    server.expect(WORKING)
    wait_for(lambda: json.loads(get(port, "/role")) == "primary")
    wait_for_members(client, 2, server)
    assert "Traceback" not in server.terminate()


def test_gunicorn_recycles_workers_during_an_outage(cluster, programs, client):
    port = free_port()
    with outage(cluster):
        server = start_gunicorn(programs, "gunicorn.conf.py", port, "--max-requests=2", DEMO_APP)
        server.expect("Booting worker", 2)
        for _ in range(5):
            assert b"Hello" in get(port)
        server.expect("Booting worker", 4)
        server.expect("is not in the group yet")
        assert WORKING not in server.output()
    server.expect(WORKING)
    wait_for_members(client, 2, server)
    assert "Traceback" not in server.terminate()


@pytest.mark.parametrize(
    "arguments",
    [
        ["gunicorn.conf.py", "--preload", DEMO_APP],
        ["mysite/gunicorn_hooks.py", "mysite.wsgi"],
        ["mysite/gunicorn_hooks.py", "--preload", "mysite.wsgi"],
    ],
    ids=["preload", "django", "django-preload"],
)
@pytest.mark.usefixtures("django_project")
def test_gunicorn_replaces_its_primary_worker(programs, client, arguments):
    server = start_gunicorn(programs, arguments[0], 0, *arguments[1:])
    server.expect(WORKING)
    wait_for_members(client, 2, server)
    term = client.primary("payments").term
    os.kill(primary_pid(client), signal.SIGTERM)
    server.expect(f"{WORKING} {term + 1}")
    server.expect("Booting worker", 3)
    wait_for_members(client, 2, server)
    assert "Traceback" not in server.terminate()


@pytest.mark.usefixtures("django_project")
def test_djangos_reloader_releases_the_role(programs, client):
    port = free_port()
    server = programs.start("-m", "django", "runserver", f"127.0.0.1:{port}")
    server.expect(WORKING)
    assert wait_for(lambda: get(port), ignoring=(OSError,)) == b"True"
    assert live_members(client) == 1
    first = client.primary("payments")
    assert primary_pid(client) != server.process.pid

    def reloads():
        (programs.folder / "mysite/urls.py").touch()  # It may not be watched yet.
        return "reloading" in server.output()

    wait_for(reloads, server.output, interval_s=0.2)
    server.expect(f"{WORKING} {first.term + 1}")
    assert {one.member: one.state for one in client.members("payments")}[first.member] == "left"
    os.kill(primary_pid(client), signal.SIGINT)
    assert "Traceback" not in server.finish()


@pytest.mark.usefixtures("django_project")
def test_django_without_the_reloader_and_in_a_command(programs):
    # Without endpoints, creating a member would raise.
    assert "Applying" in programs.start("-m", "django", "migrate", COORD_ENDPOINTS="").finish()
    server = programs.start("-m", "django", "runserver", "--noreload", f"127.0.0.1:{free_port()}")
    server.expect(WORKING)
    assert "Traceback" not in server.terminate()


def test_apscheduler_hands_over_after_its_job_and_catches_up(programs, client):
    # A run lasts until the file appears. With its long interval, b runs only what was overdue.
    source = RECIPES["jobs.py"].replace(
        "def work(",
        "    while not os.path.exists('finish'):\n        __import__('time').sleep(0.01)\n"
        "    print('finished')\ndef work(",
    )
    (programs.folder / "a.py").write_text(source)
    (programs.folder / "b.py").write_text(source.replace("seconds=1,", "hours=1,"))
    database = {"JOBS_DATABASE_URL": "sqlite:///jobs.db"}
    first = programs.start("a.py", "a", **database)
    first.expect(WORKING)
    second = programs.start("b.py", "b", **database)
    wait_for_members(client, 2, second)
    term = client.primary("payments").term
    first.process.terminate()

    def is_overdue():
        with closing(sqlite3.connect(programs.folder / "jobs.db")) as jobs:
            (due,) = jobs.execute("SELECT next_run_time FROM apscheduler_jobs").fetchone()
        return time.time() - due > 1.1  # APScheduler's default would skip it.

    wait_for(is_overdue)
    assert client.primary("payments").member == "a"
    assert second.output() == ""
    (programs.folder / "finish").touch()
    assert "finished" in first.finish()
    second.expect(f"{WORKING} {term + 1}")
    assert "Traceback" not in first.output() + second.terminate()


def start_celery(programs, option, *, tasks):
    (programs.folder / "broker").mkdir()
    (programs.folder / "celeryconfig.py").write_text(
        'broker_transport_options = {"data_folder_in": "broker", "data_folder_out": "broker"}\n'
    )
    settings = {"CELERY_BROKER_URL": "filesystem://", "CELERY_CONFIG_MODULE": "celeryconfig"}
    send = f"import tasks\nfor _ in range({tasks}): tasks.settle.delay()"
    programs.start("-c", send, **settings).finish()
    return programs.start(
        *("-m", "celery", "-A", "tasks", "worker", "--concurrency=2", "--loglevel=INFO", option),
        **settings,
    )


@pytest.mark.parametrize("option", ["--pool=prefork", "--pool=threads", "--max-tasks-per-child=1"])
def test_celery(programs, option):
    """tasks.py"""
    worker = start_celery(programs, option, tasks=4)
    worker.expect("succeeded", 4)
    # With this broker, Celery 5.7's shutdown can hang after it has replaced a child, also without
    # coord. The child is killed when the thread that forked it ends, and may hold the queue's lock.
    output = worker.terminate() if option.startswith("--pool") else worker.output()
    assert len(set(re.findall(rf"{WORKING} (\d+)", output))) == 4
    assert "Traceback" not in output


def test_the_recipes_survive_an_outage_in_the_middle_of_a_job(tmp_path, monkeypatch):
    leases = dict(re.findall(r"^coordctl group create (\w+) --lease (\w+)$", PAGE, re.M))
    leases |= dict.fromkeys(("web", "site"), leases["payments"])
    # Each recipe gets a group of its own, and a job that ignores `stop`.
    groups = {"gunicorn.conf.py": "web", "mysite/background.py": "site", "jobs.py": "payments"}
    settings = "".join(f'[[group]]\nname = "{name}"\nlease = "{leases[name]}"\n' for name in leases)
    (tmp_path / "mysite").mkdir()
    for name, source in RECIPES.items():
        source = source.replace('"payments"', f'"{groups.get(name)}"')
        (tmp_path / name).write_text(source.replace("print(f", "__import__('long').job(f"))
    with (
        coord.testing.Cluster(nodes=1, groups=[], settings=settings) as cluster,
        Programs(tmp_path, cluster.endpoints) as programs,
    ):
        (tmp_path / "long.py").write_text(LONG_JOB)
        complete_django(programs, monkeypatch)
        servers = [
            start_gunicorn(programs, "gunicorn.conf.py", 0, DEMO_APP),
            start_gunicorn(programs, "mysite/gunicorn_hooks.py", 0, "mysite.wsgi"),
            programs.start("jobs.py", "a", JOBS_DATABASE_URL="sqlite:///jobs.db"),
            start_celery(programs, "--pool=threads", tasks=1),
        ]
        for server in servers:
            server.expect(WORKING)
        node = cluster._local.nodes["n1"].process
        node.send_signal(signal.SIGSTOP)
        (tmp_path / "outage").touch()
        time.sleep(OUTAGE_S)
        node.send_signal(signal.SIGCONT)
        for server in servers:
            server.expect("outlasted its first lease")
            assert "status 70" not in server.output()


def test_the_testing_helpers(programs):
    # Without --basetemp, it would end by deleting earlier runs' files, which can take minutes.
    pytest_run = programs.start("-m", "pytest", "--basetemp=temporary", "test_service.py")
    assert "2 passed" in pytest_run.finish()

"""What the work starts is found beside other tools' wrappers, wherever the code is installed."""

import asyncio
import contextvars
import importlib
import shutil
import subprocess
import sys
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, asynccontextmanager
from functools import partialmethod
from unittest import mock

import pytest

import coord.testing
from coord.client.callbacks.tracking import warn_once
from coord.system.logqueue import sdk_queue
from tests.support.waiting import until

pytestmark = pytest.mark.filterwarnings("ignore:to stop the work")

HELPER = """
import asyncio, subprocess, threading

def task(stack):
    started = asyncio.create_task(asyncio.sleep(600))
    stack.callback(started.cancel)
    return started

def thread(stack):
    stop = threading.Event()
    stack.callback(stop.set)
    threading.Thread(target=stop.wait).start()

def process(stack):
    stack.enter_context(subprocess.Popen(["cat"], stdin=subprocess.PIPE))
"""
VERSIONED = HELPER + "__version__ = '1.0'"
OWN_VERSION = HELPER + "from shop import __version__"
LAZY_VERSION = f"""{HELPER}
def __getattr__(name):
    raise ImportError("no metadata") if name == "__version__" else AttributeError(name)
"""


def helpers(file):
    exec(compile(HELPER, file, "exec"), names := {"__name__": "helpers"})
    return names


OWN, LIBRARY = helpers("own.py"), helpers("/lib/site-packages/library.py")


@asynccontextmanager
async def promoted(start, module=__name__, **options):
    """The work calls `start` with an ExitStack, which stops what it has started."""

    async def work(grant):
        results.append(start(stack))

    results, work.__module__ = [], module
    async with coord.testing.Member("payments", "a", **options) as member:
        running = asyncio.create_task(member.run_while_primary(work))
        with ExitStack() as stack:
            await member.promote()
            await until(lambda: results)
            yield member, results[0]
    await running


def function(original):
    return lambda first, *rest, **keywords: original(first, *rest, **keywords)


def spy(original):
    return mock.Mock(wraps=original)


def autospec(original):
    return mock.create_autospec(original, side_effect=original)


def bound_later(original):
    return partialmethod(function(original))


def subclass(original):
    return type("Traced", (original,), {"start": function(original.start)})


@pytest.mark.slow
@pytest.mark.parametrize("order", ["before", "after", "removed"])
@pytest.mark.parametrize(
    ("kind", "owner", "name", "wrap"),
    [
        *(("task", asyncio, "create_task", wrap) for wrap in (function, spy, autospec)),
        ("task", asyncio.BaseEventLoop, "create_task", function),
        ("task", None, "create_task", function),
        *(("thread", threading.Thread, "start", one) for one in (function, autospec, bound_later)),
        *(("thread", threading, "Thread", wrap) for wrap in (subclass, spy)),
        ("process", subprocess.Popen, "__init__", function),
        ("process", subprocess, "Popen", spy),
    ],
)
async def test_another_wrapper_does_not_change_the_owner(kind, owner, name, wrap, order, caplog):
    owner = owner or asyncio.get_running_loop()

    def patch():
        patches.enter_context(mock.patch.object(owner, name, wrap(getattr(owner, name))))

    def start(stack):
        if order != "before":
            patch() if order == "after" else patches.close()
        LIBRARY[kind](stack)
        OWN[kind](stack)

    with ExitStack() as patches:
        if order != "after":
            patch()
        async with promoted(start) as (member, _):
            await member.demote(wait=False)
            await until(lambda: "own.py" in caplog.text)
    assert caplog.text.count("to stop the work") == 1


async def test_objects_and_the_functions_that_others_wrap_are_left_alone():
    loop, thread = asyncio.get_running_loop(), threading.Thread()
    attributes = set(vars(loop))
    async with promoted(lambda _: thread.start()):
        assert (set(vars(loop)), loop.get_task_factory()) == (attributes, None)
        assert "run" not in vars(thread)
        for method in threading.Thread.start, ThreadPoolExecutor.submit, subprocess.Popen.__init__:
            assert not method.__globals__["__name__"].startswith("coord")


@pytest.mark.parametrize(
    "missing", ["", "subprocess.Popen._execute_child", "concurrent.futures.process._WorkItem"]
)
async def test_a_python_that_lacks_a_wrapped_function_is_reported(missing, monkeypatch, caplog):
    warn_once.cache_clear()
    if missing:
        monkeypatch.delattr(missing)
    for _ in range(2):
        async with promoted(OWN["task"]) as (member, task):
            await member.demote()
            assert task.cancelled()
    assert caplog.text.count("coord cannot track") == bool(missing)


def record(folder, *names):
    return {f"{folder}/a_{names[0]}-1.dist-info/RECORD": "".join(f"{n}.py,,\n" for n in names)}


def declared(folder, is_library):
    return {f"{folder}/aid.py": f"{HELPER}__coord_library__ = {is_library}"}


def project(folder, *markers):
    return dict.fromkeys([f"{folder}/pyproject.toml", *markers], "")


SITE = "site-packages"
LAYOUTS = {
    # Whether the helper is the application's, the work's folder, its folder and name, other files.
    "beside the work": (True, "app", "app", "aid", {"app/aid.py": VERSIONED, "app/setup.py": ""}),
    "on the path": (True, "app", "common", "aid", {}),
    "same project": (True, "app/bin", "app/src", "aid", project("app")),
    "same repository": (True, "app", "x/src", "aid", project("x", ".git")),
    "same workspace": (True, "app", "x", "aid", project("x", "uv.lock") | {"x/aid.py": VERSIONED}),
    "own lock file": (True, "app", "x", "aid", project("x", ".git", "x/uv.lock")),
    "same zip file": (True, "app.zip", "app.zip", "aid", {}),
    "same distribution": (True, SITE, SITE, "aid", record(SITE, "shop", "aid")),
    "same target": (True, "deps", "deps", "aid", record("deps", "shop", "aid")),
    "about vendors": (True, "app", "app", "aid.vendor.sync", {}),
    "own version": (True, "app", "common", "aid", {"common/aid.py": OWN_VERSION}),
    "vendor's client": (True, "app", "app", "aid.vendor.x", {"app/aid/vendor/x.py": OWN_VERSION}),
    "version that raises": (True, "app", "x", "aid", {"x/aid.py": LAZY_VERSION}),
    "declared as own": (True, "app", SITE, "aid", declared(SITE, False)),
    "declared as a library": (False, "app", "app", "aid", declared("app", True)),
    "deleted directory": (False, "app", "deps", "aid", {}),
    "zipapp": (False, "app.zip", "app.zip", "aid", record("app.zip", "aid")),
    "target with the work": (False, "x", "x", "aid", record("x", "shop") | record("x", "aid")),
    "installed": (False, SITE, SITE, "aid", record(SITE, "shop")),
    "target": (False, "app", "app/x", "aid", record("app/x", "aid")),
    "target beside the work": (False, "app", "app", "aid", record("app", "aid")),
    "editable": (False, "app", "x/src", "aid", project("x")),
    "submodule": (False, "app", "x", "aid", project("x", ".git", "x/.git")),
    "vendored project": (False, "app", "vendor/x", "aid", project("vendor/x", ".git")),
    "copied into a repository": (False, "app", "x", "aid", {"x/aid.py": VERSIONED, ".git": ""}),
    "zip file": (False, "app", "x.zip", "aid", {}),
    "vendored folder": (False, "app", "app/vendor", "aid", {}),
    "vendored package": (False, "app", "app", "aid._vendor.pool", {}),
    "vendored version": (False, "app", "app", "aid.vendor.x", {"app/aid/vendor/x.py": VERSIONED}),
    "copied": (False, "app", "app/x", "aid", {"app/x/aid.py": VERSIONED}),
}


@pytest.mark.slow
@pytest.mark.parametrize("layout", LAYOUTS)
async def test_only_the_applications_task_is_cancelled(layout, tmp_path, monkeypatch, caplog):
    is_own, home, root, name, more = LAYOUTS[layout]
    helper = f"{root}/{name.replace('.', '/')}.py"
    for path, text in {f"{home}/shop.py": "__version__ = '7'", helper: HELPER, **more}.items():
        file = tmp_path / path.replace(".zip", "")
        file.parent.mkdir(parents=True, exist_ok=True)
        file.write_text(text)
    if root.endswith(".zip"):
        shutil.make_archive(tmp_path / root[:-4], "zip", tmp_path / root[:-4])
    monkeypatch.setattr(sys, "path", [str(tmp_path / home), str(tmp_path / root), *sys.path])
    if layout == "deleted directory":
        (tmp_path / "current").mkdir()
        monkeypatch.chdir(tmp_path / "current")
        (tmp_path / "current").rmdir()
    try:
        importlib.import_module("shop")
        for _ in range(2):
            async with promoted(importlib.import_module(name).task, "shop") as (member, task):
                await member.demote()
                assert task.cancelled() == is_own
        sdk_queue.flush(30)
        assert caplog.text.count(f"{helper} for a library") == (not is_own and root != SITE)
    finally:
        for module in [one for one in sys.modules if one.split(".")[0] in ("shop", "aid")]:
            del sys.modules[module]


async def test_a_cancelled_helper_is_named_with_its_line_and_the_remedy(caplog):
    async with promoted(OWN["task"]) as (member, _):
        notice = r"cancels the task sleep \(started at own.py:5\).*Context\(\).run.*track_work"
        with pytest.warns(RuntimeWarning, match=notice) as warned:
            await member.demote()
        assert str(warned.pop(RuntimeWarning).message) in caplog.text


async def test_a_demotion_that_times_out_names_the_helper(monkeypatch, caplog):
    async with promoted(OWN["process"]) as (member, _):
        await member.demote(wait=False)
        await until(lambda: "own.py" in caplog.text)
        monkeypatch.setattr("coord.testing.controls.TIMEOUT_S", 0.01)
        with pytest.raises(TimeoutError, match=r"waits for process \d+ \(started at own.py:15"):
            await member.demote()


@pytest.mark.parametrize("kind", ["task", "thread", "process"])
@pytest.mark.parametrize("track_work", [True, False])
async def test_either_remedy_lets_a_helper_outlive_the_term(kind, track_work, caplog):
    def start(stack):
        return contextvars.Context().run(OWN[kind], stack) if track_work else OWN[kind](stack)

    async with promoted(start, track_work=track_work) as (member, task):
        await member.demote()
        assert not (task and task.done())
    assert "to stop the work" not in caplog.text


async def test_the_remedy_for_a_coroutine_lets_its_job_outlive_the_term():
    def start(stack):
        stack.callback((stop := threading.Event()).set)
        return contextvars.Context().run(asyncio.create_task, asyncio.to_thread(stop.wait))

    async with promoted(start) as (member, task):
        await member.demote()
        assert not task.done()


async def test_work_that_stops_what_it_has_started_gets_no_warning(caplog, monkeypatch):
    async def work(grant):
        async with asyncio.TaskGroup() as tasks:
            tasks.create_task(asyncio.sleep(600))
            await coord.run_blocking(lambda stop: stop.wait())

    monkeypatch.setattr("coord.client.callbacks.scope.NOTICE_S", 30)
    async with coord.testing.Member("payments", "a") as member:
        running = asyncio.create_task(member.run_while_primary(work))
        await member.promote()
        await member.demote()
    await running
    assert "to stop the work" not in caplog.text

"""A service with Sentry and OpenTelemetry, which it sets up `before` or `after` its work begins.

Its work starts one of everything. Threads, jobs and processes go on until the file `stop-TERM`
exists. The SDK has to name each line that ends in "# tracked", and no other.
"""

import asyncio
import os
import signal
import subprocess
import sys
import threading
import time
from concurrent.futures import ThreadPoolExecutor

import pool_library
import sentry_sdk
import uvloop
from opentelemetry import trace
from opentelemetry.instrumentation.asyncio import AsyncioInstrumentor
from opentelemetry.instrumentation.threading import ThreadingInstrumentor
from opentelemetry.sdk.trace import TracerProvider
from sentry_sdk.integrations.asyncio import AsyncioIntegration

import coord.sync

STYLE, ORDER, GROUP = sys.argv[1:]
tracer = TracerProvider().get_tracer("service")
pool = ThreadPoolExecutor()
kept = []


def say(line):
    os.write(1, f"{line}\n".encode())


class Printer(sentry_sdk.Transport):
    def capture_envelope(self, envelope):
        if event := envelope.get_event():
            say(f"reported {event.get('message')} in term {event.get('tags', {}).get('term')}")


def set_up_tools():
    if sentry_sdk.is_initialized():
        return
    if STYLE == "asyncio":
        asyncio.get_running_loop().set_task_factory(getattr(asyncio, "eager_task_factory", None))
    sentry_sdk.init(
        dsn="http://key@127.0.0.1/1",
        transport=Printer,
        integrations=[] if STYLE == "sync" else [AsyncioIntegration()],
        auto_enabling_integrations=False,  # They import every framework that is installed.
    )
    AsyncioInstrumentor().instrument()
    ThreadingInstrumentor().instrument()


def command(term):
    return ["sh", "-c", f"until [ -e stop-{term} ]; do sleep 0.05; done"]


def block(term):
    sentry_sdk.capture_message("a thread")
    while not os.path.exists(f"stop-{term}"):
        time.sleep(0.05)


def in_thread(term):
    kept.append(subprocess.Popen(command(term)))  # tracked
    block(term)


def in_job(term):
    sentry_sdk.capture_message(trace.get_current_span().name)
    threading.Thread(target=block, args=[term]).start()  # tracked
    block(term)


def blocking_work(grant, stop=None):
    set_up_tools()
    sentry_sdk.set_tag("term", grant.term)
    pool_library.connect()
    with tracer.start_as_current_span("the span"):
        threading.Thread(target=in_thread, args=[grant.term]).start()  # tracked
        pool.submit(in_job, grant.term)  # tracked
    if stop:
        say(f"working in term {grant.term}")
        stop.wait()


async def work(grant):
    blocking_work(grant)
    kept.append(await asyncio.wait_for(pool_library.connect_async(), 60))
    kept.append(asyncio.create_task(asyncio.sleep(600)))  # tracked
    kept.append(asyncio.ensure_future(asyncio.sleep(600)))  # tracked
    child = asyncio.create_subprocess_exec(*command(grant.term))
    kept.append(await asyncio.gather(child))  # tracked
    say(f"working in term {grant.term}")
    await asyncio.Event().wait()


async def main():
    if ORDER == "before":
        set_up_tools()
    async with coord.Member(GROUP, "a") as member:
        loop = asyncio.get_running_loop()
        loop.add_signal_handler(signal.SIGTERM, lambda: loop.create_task(member.close()))
        await member.run_while_primary(work)


if STYLE == "sync":
    if ORDER == "before":
        set_up_tools()
    with coord.sync.Member(GROUP, "a") as member:
        signal.signal(signal.SIGTERM, lambda *_: member.close())
        member.run_while_primary(blocking_work)
else:
    (uvloop.run if STYLE == "uvloop" else asyncio.run)(main())

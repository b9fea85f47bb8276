"""Runs Java programs beside real nodes."""

import asyncio
import re
import signal
from asyncio.subprocess import PIPE, STDOUT
from contextlib import AsyncExitStack

import pytest

import coord
from coord.api.v1 import admin_pb2
from coord.daemon.local import LocalCluster
from tests.support.cluster.failsafe import admin
from tests.support.java.build import build_jars, java
from tools.polling import eventually

GROUP = '[[group]]\nname = "payments"\n'
LONG_LEASE = '[timing]\nlease_default = "50s"\n'
TERMINATED = 128 + signal.SIGTERM


@pytest.fixture(scope="module")
def jars(tmp_path_factory):
    return build_jars(tmp_path_factory.mktemp("jars"))


@pytest.fixture
async def stack():
    async with AsyncExitStack() as stack:
        yield stack


@pytest.fixture
def start(stack):
    async def start(cluster, *arguments, prefix=(), cwd=None, **variables):
        variables.setdefault("COORD_ENDPOINTS", ",".join(cluster.endpoints))
        variables["PATH"] = "/usr/bin:/bin"
        process = await asyncio.create_subprocess_exec(
            *prefix,
            *java(*arguments),
            cwd=cwd,
            env=variables,
            stdin=PIPE,
            stdout=PIPE,
            stderr=STDOUT,
        )
        stack.push_async_callback(process.wait)
        stack.callback(lambda: process.returncode is None and process.kill())
        return process

    return start


async def until_printed(process, text):
    """Returns the term in that line, or 0."""
    async with asyncio.timeout(90):
        async for line in process.stdout:
            print(process.pid, line.decode(), end="")
            if re.search(text, line.decode()):
                return int((re.findall(rb"term[ =](\d+)", line) or [0])[0])
    raise AssertionError(f"it exited without printing {text!r}")


async def until_recorded(cluster, causes, evidence=""):
    async def is_recorded():
        request = admin_pb2.ListTransitionsRequest(group="payments")
        history = (await admin(cluster, "ListTransitions", request)).transitions
        print([(one.cause, one.evidence) for one in history])
        return any(one.cause in causes.split() and evidence in one.evidence for one in history)

    await eventually(is_recorded)


async def one_node(stack, tmp_path, settings):
    return await stack.enter_async_context(LocalCluster(tmp_path, nodes=1, settings=settings))


async def standby(stack, cluster):
    member = coord.Member(endpoints=cluster.endpoints, group="payments", member="python")
    await stack.enter_async_context(member)
    await eventually(member.lease_left_ms)
    return member


def switch_over(cluster, to="python"):
    return admin(cluster, "Switchover", admin_pb2.SwitchoverRequest(group="payments", to=to))


def extended(*values):
    return pytest.param(*values, marks=pytest.mark.extended)

"""A router that hears from no node, and real agents whose programs also answer as standbys."""

import asyncio
import signal
from contextlib import AsyncExitStack

import pytest

from coord.api.v1 import admin_pb2
from coord.daemon.local import LocalCluster
from coord.router.role_query import ServerRole, ask_role
from tests.support.agent.group import AgentGroup
from tests.support.cluster.failsafe import admin, group, until_ready
from tests.support.link import Link
from tests.support.router import Caller, RouterProcess, Service, calling, post, until_answers
from tools.polling import eventually

pytestmark = [pytest.mark.slow, pytest.mark.needs("haproxy")]

AGENT_TOML = """
[member]
group = "payments"
id = "{name}"
address = "{address}"
[agent]
state = "state"
[process]
command = "sleep 600"
run = "always"
[hooks]
on_promote = "true"
on_demote = "true"
"""


class Payments(AsyncExitStack):
    """The primary `a`, whose address is a host name, the standby `b`, and a router."""

    async def start(self, folder, settings):
        self.cluster = LocalCluster(folder, nodes=1, settings=settings)
        await self.enter_async_context(self.cluster)
        self._agents = AgentGroup(folder, self.cluster.endpoints, "payments")
        self.push_async_callback(self._agents.close)
        self.service, self.a = await self._add("a", "localhost")
        await self.a.until(role="primary")
        _, b = await self._add("b", "127.0.0.1")
        await b.until(role="standby")
        self.link = self.enter_context(Link(self.cluster.endpoints[0]))
        self.router = RouterProcess(
            self.cluster,
            self.cluster.spare_ports[0],
            *("--no-discover", "--hold-timeout", "1s"),
            endpoints=[self.link.address],
        )
        await self.enter_async_context(self.router)
        await until_answers(self.router.port, "a")

    async def switch_to(self, name):
        request = admin_pb2.SwitchoverRequest(group="payments", to=name)
        await admin(self.cluster, "Switchover", request)

    async def _add(self, name, host):
        service = await Service(name).listen()
        self.push_async_callback(service.close)
        settings = AGENT_TOML.format(name=name, address=f"{host}:{service.port}")
        return service, await self._agents.start(name, settings)


async def test_callers_are_held_while_the_last_known_primary_is_a_standby(tmp_path):
    async with Payments() as payments:
        await payments.start(tmp_path, group(limit="off"))
        router, caller = payments.router, Caller(payments.router.port)
        payments.callback(caller.close)
        payments.link.cut()
        await eventually(lambda: not router.is_registered)
        assert await caller.post() == "a"

        in_flight = asyncio.create_task(post(router.port, "/slow"))
        await eventually(lambda: "/slow" in payments.service.executed)
        await payments.switch_to("b")
        await router.until_logged("no longer primary")
        assert await in_flight in (502, "closed")
        assert (await caller.post(), await post(router.port)) == (503, 503)

        executed = len(payments.service.executed)
        router.process.kill()
        await router.process.wait()
        await router.start()
        await router.until_logged("listening on")
        async with calling(router.port):
            await router.until_logged("no longer primary")
        assert len(payments.service.executed) == executed

        await payments.switch_to("a")
        await until_answers(router.port, "a")


async def test_a_primary_in_failsafe_mode_keeps_its_callers_through_a_reload(tmp_path):
    async with Payments() as payments:
        await payments.start(tmp_path, group(lease="3s"))
        await until_ready(payments.cluster, successors=2)
        async with calling(payments.router.port) as outcomes:
            await payments.cluster.kill("n1")
            before = await payments.a.until(failsafe="active")
            payments.a.process.send_signal(signal.SIGHUP)

            async def is_reloaded():
                return (await payments.a.status()).get("agent") not in (None, before["agent"])

            async def is_primary():
                return (
                    await ask_role("payments/a", payments.service.address, 0.5)
                    == ServerRole.PRIMARY
                )

            await eventually(is_reloaded)
            await eventually(is_primary)
        assert set(outcomes.values()) == {"a"}
        assert "no longer primary" not in payments.router.log()

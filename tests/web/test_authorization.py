"""Every route is either a probe or subject to the rpcs' role table and rate limit."""

import re

import pytest

from coord.api.v1 import admin_pb2
from coord.errors import TooMuch
from coord.server.rpc import auth
from coord.web import sessions
from tests.support.web.browser import Browser

PROBES = {
    "/healthz",
    "/readyz",
    "/primary/{group}",
    "/primary/{group}/{member}",
    "/standby/{group}/{member}",
}
WRITES = {("POST", "/v1/session"), ("DELETE", "/v1/session"), ("POST", "/v1/do/{method}")}
READS = {"GET", "HEAD", "OPTIONS"}
VERA = {"Authorization": "Bearer vera's token"}


def list_routes(port):
    return {(route.method, route.resource.canonical) for route in port.server.routes}


async def request_status(port, method, template, **headers):
    path = re.sub(r"\{\w+\}", "x", template)
    async with port.client.request(method, path, headers=headers) as response:
        return response.status


def use_up_rate_limit(port, monkeypatch, name):
    monkeypatch.setattr(auth, "CALLS_PER_S", 0)
    caller = port.authorizer.authenticate_page(f"{name}'s token", None)
    with pytest.raises(TooMuch):  # noqa: PT012
        while True:
            port.authorizer.authorize(sessions.SERVICE + "GetStatus", caller)


async def test_only_probes_answer_without_credentials(serving):
    async with serving(closed=True) as port:
        routes = list_routes(port)
        open_paths = {r[1] for r in routes if await request_status(port, *r) != 401}
        assert open_paths == PROBES
        assert not port.api.requests


async def test_every_page_counts_against_its_callers_rate_limit(serving, monkeypatch):
    async with serving(closed=True) as port:
        use_up_rate_limit(port, monkeypatch, "vera")
        routes = list_routes(port)
        unlimited = {r[1] for r in routes if await request_status(port, *r, **VERA) != 429}
        assert unlimited == PROBES
        assert (await port.get("/v1/status", Authorization="Bearer otto's token"))[0] == 200


@pytest.mark.slow
async def test_reading_routes_call_only_rpcs_that_a_viewer_may_call(serving):
    async with serving() as port:
        routes = list_routes(port)
        assert {route for route in routes if route[0] not in READS} == WRITES
        for route in routes - WRITES:
            await request_status(port, *route)
        rights = {
            auth.RPC_PERMISSIONS[sessions.SERVICE + method] for method, _ in port.api.requests
        }
        assert rights == {auth.Permission.READ}


async def test_every_rpc_is_refused_as_an_action_of_a_viewer_or_an_unknown_caller(serving):
    async with serving() as port, Browser(port) as unknown, Browser(port) as viewer:
        await viewer.sign_in("vera")
        for method in admin_pb2.DESCRIPTOR.services_by_name["AdminService"].methods_by_name:
            statuses = [(await b.fetch(f"/v1/do/{method}", {}))[0] for b in (unknown, viewer)]
            assert statuses == ([401, 403] if method in sessions.ACTIONS else [400, 400]), method
        assert not port.api.requests


async def test_actions_count_against_the_operators_rate_limit(serving, monkeypatch):
    async with serving() as port, Browser(port) as page:
        await page.sign_in("otto")
        use_up_rate_limit(port, monkeypatch, "otto")
        for method in sessions.ACTIONS:
            assert (await page.fetch(f"/v1/do/{method}", {}))[0] == 429
            assert page.headers["Retry-After"] == "1"
        assert not port.api.requests


async def test_a_viewer_cannot_sign_an_operator_out(serving, monkeypatch):
    monkeypatch.setattr(sessions, "SESSIONS_MAX", 4)
    async with serving() as port, Browser(port) as operator, Browser(port) as viewer:
        await operator.sign_in("otto")
        for _ in range(8):
            await viewer.sign_in("vera")
        assert (await operator.fetch("/v1/session", method="GET"))[1]["signed_in"]

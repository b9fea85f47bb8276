"""Operator sign-in and actions, and their protection against other users and other sites."""

import ssl
from pathlib import Path
from typing import Any

import aiohttp
import pytest

from coord.api.v1 import admin_pb2
from coord.config.access import Access, Role
from coord.config.certs import create_authority, issue
from coord.config.tls import TlsIdentity
from coord.errors import PermissionDenied, Unauthenticated
from coord.server.rpc.auth import Authorizer
from coord.system import SystemClock
from coord.web.app import start_http
from coord.web.sessions import OperatorSessions
from tests.support.web.browser import Browser
from tests.support.web.fake_node import FakeApi, FakeNode
from tools.sim.env.rng import SimRandomSource

PAUSE = {"group": "payments", "reason": "upgrade"}


async def test_operator_signs_in_acts_as_the_audited_actor_and_signs_out(serving: Any) -> None:
    async with serving() as port, Browser(port) as page:
        port.api.responses["Pause"] = admin_pb2.PauseResponse()
        assert (await page.fetch("/v1/do/Pause", PAUSE))[0] == 401
        assert "WWW-Authenticate" not in page.headers, "the browser would show its own prompt"
        status, reply = await page.sign_in("otto")
        assert (status, reply["name"], reply["role"]) == (200, "otto", "operator")
        assert "Pause" in reply["may"]
        cookie = page.headers["Set-Cookie"]
        assert "HttpOnly" in cookie
        assert "Secure" not in cookie
        assert "SameSite=Strict" in cookie

        assert (await page.fetch("/v1/do/Pause", PAUSE))[0] == 200
        method, request = port.api.requests[-1]
        assert (method, port.api.actors[-1]) == ("Pause", "otto")
        assert admin_pb2.PauseRequest.FromString(request).reason == "upgrade"

        assert (await page.fetch("/v1/session", method="GET"))[1]["signed_in"]
        await page.fetch("/v1/session", method="DELETE")
        assert not (await page.fetch("/v1/session", method="GET"))[1]["signed_in"]
        assert (await page.fetch("/v1/do/Pause", PAUSE))[0] == 401


async def test_viewer_cannot_act_and_unknown_token_cannot_sign_in(serving: Any) -> None:
    async with serving() as port, Browser(port) as page:
        assert (await page.sign_in("vera"))[1]["may"] == []
        status, reply = await page.fetch("/v1/do/Pause", PAUSE)
        assert status == 403
        assert "'vera' has the role viewer" in reply["error"]["message"]
        assert (await page.sign_in("eve"))[0] == 403
        assert (await page.fetch("/v1/session", {}))[0] == 403
        assert port.api.requests == []


async def test_another_sites_page_can_do_nothing_with_the_cookie(serving: Any) -> None:
    async with serving() as port, Browser(port) as page:
        await page.sign_in("otto")
        for headers in (
            {"Origin": "https://evil.example"},
            {"Origin": "http://127.0.0.1:1"},
            {"Origin": "null"},
            {"Origin": ""},
            {"Content-Type": "text/plain"},
        ):
            assert (await page.fetch("/v1/do/Pause", PAUSE, **headers))[0] in (400, 403), headers
        assert port.api.requests == []


async def test_unsupported_actions_and_malformed_bodies_are_rejected(serving: Any) -> None:
    async with serving() as port, Browser(port) as page:
        await page.sign_in("otto")
        for path, body in (
            ("Backup", {}),
            ("DeleteGroup", {"name": "payments"}),
            ("Pause", {"grup": "payments"}),
            ("Pause", ["payments"]),
            ("Pause", {"group": "\ud800"}),
            ("Pause", {"group": 7, "duration": [None]}),
            ("Pause", b"[" * 2000 + b"]" * 2000),
            ("Pause", b"\xff"),
        ):
            assert (await page.fetch(f"/v1/do/{path}", body))[0] == 400, body
        for token in (7, None, "\ud800", ["x"], "x" * 3000):
            assert (await page.fetch("/v1/session", {"token": token}))[0] in (400, 403), token
        assert port.api.requests == []


async def test_insecure_node_allows_loopback_but_not_dns_rebinding(
    serving: Any,
) -> None:
    async with serving(insecure=True) as port, Browser(port) as page:
        assert (await page.fetch("/v1/session", {}))[1]["role"] == "admin"
        evil = f"rebound.example:{port.server.port}"
        headers = {"Host": evil, "Origin": f"http://{evil}"}
        status, reply = await page.fetch("/v1/session", {}, **headers)
        assert status == 403
        assert "not as 'rebound.example'" in reply["error"]["message"]


async def test_client_certificate_signs_in_without_a_token(tmp_path: Path) -> None:
    ca = create_authority(tmp_path)
    paths = [*issue(tmp_path, "n1", hosts=["127.0.0.1"]), *issue(tmp_path, "otto", kind="client")]
    files = [ca, *paths[:2]]
    identity = TlsIdentity(*files, *(path.read_bytes() for path in files))
    authorizer = Authorizer(SystemClock(), ["n1"], [Access(name="otto", role=Role.OPERATOR)])
    sessions = OperatorSessions(
        authorizer, FakeApi(), SystemClock(), SimRandomSource("pages"), host=""
    )
    server = await start_http(
        FakeNode(),
        address="127.0.0.1:0",
        call=FakeApi(),
        tls=identity.http_context(request_cert=True),
        authenticate=authorizer.authenticate_page,
        sessions=sessions,
    )
    root = f"https://127.0.0.1:{server.port}"
    statuses = []
    for credentials in (paths[2:], []):
        context = ssl.create_default_context(cafile=str(ca))
        if credentials:
            context.load_cert_chain(*credentials)
        async with aiohttp.ClientSession(connector=aiohttp.TCPConnector(ssl=context)) as browser:
            async with browser.get(root) as response:
                statuses.append(response.status)
            async with browser.post(
                f"{root}/v1/session", json={}, headers={"Origin": root}
            ) as response:
                statuses.append(response.status)
                assert credentials == [] or (await response.json())["name"] == "otto"
                assert credentials == [] or "Secure" in response.headers["Set-Cookie"]
    await server.close()
    assert statuses == [200, 200, 401, 401]


def test_revoked_role_takes_effect_immediately() -> None:
    authorizer = Authorizer(SystemClock(), ["n1"], [Access(name="otto", role=Role.OPERATOR)])
    certificate = {"subjectAltName": (("URI", "coord:client:otto"),), "subject": ()}
    resolve = authorizer.caller_resolver("", certificate)
    assert resolve().role is Role.OPERATOR
    with pytest.raises(PermissionDenied):
        authorizer.caller_resolver("", {"subject": ((("commonName", "eve"),),)})
    with pytest.raises(Unauthenticated):
        authorizer.authenticate_page("\udcff", None)  # A header value that is not UTF-8.
    authorizer.set_access([])
    with pytest.raises(PermissionDenied):
        resolve()


async def test_the_cookie_is_secure_if_only_a_proxy_has_tls(serving: Any) -> None:
    async with serving() as port, Browser(port) as page:
        origin = page.root.replace("http:", "https:")
        await page.fetch("/v1/session", {"token": "otto's token"}, Origin=origin)
        assert "Secure" in page.headers["Set-Cookie"]

"""Authentication by token and certificate, role permissions and rate limits."""

from pathlib import Path
from typing import Any

import grpc
import pytest

from coord.api.v1 import admin_pb2, admin_pb2_grpc, discovery_pb2, member_pb2, member_pb2_grpc
from coord.client.transport.channel import error_of
from coord.config.access import Access, Role, token_digest
from coord.config.certs import create_authority, issue
from coord.config.tls import TlsIdentity
from coord.errors import InvalidArgument, TooMuch
from coord.server.rpc.auth import CALLS_BURST, RPC_PERMISSIONS, Authorizer
from coord.server.rpc.transport import server_credentials
from tests.support.server.calls import code
from tests.support.server.member_stream import SessionClient
from tests.support.server.one_node import OneNode

ENTRIES = [
    Access(name=name, role=role, groups=groups, token_sha256=token_digest(name))
    for name, role, groups in (
        ("vera", Role.VIEWER, ()),
        ("gateway", Role.MEMBER, ("payments",)),
        ("ledger", Role.MEMBER, ("ledger",)),
        ("otto", Role.OPERATOR, ()),
        ("ada", Role.ADMIN, ()),
    )
]


def make_authorizer(node: OneNode) -> Authorizer:
    return Authorizer(node.clock, ["n1", "n2"], ENTRIES)


def token(name: str) -> dict[str, Any]:
    return {"metadata": (("authorization", f"Bearer {name}"),)}


class AuthenticatedMember(SessionClient):
    """A member that sends a token."""

    def __init__(self, members: member_pb2_grpc.MemberServiceStub, name: str) -> None:
        super().__init__(members)
        self.call.cancel()
        self.call = members.Session(**token(name))


def test_every_rpc_has_a_permission() -> None:
    services = [
        service
        for file in (admin_pb2, discovery_pb2, member_pb2)
        for service in file.DESCRIPTOR.services_by_name.values()
    ]
    rpcs = {f"/{s.full_name}/{method.name}" for s in services for method in s.methods}
    assert rpcs == set(RPC_PERMISSIONS)


async def test_each_role_has_only_its_permissions(serving: Any, one_node: Any) -> None:
    node = one_node()
    async with serving(node, authorizer=make_authorizer(node)) as env:
        allowed = {
            name: [
                await code(call(request, **token(name))) is not grpc.StatusCode.PERMISSION_DENIED
                for call, request in (
                    (env.admin.GetStatus, admin_pb2.GetStatusRequest()),
                    (env.members.Witness, member_pb2.WitnessRequest(group="payments")),
                    (env.admin.Pause, admin_pb2.PauseRequest(group="payments")),
                    (env.admin.Backup, admin_pb2.BackupRequest()),
                )
            ]
            for name in ("vera", "gateway", "otto", "ada")
        }
    assert allowed == {
        "vera": [True, False, False, False],
        "gateway": [True, True, False, False],
        "otto": [True, False, True, False],
        "ada": [True, True, True, True],
    }


async def test_calls_without_a_known_token_are_unauthenticated(serving: Any, one_node: Any) -> None:
    node = one_node()
    async with serving(node, authorizer=make_authorizer(node)) as env:
        get_status = env.admin.GetStatus
        for credentials_sent in ({}, token("eve"), {"metadata": (("authorization", "ada"),)}):
            call = get_status(admin_pb2.GetStatusRequest(), **credentials_sent)
            assert await code(call) is grpc.StatusCode.UNAUTHENTICATED


async def test_a_member_joins_its_own_groups_only(serving: Any, one_node: Any) -> None:
    node = one_node()
    node.create("payments")
    async with serving(node, authorizer=make_authorizer(node)) as env:
        await AuthenticatedMember(env.members, "gateway").join("payments", "a")
        outsider = AuthenticatedMember(env.members, "ledger")
        request = member_pb2.Open(group="payments", member="b", request_id="b")
        await outsider.send(open=request)
        assert "may be a member of ledger" in (await outsider.read("open_failed")).message
        assert [session.identity for session in node.state.sessions.values()] == ["gateway"]


async def test_a_session_cannot_be_used_by_another_identity(serving: Any, one_node: Any) -> None:
    node = one_node()
    node.create("payments")
    async with serving(node, authorizer=make_authorizer(node)) as env:
        opened = await AuthenticatedMember(env.members, "gateway").join("payments", "a")
        thief = AuthenticatedMember(env.members, "ledger")
        await thief.beat(opened.session_id)
        assert await thief.end() is grpc.StatusCode.PERMISSION_DENIED
        close = member_pb2.HeartbeatRequest(close=member_pb2.Close(session_id=opened.session_id))
        refused = env.members.Heartbeat(close, **token("ledger"))
        assert await code(refused) is grpc.StatusCode.PERMISSION_DENIED
        assert len(node.state.sessions) == 1


async def test_certificates_distinguish_nodes_from_clients(
    serving: Any, one_node: Any, tmp_path: Path
) -> None:
    ca_file = create_authority(tmp_path)
    files = {
        name: issue(tmp_path, name, kind=kind, hosts=["127.0.0.1"])
        for name, kind in (("n1", "node"), ("n2", "client"), ("ada", "client"), ("eve", "client"))
    }
    ca = ca_file.read_bytes()
    pems = {name: [path.read_bytes() for path in pair] for name, pair in files.items()}
    node = one_node()
    own = TlsIdentity(ca_file, *files["n1"], ca, *pems["n1"])
    credentials = server_credentials(lambda: own, require_client_cert=True)
    async with serving(node, credentials=credentials, authorizer=make_authorizer(node)) as env:
        codes = {}
        for name, (own_cert, own_key) in pems.items():
            credentials_sent = grpc.ssl_channel_credentials(ca, own_key, own_cert)
            async with grpc.aio.secure_channel(
                f"127.0.0.1:{env.server.port}", credentials_sent
            ) as channel:
                request = admin_pb2.CreateGroupRequest(name=f"by-{name}")
                metadata = (("x-coord-actor", "somebody else"),)
                admin = admin_pb2_grpc.AdminServiceStub(channel)
                codes[name] = await code(admin.CreateGroup(request, metadata=metadata))
    refused = grpc.StatusCode.PERMISSION_DENIED
    ok = grpc.StatusCode.OK
    # A client certificate named n2 does not get a node's permissions.
    assert codes == {"n1": ok, "n2": refused, "ada": ok, "eve": refused}
    assert [entry.actor for entry in node.state.audit] == ["n1", "ada"]


async def test_an_oversized_request_is_refused(serving: Any) -> None:
    async with serving() as env:
        request = admin_pb2.PauseRequest(group="payments", reason="x" * 300_000)
        assert await code(env.admin.Pause(request)) is grpc.StatusCode.RESOURCE_EXHAUSTED
        for size in (300_000, 5_000_000):
            request.reason = "x" * size
            with pytest.raises(grpc.aio.AioRpcError) as refusal:
                await env.admin.Pause(request)
            assert isinstance(error_of(refusal.value, changing=True), InvalidArgument)


def test_calls_are_rate_limited_per_identity(one_node: Any) -> None:
    node = one_node()
    authorizer = make_authorizer(node)
    otto, vera = (
        authorizer.authenticate_bearer("Bearer otto"),
        authorizer.authenticate_bearer("Bearer vera"),
    )
    status = "/coord.api.v1.AdminService/GetStatus"
    for _ in range(CALLS_BURST):
        authorizer.authorize(status, otto)
    with pytest.raises(TooMuch, match="'otto' exceeded its rate limit"):
        authorizer.authorize(status, otto)
    authorizer.authorize(status, vera)
    node.clock.ms += 1000
    authorizer.authorize(status, otto)


def test_reads_do_not_keep_an_identitys_members_from_connecting(one_node: Any) -> None:
    authorizer = make_authorizer(one_node())
    gateway = authorizer.authenticate_bearer("Bearer gateway")
    with pytest.raises(TooMuch):  # noqa: PT012
        while True:
            authorizer.authorize("/coord.api.v1.DiscoveryService/GetPrimary", gateway)
    authorizer.authorize("/coord.api.v1.MemberService/Session", gateway)


def test_access_entries_can_be_replaced_at_runtime(one_node: Any) -> None:
    authorizer = make_authorizer(one_node())
    authorizer.set_access([Access(name="new", token_sha256=token_digest("new"))])
    assert authorizer.authenticate_bearer("Bearer new").identity == "new"
    with pytest.raises(Exception, match="is not known here"):
        authorizer.authenticate_bearer("Bearer ada")

"""Which groups an access rule covers, and which streams a change of the rules ends."""

import asyncio
from dataclasses import replace
from types import SimpleNamespace

import grpc
import pytest

from coord.api.v1 import discovery_pb2
from coord.config.access import Access, Role, token_digest
from coord.errors import PermissionDenied, Unavailable
from coord.server.rpc.auth import ApiCaller, Authorizer
from coord.system import SystemClock
from coord.wire.identity import CLUSTER_UID_KEY, RECEIPT_KEY

RULE = Access(name="ann", role=Role.MEMBER, groups=("a",), token_sha256=token_digest("secret"))
TOKEN = (("authorization", "Bearer secret"),)


def call_with(metadata=(), **properties):
    return SimpleNamespace(invocation_metadata=lambda: metadata, auth_context=lambda: properties)


@pytest.mark.parametrize(
    ("groups", "covered", "others"),
    [
        ((), ["any"], []),
        (["job"], ["job"], ["job-1", "jo", "joy"]),
        (["job-*", "x"], ["job-", "job-1", "x"], ["job", "jobs", "my-job-1"]),
        (["*"], [], ["any"]),
    ],
)
def test_a_rule_covers_its_names_and_prefixes(groups, covered, others):
    caller = ApiCaller("ann", Role.MEMBER, frozenset(groups))
    for name in covered:
        caller.check_group(name)
    for name in others:
        with pytest.raises(PermissionDenied):
            caller.check_group(name)


@pytest.mark.parametrize("call", [call_with(TOKEN), call_with(peer_uri=[b"coord:client:ann"])])
@pytest.mark.parametrize(
    "rules", [[], [replace(RULE, role=Role.VIEWER)], [replace(RULE, groups=("b",))]]
)
def test_a_stream_is_refused_only_when_its_own_rule_changes(call, rules):
    authorizer = Authorizer(SystemClock(), entries=[RULE])
    caller = authorizer.authenticate(call)
    authorizer.set_access([RULE, Access(name="bob")])
    authorizer.check_stream(call, caller)
    authorizer.set_access(rules)
    authorizer.check_stream(call, None)  # A health check needs no rule.
    with pytest.raises(Unavailable, match="have changed"):
        authorizer.check_stream(call, caller)


def test_a_removed_ca_ends_even_a_stream_that_needs_no_rule():
    authorizer = Authorizer(SystemClock())
    authorizer.has_removed_ca = b"old".__eq__
    authorizer.check_stream(call_with(x509_pem_cert=[b"new"]), None)
    with pytest.raises(Unavailable, match="no longer trusted"):
        authorizer.check_stream(call_with(x509_pem_cert=[b"old"]), None)


async def test_the_watch_of_a_removed_rule_ends(serving, one_node):
    node = one_node()
    node.create("a")
    authorizer = Authorizer(node.clock, entries=[RULE])
    async with serving(node, authorizer=authorizer) as env, asyncio.timeout(20):
        watch = env.discovery.Watch(discovery_pb2.WatchRequest(group="a"), metadata=TOKEN)
        await watch.read()
        authorizer.set_access([])
        await env.server.interceptor.end_untrusted_streams()
        assert await watch.code() is grpc.StatusCode.UNAVAILABLE


@pytest.mark.parametrize("rules", [[RULE], []])
async def test_the_rule_is_checked_again_after_the_wait_for_the_identity(serving, one_node, rules):
    node = one_node()
    node.create("a")
    authorizer = Authorizer(node.clock, entries=[RULE])

    async def catch_up(**_):
        node.state.settings = replace(node.state.settings, cluster_uid="uid")
        authorizer.set_access(rules)

    node.read_barrier = catch_up
    async with serving(node, authorizer=authorizer) as env:
        request = discovery_pb2.ListMembersRequest(group="a")
        call = env.discovery.ListMembers(request, metadata=(*TOKEN, (CLUSTER_UID_KEY, b"uid")))
        assert (await call.code()).name == ("OK" if rules else "UNAVAILABLE")


@pytest.mark.parametrize("role", [Role.VIEWER, Role.ROUTER, Role.MEMBER, None])
async def test_a_receipt_counts_by_the_role_of_its_client(serving, one_node, role):
    node, shown = one_node(), []
    node.create("a")
    node.examine_receipt = shown.append
    rules, token = ([], ()) if role is None else ([replace(RULE, role=role)], TOKEN)
    options = {"authorizer": Authorizer(node.clock, entries=rules)} if rules else {}
    async with serving(node, **options) as env:
        for metadata in (token, (*token, (RECEIPT_KEY, b"receipt"))):
            request = discovery_pb2.ListMembersRequest(group="a")
            await env.discovery.ListMembers(request, metadata=metadata)
    client = "'ann' at 127.0.0.1" if rules else "127.0.0.1"
    assert shown == [(b"receipt", client, role is Role.VIEWER)]

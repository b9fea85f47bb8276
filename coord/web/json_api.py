"""`/v1/...`: the read-only JSON API, with the same output as `coordctl -o json`.

Each path calls one API method and returns its response as JSON.
"""

import asyncio
from collections.abc import Awaitable, Callable
from contextlib import nullcontext
from functools import partial
from typing import Final, cast

from aiohttp import web
from google.protobuf.message import Message

from coord.api.v1 import admin_pb2, discovery_pb2
from coord.errors import InvalidArgument
from coord.web.build_queue import BuildQueue
from coord.web.encoding import encode_json

Call = Callable[[str, bytes], Awaitable[bytes]]
"""Runs a method of AdminService by name ("GetStatus") on its serialised request."""

TRANSITIONS_MAX: Final = 1000
"""More than any group retains, so a larger limit is invalid."""
LARGE_BYTES: Final = 16_384
"""Larger responses are converted to JSON through the build queue."""


async def call_in_task(call: Callable[..., Awaitable[bytes]], *arguments: str | bytes) -> bytes:
    """Run an API call in its own task, so that it is not charged to the web server's CPU share.

    The API accounts for its own work.
    """

    async def run() -> bytes:
        return await call(*arguments)

    return await asyncio.create_task(run())


class JsonApi:
    def __init__(self, call: Call) -> None:
        self._call = call
        self._builds = BuildQueue()

    def routes(self) -> list[web.RouteDef]:
        return [
            web.get("/v1/status", partial(self._respond, rpc=admin_pb2.GetStatusRequest())),
            web.get("/v1/groups", partial(self._respond, rpc=admin_pb2.ListGroupsRequest())),
            web.get("/v1/groups/{group}", self._group),
            web.get("/v1/groups/{group}/explain", self._explain),
            web.get("/v1/members/{group}", self._members),
            web.get("/v1/history", self._history),
            web.get("/v1/history/{group}", self._history),
            web.get("/v1/drills", self._drills),
            web.get("/v1/drills/{group}", self._drills),
        ]

    async def _group(self, request: web.Request) -> web.Response:
        return await self._respond(request, admin_pb2.GetGroupRequest(name=_group(request)))

    async def _members(self, request: web.Request) -> web.Response:
        """Return the same as DiscoveryService.ListMembers, extracted from GetGroup."""
        rpc = admin_pb2.GetGroupRequest(name=_group(request))
        return await self._respond(request, rpc, _select_members)

    async def _explain(self, request: web.Request) -> web.Response:
        """`?what_if=lose zone b` predicts the outcome of that failure."""
        rpc = admin_pb2.ExplainRequest(
            group=_group(request), what_if=request.query.get("what_if", "")
        )
        return await self._respond(request, rpc)

    async def _history(self, request: web.Request) -> web.Response:
        """Newest first; `?limit=N`."""
        rpc = admin_pb2.ListTransitionsRequest(group=_group(request), limit=_limit(request))
        return await self._respond(request, rpc)

    async def _drills(self, request: web.Request) -> web.Response:
        return await self._respond(request, admin_pb2.ListDrillsRequest(group=_group(request)))

    async def _respond(
        self,
        request: web.Request,
        rpc: Message,
        select: Callable[[Message], Message] = lambda response: response,
    ) -> web.Response:
        method = rpc.DESCRIPTOR.name.removesuffix("Request")
        raw = await self._call(method, rpc.SerializeToString())
        response_type: type[Message] = getattr(admin_pb2, f"{method}Response")
        async with self._builds.turn(request) if len(raw) > LARGE_BYTES else nullcontext():
            response = response_type.FromString(raw)
            return await message_response(select(response))


async def message_response(message: Message) -> web.Response:
    body = await encode_json(message)
    return web.Response(body=body, content_type="application/json", charset="utf-8")


def _select_members(response: Message) -> Message:
    group_response = cast(admin_pb2.GetGroupResponse, response)
    return discovery_pb2.ListMembersResponse(
        header=group_response.header, members=group_response.group.members
    )


def _group(request: web.Request) -> str:
    return request.match_info.get("group", "")


def _limit(request: web.Request) -> int:
    limit = request.query.get("limit", "0")
    is_number = limit.isascii() and limit.isdecimal() and len(limit) <= 20
    if not is_number or int(limit) > TRANSITIONS_MAX:
        raise InvalidArgument(
            f"limit must be a number up to {TRANSITIONS_MAX}, not {limit[:20]!r}", field="limit"
        )
    return int(limit)

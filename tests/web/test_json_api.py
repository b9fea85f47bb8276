"""The read-only JSON API."""

import json
from typing import Any

from coord.api.v1 import admin_pb2, types_pb2
from coord.errors import Unavailable


async def test_status_returns_the_rpc_response(serving: Any) -> None:
    async with serving() as port:
        port.api.set_status(types_pb2.Group(name="payments"), warnings=["careful"])
        status, text = await port.get("/v1/status")
        data = json.loads(text)
        assert status == 200
        assert data["cluster_name"] == "test"
        assert data["warnings"] == ["careful"]
        assert [one["message"] for one in data["warning_details"]] == ["careful"]
        assert data["groups"][0]["deleting"] is False, "default values are included"


async def test_paths_map_to_rpc_requests(serving: Any) -> None:
    async with serving() as port:
        group = types_pb2.Group(name="payments", members=[types_pb2.Member(id="a")])
        port.api.responses["GetGroup"] = admin_pb2.GetGroupResponse(group=group)
        port.api.responses["Explain"] = admin_pb2.ExplainResponse(successor="b")
        port.api.responses["ListDrills"] = admin_pb2.ListDrillsResponse()
        assert json.loads((await port.get("/v1/groups/payments"))[1])["group"]["name"] == "payments"
        assert json.loads((await port.get("/v1/members/payments"))[1])["members"][0]["id"] == "a"
        await port.get("/v1/groups/payments/explain?what_if=lose+zone+b")
        await port.get("/v1/history/payments?limit=5")
        assert port.api.requests[-2:] == [
            (
                "Explain",
                admin_pb2.ExplainRequest(
                    group="payments", what_if="lose zone b"
                ).SerializeToString(),
            ),
            (
                "ListTransitions",
                admin_pb2.ListTransitionsRequest(group="payments", limit=5).SerializeToString(),
            ),
        ]


async def test_errors_keep_their_parts(serving: Any) -> None:
    async with serving() as port:
        status, text = await port.get("/v1/groups/nonsense")
        assert status == 404
        assert json.loads(text)["error"]["reason"] == "NOT_FOUND"
        port.api.responses["ListGroups"] = Unavailable("no leader", tried="n2")
        status, text = await port.get("/v1/groups")
        assert status == 503
        assert json.loads(text)["error"] == {
            "reason": "UNAVAILABLE",
            "message": "no leader",
            "facts": {"tried": "n2"},
        }
        assert (await port.get("/v1/history?limit=-1"))[0] == 400
        assert (await port.get("/v1/history?limit=99999999999999999999"))[0] == 400

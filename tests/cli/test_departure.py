"""A drain is over when nothing is left there, and says what could not go."""

import json

from coord.api.v1 import admin_pb2


def leaving(*groups: str, to: str = "gateway-2") -> admin_pb2.DrainResponse:
    there = [admin_pb2.Departure(group=g, member="gateway-1", slots=1, to=to) for g in groups]
    return admin_pb2.DrainResponse(
        leaving=there, moving=[f"{g}: gateway-1 -> {to or 'nobody'}" for g in groups]
    )


def test_a_drain_waits_until_nothing_is_left_and_tells_each_hand_over(coordctl, node) -> None:
    node.answers["Drain"] = [leaving("orders", "payments"), leaving("payments"), leaving()]
    node.answers["ListTransitions"] = admin_pb2.ListTransitionsResponse()
    result = coordctl("drain", "--zone", "a")
    assert result.exit_code == 0
    assert result.stdout.splitlines() == [
        "zone a is drained. 2 primaries leave:",
        "  orders: gateway-1 has left",
        "  payments: gateway-1 has left",
        "zone a owns nothing any more.",
    ]
    drains = [asked for asked in node.asked if isinstance(asked, admin_pb2.DrainRequest)]
    assert [asked.dry_run for asked in drains] == [False, True, True]


def test_what_has_no_successor_stays_and_fails_the_command(coordctl, node, monkeypatch) -> None:
    monkeypatch.setattr("coord.cli.commands.departure.LOOK_EVERY_S", 0.001)
    node.answers["Drain"] = leaving("payments", to="")
    result = coordctl("drain", "--zone", "a")
    assert result.exit_code == 1
    assert "payments: gateway-1 stays: nobody else is fit" in result.stdout
    told = json.loads(coordctl("drain", "--zone", "a", "-o", "json").stdout)
    assert told["leaving"][0]["group"] == "payments"


def test_a_dry_run_or_no_wait_returns_at_once(coordctl, node) -> None:
    node.answers["Drain"] = leaving("payments")
    for how in ("--dry-run", "--no-wait"):
        node.asked.clear()
        assert "payments: gateway-1 -> gateway-2" in coordctl("drain", "--zone", "a", how).stdout
        assert len(node.asked) == 1

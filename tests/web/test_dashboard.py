"""The page, in a real browser."""

from typing import Any

from coord.api.v1 import admin_pb2, types_pb2
from coord.errors import Conflict
from coord.wire.api import duration_to_proto, timestamp_to_proto
from tests.web.browser import Page, tab


def member(name: str, *slots: int, **said: Any) -> types_pb2.Member:
    return types_pb2.Member(
        id=name,
        role=types_pb2.ROLE_PRIMARY if slots else types_pb2.ROLE_STANDBY,
        slots=slots,
        lease=duration_to_proto(60_000),
        lease_left=duration_to_proto(50_000),
        silent_for=duration_to_proto(100),
        **said,
    )


def group(name: str, *members: types_pb2.Member, warnings: tuple[str, ...] = ()) -> types_pb2.Group:
    owner = next((known.id for known in members if known.slots), "")
    slot = types_pb2.Slot(owner=owner, term=7)
    return types_pb2.Group(
        name=name,
        spec=types_pb2.GroupSpec(slots=1),
        slots=[slot],
        members=members,
        warnings=warnings,
    )


async def look(page: Page, port: Any) -> None:
    await page.open(f"http://127.0.0.1:{port.server.port}/")
    await page.until("document.querySelector('#nodes li') !== null")


async def test_a_group_is_shown_with_its_primary_and_who_would_take_over(
    serving: Any, chromium: int
) -> None:
    async with serving() as port, tab(chromium) as page:
        port.api.show(group("payments", member("gateway-1", 0), member("gateway-2")))
        port.api.answers["Explain"] = admin_pb2.ExplainResponse(
            successor="gateway-2", verdicts=[types_pb2.Verdict(member="gateway-2", accepted=True)]
        )
        port.api.answers["ListDrills"] = admin_pb2.ListDrillsResponse()
        port.api.answers["ListTransitions"] = admin_pb2.ListTransitionsResponse(
            transitions=[
                types_pb2.Transition(
                    group="payments",
                    at=timestamp_to_proto(1_700_000_000_000),
                    cause="expired",
                    moves=[types_pb2.Move(old_owner="gateway-2", new_owner="gateway-1")],
                    detect=duration_to_proto(3000),
                    total=duration_to_proto(3010),
                )
            ]
        )
        await look(page, port)
        assert await page.text("h1") == "payments has its primary"
        await page.until("document.body.innerText.includes('Takes over')")
        assert "gateway-1" in await page.text("summary")
        assert "gateway-2 → gateway-1" in await page.text("#timeline")
        assert await page.ask("document.querySelectorAll('.phases rect.detect').length") == 1
        assert page.troubles == []


async def test_html_in_a_label_is_shown_as_text(serving: Any, chromium: int) -> None:
    async with serving() as port, tab(chromium) as page:
        evil = (
            "<img src=x onerror=\"document.title='owned'\"><script>document.title='owned'</script>"
        )
        port.api.show(
            group(
                "payments",
                member("gateway-1", 0, labels={"note": evil}, zone=evil, detail=evil),
                warnings=(evil, evil),
            ),
            warnings=[evil],
        )
        await look(page, port)
        await page.until("document.querySelector('tbody tr') !== null")
        assert evil in await page.text("tbody")
        assert evil in await page.text("#verdict")
        assert await page.ask("document.querySelectorAll('main img, main script').length") == 0
        assert "owned" not in (await page.ask("document.title"))


async def test_trouble_comes_first_among_hundreds_and_any_group_is_found(
    serving: Any, chromium: int
) -> None:
    async with serving() as port, tab(chromium) as page:
        groups = [group(f"g-{i}", member(f"m-{i}", 0), member(f"s-{i}")) for i in range(200)]
        groups[150] = group("g-150", member("s-150"), warnings=("no primary",))
        port.api.show(*groups)
        await look(page, port)
        assert await page.text("h1") == "g-150 has no primary"
        assert (await page.text("#rows")).startswith("g-150")
        await page.ask("find = document.getElementById('search'), find.value = 'm-177'")
        await page.ask("find.dispatchEvent(new Event('input'))")
        assert "g-177" in await page.text("#rows")
        assert await page.ask("document.querySelectorAll('#rows > details').length") == 1


async def test_the_page_says_when_its_node_is_cut_off_and_when_it_is_gone(
    serving: Any, chromium: int
) -> None:
    async with serving() as port, tab(chromium) as page:
        port.api.show(group("payments", member("gateway-1", 0)))
        await look(page, port)
        port.node.cut_off(for_ms=65_000)
        await page.until("document.querySelector('h1').innerText.includes('cut off')")
        assert "for 1 min" in await page.text("#verdict")
        assert "unknown" in await page.text(".lease"), "no lease is known to a node cut off"
        assert await page.ask("document.querySelector('.elsewhere a').href") == "http://n2:7201/"
        await port.server.close()
        await page.until("document.querySelector('h1').innerText === 'No contact to n1'")


async def test_the_page_recovers_by_itself(serving: Any, chromium: int) -> None:
    async with serving() as port, tab(chromium) as page:
        port.api.show(group("payments", member("gateway-1", 0)))
        await look(page, port)
        port.node.cut_off(for_ms=1000)
        await page.until("document.body.classList.contains('uncertain')")
        port.node.rejoin()
        await page.until("!document.body.classList.contains('uncertain')")
        assert await page.text("h1") == "payments has its primary"


async def press(page: Page, key: str) -> None:
    """A key, as from a keyboard."""
    text = {"text": "\r"} if key == "Enter" else {}
    for kind in ("keyDown", "keyUp"):
        code = {"Enter": 13, "Escape": 27, "Tab": 9}[key]
        await page.do(
            "Input.dispatchKeyEvent", type=kind, key=key, windowsVirtualKeyCode=code, **text
        )


async def test_an_operator_signs_in_and_hands_over_with_the_keyboard_alone(
    serving: Any, chromium: int
) -> None:
    async with serving() as port, tab(chromium) as page:
        port.api.show(group("payments", member("gateway-1", 0), member("gateway-2")))
        port.api.answers["Explain"] = admin_pb2.ExplainResponse(successor="gateway-2")
        port.api.answers["ListDrills"] = admin_pb2.ListDrillsResponse()
        moved = types_pb2.Move(old_owner="gateway-1", new_owner="gateway-2", term=8)
        port.api.answers["Switchover"] = admin_pb2.SwitchoverResponse(
            transition=types_pb2.Transition(moves=[moved], total=duration_to_proto(34))
        )
        await look(page, port)
        await page.until("!document.getElementById('account').hidden")
        assert await page.ask("document.querySelectorAll('.act').length") == 0, "read only"

        await page.ask("document.getElementById('account').focus()")
        await press(page, "Enter")
        await page.until("document.activeElement.id === 'token'")
        await page.do("Input.insertText", text="otto's token")
        await press(page, "Enter")
        await page.until("document.querySelector('.actions .act') !== null")
        assert await page.text("#account") == "otto"

        await page.ask("document.querySelector('.actions .act').focus()")
        await press(page, "Enter")
        await page.until("document.getElementById('dialog').open")
        assert "gateway-1 stops its work" in await page.text("#dialog")
        await page.until("!document.querySelector('.go').disabled")
        await page.ask("document.querySelector('.go').focus()")
        await press(page, "Enter")
        await page.until(
            "document.querySelector('#dialog h2').innerText.startsWith('gateway-2 is')"
        )
        port.api.show(group("payments", member("gateway-1"), member("gateway-2", 0)))
        await page.until("document.querySelector('summary .who').innerText === 'gateway-2'")
        await page.until("document.querySelector('tbody tr td').innerText === 'Standby'")
        await press(page, "Escape")
        assert not await page.ask("document.getElementById('dialog').open")
        await page.until("document.activeElement.closest('details') !== null")
        asked = [
            admin_pb2.SwitchoverRequest.FromString(request)
            for method, request in port.api.asked
            if method == "Switchover"
        ]
        assert [one.dry_run for one in asked] == [True, False]
        assert page.troubles == []


async def test_what_the_node_refuses_is_told_before_it_is_done(serving: Any, chromium: int) -> None:
    async with serving(insecure=True) as port, tab(chromium) as page:
        port.api.show(group("payments", member("gateway-1", 0), member("gateway-2")))
        port.api.answers["Explain"] = admin_pb2.ExplainResponse()
        port.api.answers["ListDrills"] = admin_pb2.ListDrillsResponse()
        port.api.answers["RunDrill"] = Conflict("the standby is not fit")
        await look(page, port)
        await page.until("!document.getElementById('account').hidden")
        await page.ask("document.getElementById('account').click()")
        await page.until("document.querySelector('.actions') !== null")
        await page.ask("[...document.querySelectorAll('.actions .act')].at(-1).click()")
        await page.until("document.querySelector('.refusal') !== null")
        assert "the standby is not fit" in await page.text(".refusal")
        assert await page.ask("document.querySelector('.go').disabled")


async def test_replication_is_shown_and_its_lag_stays_current(serving, chromium):
    def orders(lag):
        stopped = {"state": "REPLICATION_STATE_STOPPED", "sync": 2, "timeline": 3, "lag": lag}
        standby = member("db-2", replication=stopped, unfit="it does not replicate")
        return group("orders", member("db-1", 0), standby)

    async with serving() as port, tab(chromium) as page:
        port.api.show(orders(4096))
        await look(page, port)
        await page.until("document.body.innerText.includes('lag 4,096')")
        for text in ("stopped", "sync, timeline 3", "unfit"):
            assert text in await page.text("tbody")
        port.api.show(orders(8192))
        await page.until("document.body.innerText.includes('lag 8,192')")

"""Confirming again after an unknown outcome must not do the change twice."""

from coord.api.v1 import admin_pb2
from coord.errors import OutcomeUnknown, Unavailable
from tests.node.loops import until
from tests.web.browser import tab
from tests.web.test_dashboard import group, look, member


async def test_a_retry_keeps_its_request_id_and_stays_unknown(serving, chromium):
    async with serving(insecure=True) as port, tab(chromium) as page:
        port.api.show(group("payments", member("a", 0), member("b")))
        port.api.answers["Explain"] = admin_pb2.ExplainResponse(successor="b")
        port.api.answers["ListDrills"] = admin_pb2.ListDrillsResponse()
        port.api.answers["Switchover"] = admin_pb2.SwitchoverResponse()
        await look(page, port)
        await page.until("!document.getElementById('account').hidden")
        await page.ask("document.getElementById('account').click()")
        await page.until("document.querySelector('.actions .act') !== null")
        await page.ask("document.querySelector('.actions .act').click()")

        def sent():
            raw = [request for method, request in port.api.asked if method == "Switchover"]
            return [admin_pb2.SwitchoverRequest.FromString(request) for request in raw]

        await until(sent)  # The dry run.
        for error in (OutcomeUnknown("timed out"), Unavailable("no leader")):
            port.api.answers["Switchover"] = error
            await page.ask("document.querySelector('.go').click()")
            await page.until(f"document.body.innerText.includes('{error.message}')")
        _, first, second = sent()
        assert first.request_id == second.request_id
        assert "may or may not have happened" in await page.text(".refusal")

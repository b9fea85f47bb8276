"""Decides where callers go: follows the group, steers the proxy and reports to the nodes."""

import asyncio
import logging
from collections.abc import Coroutine
from contextlib import suppress
from typing import Any, Final, NoReturn

from coord.api.v1 import types_pb2
from coord.core.serving import SlotState
from coord.errors import CoordError, NotFound, Rejected, TooMuch
from coord.net.addresses import join_address
from coord.router import view as views
from coord.router.addresses import resolve_member
from coord.router.nodes import Nodes
from coord.router.proxy import Proxy
from coord.router.settings import RouterSettings
from coord.router.view import View

log = logging.getLogger("coord.router")

RETRY_S: Final = 1.0
REPORT_RETRY_S: Final = 0.1
"""For a report that a planned move waits for."""
ORDER_TIMEOUT_S: Final = 15.0
DRAIN_TIMEOUT_S: Final = 5.0
"""Applies until the nodes have named theirs."""
DRAIN_SHARE: Final = 0.9
"""The part of the nodes' drain timeout that requests get. The rest is for ending them."""


async def first_of(*work: Coroutine[Any, Any, object], timeout_s: float | None = None) -> None:
    """Runs until one has ended, and cancels the others. Raises the error of any that failed."""
    tasks = [asyncio.create_task(one) for one in work]
    try:
        await asyncio.wait(tasks, timeout=timeout_s, return_when=asyncio.FIRST_COMPLETED)
    finally:
        for task in tasks:
            task.cancel()
        outcomes = await asyncio.gather(*tasks, return_exceptions=True)
    for outcome in outcomes:
        if isinstance(outcome, Exception):
            raise outcome


async def _order(order: Coroutine[Any, Any, None]) -> None:
    """Raises TimeoutError, so that a proxy that is stuck is replaced."""
    async with asyncio.timeout(ORDER_TIMEOUT_S):
        await order


class Router:
    """`follow` runs for the router's whole life, and `steer` once for each proxy process."""

    def __init__(self, settings: RouterSettings, nodes: Nodes) -> None:
        self.settings = settings
        self._reloaded = False
        """The proxy has yet to get `settings`."""
        self._nodes = nodes
        self._identity = types_pb2.Router(
            id=settings.id,
            address=join_address(settings.host, settings.port),
            protocol=settings.protocol,
        )
        self._view = views.restore(settings.state, settings.group, nodes.directory)
        self._remembered = bool(self._view.cluster)
        """`_view` is from the file, and no node has confirmed it."""
        self._cut_off = False
        """The nodes did not answer when they were last asked, and have sent nothing since."""
        self._drained: View | None = None
        self._registered = False
        """A report has succeeded, so the nodes may list this router even if later ones failed."""
        self._report_error: type[CoordError] | None = None
        """Of the last report. The message would differ between attempts with the same cause."""
        self._drain_timeout_s = DRAIN_TIMEOUT_S
        self._steer_now, self._report_now = asyncio.Event(), asyncio.Event()
        self._save_now = asyncio.Event()
        self.sending = asyncio.Event()
        """Set while the proxy holds no requests."""
        self._logged: dict[str, str] = {}
        nodes.directory.on_change = self._save_now.set

    async def reload(self, settings: RouterSettings, nodes: Nodes) -> None:
        """The group, address and protocol must stay. Call it while `follow` does not run."""
        if settings.id != self._identity.id:
            await self._leave()
            self._identity.id = settings.id
        self.settings, self._reloaded = settings, True
        self._steer_now.set()
        old, self._nodes = self._nodes, nodes
        nodes.directory.restore(old.directory.snapshot())
        nodes.directory.on_change = self._save_now.set
        log.info("using the reloaded settings")
        await old.close()

    async def follow(self) -> None:
        """Raises CoordError if the router can never work with its settings."""
        await first_of(
            self._nodes.follow(self._on_view), self._confirm(), self._report(), self._save()
        )

    async def close(self) -> None:
        """Call it when the proxy has stopped."""
        await self._leave()
        await self._nodes.close()

    async def _leave(self) -> None:
        if self._registered:
            self._registered = False
            with suppress(CoordError):  # The registration then expires.
                await self._nodes.report(self._identity, leave=True)

    async def steer(self, proxy: Proxy) -> NoReturn:
        """Raises what the proxy raises."""
        sent_to, address = None, ""
        while True:
            self._steer_now.clear()
            self.sending.clear()
            view, retry_s = self._view, None
            if sent_to not in (None, view.grant):
                await _order(proxy.disconnect())
                sent_to, address = None, ""
            if self._should_send():
                address = address or await self._resolve(view)
                if self._steer_now.is_set() and not self._is_serving(view):
                    address = address if sent_to else ""
                    continue
                if address:
                    if self._drained is not None:
                        self._drained = None
                        self._report_now.set()
                    sent_to = view.grant
                    await _order(proxy.send_to(address))
                    if self._reloaded:
                        self._reloaded = False
                        await _order(proxy.reload(self.settings))
                    self.sending.set()
                    self._log("route", f"sending to {view.owner} at {address}, term {view.term}")
                else:
                    retry_s = RETRY_S
            elif view.state == SlotState.DRAINING.value:
                self._log("route", f"holding requests: {view.owner} is draining")
                await first_of(self._drain(proxy, view), self._until_not_draining(view))
                if not self._is_draining(view):
                    continue
            else:
                await _order(proxy.hold())
                self._log("route", f"holding requests: {self._why_holding()}")
            await first_of(self._steer_now.wait(), timeout_s=retry_s)

    def _should_send(self) -> bool:
        """Without nodes, the last owner is the only member that can be serving, and a wait for news
        would have no end. It refuses callers by itself if it has stopped."""
        if self._cut_off:
            return bool(self._view.owner)
        return self._view.state == SlotState.SERVING.value and not self._remembered

    def _is_serving(self, view: View) -> bool:
        return self._view.grant == view.grant and self._should_send()

    def _is_draining(self, view: View) -> bool:
        draining = self._view.state == SlotState.DRAINING.value and not self._should_send()
        return draining and self._view.grant == view.grant

    def _why_holding(self) -> str:
        if self._remembered or not self._view.cluster:
            return "waiting for the nodes"
        if not self._view.owner:
            return f"'{self.settings.group}' has no primary"
        return f"{self._view.owner} is {self._view.state}"

    async def _until_not_draining(self, view: View) -> None:
        while self._is_draining(view):
            self._steer_now.clear()
            await self._steer_now.wait()

    async def _drain(self, proxy: Proxy, view: View) -> None:
        try:
            async with asyncio.timeout(self._drain_timeout_s * DRAIN_SHARE):
                await proxy.drain()
        except TimeoutError:
            log.warning("closing the connections to %s that outlasted the drain", view.owner)
            ending = asyncio.ensure_future(_order(proxy.disconnect()))
            try:
                await asyncio.shield(ending)
            finally:
                await ending  # Only `drain` may be cancelled.
        if self._drained is None or self._drained.grant != view.grant:
            self._drained = view
            self._report_now.set()

    async def _resolve(self, view: View) -> str:
        """Empty if the owner's address is unusable, or if the slot changes meanwhile."""
        address = ""

        async def look_up() -> None:
            nonlocal address
            try:
                address = await resolve_member(view.address)
            except (ValueError, OSError) as error:
                self._log(
                    "route",
                    f"holding requests: cannot use {view.address[:100]!r}, the address of "
                    f"{view.owner}, as HOST:PORT: {str(error)[:200] or 'no answer from DNS'}",
                    logging.ERROR,
                )

        await first_of(look_up(), self._steer_now.wait())
        return address

    def _on_view(self, view: View, *, confirmed: bool = False) -> None:
        """A majority's answer replaces a remembered view even if that seems newer, because the
        cluster may have been set up again."""
        if view.is_older_than(self._view) and not (confirmed and self._remembered):
            return
        old, self._view = self._view, view
        changed = (view.cluster, view.grant, view.state) != (old.cluster, old.grant, old.state)
        if changed:
            self._save_now.set()
        elif self._drained is not None and view.index > old.index and not confirmed:
            self._report_now.set()  # The move may have been abandoned and begun again.
        if changed or self._remembered or (confirmed and self._cut_off):
            self._remembered = self._cut_off = False
            self._steer_now.set()

    async def _confirm(self) -> NoReturn:
        """While callers are held, tests whether the nodes are still there to end that."""
        failed_at = None
        while True:
            if self._remembered or self._view.state != SlotState.SERVING.value:
                asked_at = self._view.grant, self._view.state
                try:
                    self._on_view(await self._nodes.read(), confirmed=True)
                    self._log("nodes", "")
                    failed_at = None
                except NotFound as error:
                    self._log("nodes", f"{error.message}; waiting for it", logging.WARNING)
                except CoordError as error:
                    refused = isinstance(error, Rejected) and not isinstance(error, TooMuch)
                    if refused and not self._view.cluster:
                        raise
                    # One failure may be a slow election. News from a watch starts the count anew.
                    if self._remembered or failed_at == (self._view.grant, self._view.state):
                        self._lose_nodes(error)
                    failed_at = asked_at
            else:
                failed_at = None
            await asyncio.sleep(RETRY_S)

    def _lose_nodes(self, error: CoordError) -> None:
        if not self._cut_off:
            log.warning("the nodes do not answer: %s", error.message)
            self._cut_off = True
            self._steer_now.set()

    async def _report(self) -> NoReturn:
        """Keeps the router registered. It routes without that, but no planned move waits for it."""
        while True:
            self._report_now.clear()
            await first_of(self._report_and_pause(), self._report_now.wait())

    async def _report_and_pause(self) -> None:
        drained = self._drained
        try:
            response = await self._nodes.report(
                self._identity, drained_term=drained.term if drained else 0
            )
        except CoordError as error:
            if type(error) is not self._report_error:
                log.warning("not registered, so a switchover may fail requests: %s", error.message)
            self._report_error = type(error)
            await asyncio.sleep(REPORT_RETRY_S if drained else RETRY_S)
            return
        if self._report_error or not self._registered:
            log.info("registered as %s", self._identity.id)
        self._registered, self._report_error = True, None
        self._drain_timeout_s = response.drain_timeout.ToMilliseconds() / 1000 or DRAIN_TIMEOUT_S
        await asyncio.sleep(response.lease.ToMilliseconds() / 3000 or RETRY_S)

    async def _save(self) -> NoReturn:
        settings = self.settings
        while True:
            await self._save_now.wait()
            self._save_now.clear()
            nodes = self._nodes.directory.snapshot()
            try:
                await asyncio.to_thread(
                    views.save, settings.state, settings.group, self._view, nodes
                )
            except OSError as error:
                self._log("save", f"cannot save the last primary: {error}", logging.WARNING)
                await asyncio.sleep(RETRY_S)
                self._save_now.set()

    def _log(self, subject: str, text: str, level: int = logging.INFO) -> None:
        """Logs a text unless it is empty or was the last one about this subject."""
        if text and self._logged.get(subject) != text:
            log.log(level, "%s", text)
        self._logged[subject] = text

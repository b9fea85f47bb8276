"""Connects a member's failsafe rules to its links: opens them when the group needs them, sends
requests for promises, and answers those of the primary."""

import asyncio
from asyncio.tasks import create_task, sleep
from collections.abc import Callable, Coroutine
from dataclasses import replace
from typing import Any

from coord.api.v1 import failsafe_pb2
from coord.client.failsafe.addresses import FailsafeAddresses
from coord.client.failsafe.incarnation import FailsafeIncarnation
from coord.client.failsafe.messages import request_to_proto
from coord.client.failsafe.tracker import AskPromise, FailsafeListener, Peer
from coord.client.lease.actions import Action
from coord.client.lease.handoff import HandoffTracker
from coord.client.lease.tracker import LeaseTracker
from coord.client.member.registration import Registration
from coord.client.transport.failsafe_links import FailsafeLinks
from coord.client.transport.stream import StreamFactory
from coord.core.failsafe import NAME_SEPARATOR, STOPPED_KEPT
from coord.errors import Unavailable
from coord.interfaces import MemberMs
from coord.system.logqueue import sdk_logger

log = sdk_logger("coord.client")

REOPEN_S = 1.0
CLAIM_S = 0.25
"""How often a member that waits for its earlier processes checks whether they are gone."""


class FailsafeRunner:
    """Does nothing while the member's group is not in failsafe mode."""

    def __init__(
        self,
        group: str,
        member: str,
        addresses: FailsafeAddresses,
        tracker: LeaseTracker,
        registration: Registration,
        pool: StreamFactory,
        run_actions: Callable[[list[Action]], None],
    ) -> None:
        self._group, self._member = group, member
        self._addresses = addresses
        self._tracker = tracker
        self._pool = pool
        self._run_actions = run_actions
        self._links: FailsafeLinks | None = None
        self._cluster_id = ""
        self._serving: asyncio.Task[None] | None = None
        self._tasks: set[asyncio.Task[None]] = set()
        """Bounded, because a request ends within a lease."""
        self._unreachable: set[str] = set()
        """The peers to which the last request failed."""
        self._was_active = False
        self._has_new_roles = asyncio.Event()
        self.partition_until_ms = MemberMs(0)
        """For drills: nothing is asked or answered before this time."""
        self._registration = registration
        self._promise_timer: asyncio.TimerHandle | None = None
        if registration.promise_ms:
            tracker.failsafe.keep_promise(registration.promise_ms)
            self._store_promise(registration.promise_ms)

    def follow_roles(self) -> None:
        """Opens or closes the links after the tracker's view has changed."""
        view = self._tracker.failsafe.view
        # The incarnation depends on the cluster id, which a restore changes.
        if view is None or view.cluster_id != self._cluster_id:
            self._stop_listening()
        if view is None:
            return
        if self._links is None:
            self._cluster_id = view.cluster_id
            self._links = self._pool.failsafe_links(
                self._group, self._member, self._addresses, self._answer
            )
            self._serving = self._spawn(self._serve(self._links, view.cluster_id, self._serving))
        self._has_new_roles.set()
        self._links.set_peers(view.peers)
        self._unreachable &= {peer.member for peer in view.peers}

    def ask(self, action: AskPromise) -> None:
        listening = self._tracker.failsafe.listener is not None
        if self._links is not None and listening and self._now() >= self.partition_until_ms:
            self._spawn(self._ask(self._links, action))

    def follow_lease(self) -> None:
        """Call it after the tracker's actions. A primary that has stopped while it reaches no node
        takes a new certificate, so that the proof of its stop outlasts a power loss."""
        now = self._now()
        active = self._tracker.in_failsafe(now)
        if active and not self._was_active:
            self._log("no heartbeat is acknowledged; continuing as primary in failsafe mode")
        elif self._was_active and not active and self._tracker.is_primary(0, now):
            self._log("heartbeats are acknowledged again; failsafe mode has ended")
        self._was_active = active
        if self._tracker.failsafe.has_stopped_offline and self._registration.has_file:
            self._retire_certificate()
            self.follow_roles()

    def handle_replaced(self) -> None:
        """Another process has the member's id, and may be waiting for this one. The next attempt to
        join reports the stop."""
        if self._tracker.session is None:
            self._retire_certificate()

    def _retire_certificate(self) -> None:
        """Stops using the certificate for good, and then records that in the state file."""
        tracker, listener = self._tracker, self._tracker.failsafe.listener
        if listener is None or tracker.authority.terms or tracker.stopping:
            return
        self._stop_listening()
        if isinstance(tracker, HandoffTracker):
            tracker.drop_endpoint()
        self._registration.stopped(listener.certificate)

    async def close(self) -> None:
        tracker = self._tracker
        if tracker.failsafe.listener and tracker.session and not self._registration.has_file:
            self._log(
                "no node has confirmed this stop, and there is no state_file to record it in; "
                "after a reboot, the group may wait for its failsafe limit"
            )
        self._retire_certificate()
        self._links = None
        if self._promise_timer is not None:
            self._promise_timer.cancel()
        for task in self._tasks:
            task.cancel()
        if self._tasks:
            await asyncio.wait(self._tasks)

    def _stop_listening(self) -> None:
        if self._links is not None and self._serving is not None:
            self._serving.cancel()
            self._links = None
            self._tracker.failsafe.listening(None)

    async def _serve(
        self, links: FailsafeLinks, cluster_id: str, previous: asyncio.Task[None] | None
    ) -> None:
        """Listens until it is cancelled. `previous` may still hold the port and the incarnation."""
        tracker, logged = self._tracker, ""
        inherited = tracker.endpoint if isinstance(tracker, HandoffTracker) else None
        try:
            if previous is not None:
                await asyncio.wait([previous])
                del previous
            while True:
                try:
                    listener, endpoint = await links.open(
                        cluster_id, list(self._pool.endpoints), inherited
                    )
                    break
                # RuntimeError: no thread could start. ImportError: an upgrade is in progress.
                except (OSError, RuntimeError, ImportError) as error:
                    if logged != (logged := str(error)):
                        self._log(f"cannot take part in failsafe mode, retrying: {error}")
                inherited = None
                await sleep(REOPEN_S)
            log.info("%s/%s: failsafe port: %s", self._group, self._member, listener.address)
            if isinstance(tracker, HandoffTracker):
                tracker.keep_endpoint(endpoint)
            assert links.incarnation is not None
            await self._follow_earlier(listener, links.incarnation)
        finally:
            await links.close()

    async def _follow_earlier(
        self, listener: FailsafeListener, incarnation: FailsafeIncarnation
    ) -> None:
        """Starts to answer, and takes the place of the member's earlier processes once it can."""
        failsafe = self._tracker.failsafe
        if view := failsafe.view:
            # After a handoff, the session is registered already.
            own = view.registered.incarnation.split(NAME_SEPARATOR) if view.registered else ()
            incarnation.claim(own or view.earlier_names)
        self._listen_as(listener, incarnation)
        while True:
            self._has_new_roles.clear()
            view = failsafe.view
            if view is None or not view.awaits_earlier or failsafe.follows_earlier(view):
                await self._has_new_roles.wait()
                continue
            names = view.earlier_names
            if set(names) <= {incarnation.name} or incarnation.claim(names):
                self._listen_as(listener, incarnation)
            await sleep(CLAIM_S)

    def _listen_as(self, listener: FailsafeListener, incarnation: FailsafeIncarnation) -> None:
        """The wait for the promises of earlier processes starts now."""
        tracker, view = self._tracker, self._tracker.failsafe.view
        stops = view.stopped_certificates if view else ()
        own = [one for one in self._registration.stopped_certificates if one not in stops]
        stopped = (*own, *stops)[-STOPPED_KEPT:]
        if isinstance(tracker, HandoffTracker) and tracker.endpoint:
            name = incarnation.random_name
            tracker.keep_endpoint(replace(tracker.endpoint, random_incarnation=name))
        listener = replace(listener, incarnation=incarnation.name)
        self._run_actions(tracker.listening(self._now(), listener, stopped))

    async def _ask(self, links: FailsafeLinks, action: AskPromise) -> None:
        peer = action.peer
        try:
            await links.ask(peer, request_to_proto(action), self._tracker.lease_ms)
        except Unavailable as error:
            if peer.member not in self._unreachable:
                where = f"{peer.member} at {peer.listener.address}"
                self._log(f"no failsafe link to {where}: {error.message}")
            self._unreachable.add(peer.member)
        else:
            self._unreachable.discard(peer.member)
            self._run_actions(self._tracker.promised(self._now(), action.round, peer))

    def _answer(self, peer: Peer, request: failsafe_pb2.PromiseRequest) -> str:
        now, listener = self._now(), self._tracker.failsafe.listener
        if self._links is None or now < self.partition_until_ms:
            return "it is not taking part"
        if self._pool.cluster.identity.id not in ("", self._cluster_id):
            return "its cluster was restored"
        if listener is None or listener.incarnation != request.incarnation:
            return "another incarnation has this address now"
        duration_ms = request.duration.ToMilliseconds()
        refusal = self._tracker.promise(peer, request.term, duration_ms)
        if duration_ms and not refusal:
            self._store_promise(duration_ms)
        return refusal

    def _store_promise(self, duration_ms: int) -> None:
        """Keeps it in the state file until it has ended, for the member's next process."""
        left_ms = self._tracker.failsafe.promise_left_ms()
        self._registration.set_promise(left_ms and max(duration_ms, self._registration.promise_ms))
        if self._promise_timer is not None:
            self._promise_timer.cancel()
        if left_ms:
            loop = asyncio.get_running_loop()
            self._promise_timer = loop.call_later((left_ms + 1) / 1000, self._store_promise, 0)

    def _spawn(self, work: Coroutine[Any, Any, None]) -> asyncio.Task[None]:
        task = create_task(work)
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)
        return task

    def _log(self, message: str) -> None:
        log.warning("%s/%s: %s", self._group, self._member, message)

    def _now(self) -> MemberMs:
        return self._pool.clock.member_ms()

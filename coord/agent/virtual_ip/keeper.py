"""Keeps a member's virtual IPs on its host while the supervisor wants them there, and off it at all
other times."""

import asyncio
import logging
import math
import shlex
from collections import Counter
from collections.abc import Callable, Mapping
from dataclasses import replace
from typing import Final

from coord.agent.process.guardian_client import GuardianClient
from coord.agent.redaction import name_of
from coord.agent.settings import VirtualIp
from coord.agent.supervisor.actions import AgentGrant, Apply
from coord.agent.supervisor.machine import Supervisor
from coord.agent.virtual_ip import interface as host
from coord.agent.virtual_ip.announce import announce
from coord.agent.virtual_ip.interface import Interface
from coord.agent.virtual_ip.plan import AddressPlan, Command, moves_address, undoing
from coord.errors import Unavailable
from coord.interfaces import Clock
from coord.system.events import wait_at_most
from coord.system.fatal_errors import mark_essential
from coord.system.shortage import Attempt
from coord.system.timeouts import effective_ms, scaled

log = logging.getLogger("coord.agent")

INTERVAL_S: Final = 1
LIFETIME_SLACK_S: Final = 2
"""An address outlasts the lease by this much, so that it cannot expire during a reload."""
FIRST_ANNOUNCEMENTS: Final = 5
"""One per interval, in case a packet is lost or a switch is still learning."""
ANNOUNCE_EVERY: Final = 10
"""Intervals between the later ones. They correct neighbours that a hung host has answered."""


class AddressKeeper:
    """Compares the host with the plan once per interval, and at once when the supervisor's wish
    changes. One task makes all changes, so a removal never overtakes an addition."""

    def __init__(
        self,
        plan: AddressPlan,
        processes: GuardianClient,
        *,
        supervisor: Supervisor,
        apply: Apply,
        clock: Clock,
        environment: Callable[[bool], Mapping[str, str]],
    ) -> None:
        """`environment` returns that of on_demote if it is passed True, else that of on_promote."""
        self._plan = plan
        self._processes = processes
        self._supervisor = supervisor
        self._apply = apply
        self._now = clock.member_ms
        self._environment = environment
        self._changed = asyncio.Event()
        self._task: asyncio.Task[None] | None = None
        self._announcing: dict[VirtualIp, asyncio.Task[None]] = {}
        self._rounds: Counter[VirtualIp] = Counter()
        """For how many intervals each address has been in service."""
        self._cleared: set[VirtualIp] = set()
        """Known not to be here on this member's behalf."""
        self._claimed: set[VirtualIp] = set()
        """Added by this agent, so never taken for the host's own."""
        self._shared: set[VirtualIp] = set()
        """See `Interface.was_shared`."""
        self._hooked: AgentGrant | None = None
        """The grant under which the address of `AddressPlan.hooked` has been seen here."""

    def start(self) -> None:
        if not self._plan.is_empty:
            self._task = asyncio.create_task(self._run())
            mark_essential(self._task)

    def wake(self) -> None:
        """`Supervisor.holding` has changed."""
        self._changed.set()

    def close(self) -> None:
        for task in (self._task, *self._announcing.values()):
            if task is not None:
                task.cancel()

    def cleanup_command(self, demote: Command) -> Command:
        """What the guardian runs if the agent cannot demote the host. `demote` is the driver's
        command. A guardian takes only one, so several are joined by a shell."""
        plan = self._plan
        removals = (host.removal_command(virtual) for virtual in (*plan.configured, *plan.former))
        lines = [f"{shlex.join(removal)} 2>/dev/null" for removal in removals]
        lines += map(shlex.join, plan.former_hooks)
        return ("sh", "-c", "; ".join([*lines, 'exec "$@"']), "sh", *demote) if lines else demote

    async def _run(self) -> None:
        host.use_worker()
        supervisor, good_ms = self._supervisor, self._now()
        while True:
            self._changed.clear()
            grant, attempt = supervisor.holding, Attempt(starts_process=True)
            try:
                fault = await self._reconcile(grant)
            except Unavailable as error:
                fault = error.message
            else:
                if grant is None:
                    self._apply(supervisor.addresses_removed(self._now()))
            good_ms = good_ms if fault else self._now()
            lease_ms = supervisor.deadlines.lease_ms
            # A shortage counts only when an address is about to expire for lack of an extension.
            may_wait = grant is None or self._now() - good_ms < lease_ms
            if not (fault and may_wait and attempt.shortage()):
                self._apply(supervisor.addresses_checked(self._now(), grant, fault))
            # Each round starts processes, and extends the addresses by about a lease.
            interval_s = max(INTERVAL_S, min(scaled(INTERVAL_S), lease_ms / 3000))
            await wait_at_most(self._changed, interval_s)

    async def _reconcile(self, grant: AgentGrant | None) -> str:
        """Returns why the host cannot serve at an address. Raises Unavailable if a change fails."""
        plan = self._plan
        for virtual in list(plan.former):
            await self._drop(virtual, await self._read(virtual))
            plan.former.remove(virtual)
        await self._watch_hooked(grant)
        await self._run_due_hooks(grant)
        faults = [host.missing_capabilities()] if plan.configured else []
        for virtual in plan.configured:
            interface = await self._read(virtual)
            faults.append(fault := host.why_unusable(virtual, interface))
            # An address can be on one host only, so in a group with more slots it follows slot 0.
            if grant is None or grant.slot != 0:
                await self._drop(virtual, interface)
            elif interface is None or fault or faults[0]:
                self._rounds[virtual] = 0
            elif self._supervisor.holds(self._now(), grant):
                await self._hold(virtual, interface)
        return next(filter(None, faults), "")

    async def _read(self, virtual: VirtualIp) -> Interface | None:
        interface = await Interface.read(virtual, claimed=virtual in self._claimed)
        if interface and interface.shares_prefix:
            self._shared.add(virtual)
        return interface and replace(interface, was_shared=virtual in self._shared)

    async def _hold(self, virtual: VirtualIp, interface: Interface) -> None:
        self._claimed.add(virtual)
        self._cleared.discard(virtual)
        if not (self._rounds[virtual] and interface.assigned):
            host.protect_secondaries(virtual)
        good = [one for one in interface.assigned if one.address == interface.fitted and one.usable]
        if interface.precedes_own:
            log.info("%s is older than the host's own address, and must not be a source", virtual)
            good = []
        if not good:
            is_lost = self._rounds[virtual] and not interface.assigned
            again = " again: something has removed it" if is_lost else ""
            log.log(logging.WARNING if again else logging.INFO, "adding %s%s", virtual, again)
            self._rounds[virtual] = 0
        lease_s = math.ceil(self._supervisor.deadlines.lease_ms / 1000)
        lifetime_s = lease_s + INTERVAL_S + LIFETIME_SLACK_S
        for other in interface.assigned:
            if other not in good:
                if virtual.address.version == 4 and other.address != interface.fitted:
                    await host.add(interface, lifetime_s)  # So that the address answers throughout.
                await host.remove(replace(virtual, address=other.address))
        await host.add(interface, lifetime_s)
        if self._supervisor.holding is None:  # `ip` may have waited long for a disk.
            return
        rounds = self._rounds[virtual]
        self._rounds[virtual] += 1
        if rounds < FIRST_ANNOUNCEMENTS or rounds % ANNOUNCE_EVERY == 0:
            self._stop_announcing(virtual)
            self._announcing[virtual] = asyncio.create_task(_announce(interface, warn=not rounds))

    async def _drop(self, virtual: VirtualIp, interface: Interface | None) -> None:
        self._stop_announcing(virtual)
        self._rounds[virtual] = 0
        if interface is not None and not interface.is_host_address:
            for one in interface.assigned:
                # A lease that appears later is that of another agent on this host.
                if not (one.leased and virtual in self._cleared):
                    log.info("removing %s", virtual)
                    host.protect_secondaries(virtual)
                    await host.remove(replace(virtual, address=one.address))
        self._cleared.add(virtual)
        self._claimed.discard(virtual)

    def _stop_announcing(self, virtual: VirtualIp) -> None:
        if task := self._announcing.pop(virtual, None):
            task.cancel()

    async def _watch_hooked(self, grant: AgentGrant | None) -> None:
        """Makes on_promote run again if its address has disappeared. An address that was never
        here is ignored: the hook may add it in another network namespace."""
        if grant is None or (virtual := self._plan.hooked) is None:
            return
        interface = await self._read(virtual)
        if interface is not None and interface.assigned:
            self._hooked = grant
        elif interface and interface.awaits_own:
            return  # Added now, it would be its subnet's oldest address, and so the source.
        elif self._hooked == grant and self._may_promote(grant):
            log.warning("adding %s again: something has removed it", virtual)
            self._plan.promote_again = True

    def _may_promote(self, grant: AgentGrant | None) -> bool:
        supervisor = self._supervisor
        return grant is not None and supervisor.keeps_grant and supervisor.holds(self._now(), grant)

    async def _run_due_hooks(self, grant: AgentGrant | None) -> None:
        """See `plan`."""
        plan = self._plan
        for hook in list(plan.former_hooks):
            if moves_address(hook) or (grant is None and not self._supervisor.keeps_grant):
                if failure := await self._run_hook(hook, demoting=True):
                    log.error("%s failed: %s", name_of(hook), failure)
                plan.former_hooks.remove(hook)
        if plan.promote_again and self._may_promote(grant):
            failure = await self._run_hook(plan.hooks.on_promote, demoting=False)
            if not self._may_promote(grant):  # on_demote may have finished first.
                plan.former_hooks.append(undoing(plan.hooks.on_promote))
            elif failure:
                raise Unavailable(f"on_promote failed: {failure}")
        plan.promote_again = False

    async def _run_hook(self, hook: Command, *, demoting: bool) -> str:
        """Returns why it failed, or an empty string."""
        log.info("running %s", shlex.join(hook[-4:]) if moves_address(hook) else name_of(hook))
        timeout_ms = effective_ms(self._plan.hooks.timeout_ms)
        spared = demoting and not self._supervisor.keeps_grant
        try:
            async with asyncio.timeout(timeout_ms / 1000):
                result = await self._processes.call(
                    hook, self._environment(demoting), spared=spared
                )
        except TimeoutError:
            return f"did not finish within {timeout_ms} ms and was killed"
        return "" if result.succeeded else result.text


async def _announce(interface: Interface, *, warn: bool) -> None:
    try:
        await announce(interface)
    except Unavailable as error:
        if warn:
            log.warning("clients may notice the move of %s late: %s", interface.virtual, error)

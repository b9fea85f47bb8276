"""Members for unit tests: the real classes, connected to a coordinator in memory."""

from collections.abc import Callable, Mapping
from typing import Any, Unpack

from coord.client import aio, sync
from coord.client.callbacks.sequencer import Callback
from coord.client.records import Grant
from coord.client.sync import MemberOptions
from coord.testing.controls import Controls
from coord.testing.coordinator import ENDPOINT

DEMOTED = "the test demoted this member"


class Member(aio.Member):
    """A `coord.Member` that needs no cluster. It is a standby until the test promotes it.

        async with coord.testing.Member("payments", "a", on_demote=stop) as member:
            grant = await member.promote()
            assert member.term() == grant.term
            await member.demote()

    It takes the same arguments, and runs callbacks and `run_while_primary` with the same code. So
    an exception in a callback is logged, not raised in the test. The differences:

    - It ignores `endpoints`, `tls`, `token`, `witness` and `state_file`.
    - Its lease lasts a day, and `report` does not affect its role.
    - Members do not know of each other, so two can be primary at once, as a fencing test needs.
    - `end_stuck_callbacks` is false by default, so that it does not end the test run.
    - Its release timeout is a group's default.
    - What a demotion cancels or waits for is reported as a RuntimeWarning too, not only logged.

    The methods below raise TimeoutError if the code under test has not reacted after 15 s.
    """

    def __init__(
        self,
        group: str,
        member: str,
        *,
        on_promote: Callback | None = None,
        on_demote: Callback | None = None,
        on_at_risk: Callback | None = None,
        **options: Unpack[MemberOptions],
    ) -> None:
        self._controls = Controls()
        super().__init__(
            group,
            member,
            on_promote=on_promote,
            on_demote=on_demote,
            on_at_risk=on_at_risk,
            **_in_memory(options, self._controls),
        )

    async def promote(self, slot: int = 0, *, term: int | None = None, wait: bool = True) -> Grant:
        """Makes this member the slot's primary, by default under the slot's next term, from 1.

        Returns when `on_promote` has returned and the work of `run_while_primary` has begun, or
        when the member has stepped down because `on_promote` raised. `wait=False` returns as
        soon as the member is primary. A primary keeps its term unless `term` names a higher one.
        """
        return await self._controls.promote(slot, term, wait)

    async def demote(self, slot: int = 0, *, why: str = DEMOTED, wait: bool = True) -> None:
        """Takes the slot away, as a switchover does. Does nothing to a standby.

        Returns when the work has ended and `on_demote` has returned. With `wait=False`, it returns
        as soon as the member is no longer primary.
        """
        await self._controls.demote(slot, why, wait)

    async def expire_lease(self) -> None:
        """Ends the session and with it all terms, as a long outage does. Returns when the work has
        stopped and the member has rejoined as a standby."""
        await self._controls.expire_lease()

    async def warn_at_risk(self) -> None:
        """Calls `on_at_risk` for each slot that the member owns, and waits for it to return."""
        await self._controls.warn_at_risk()


class SyncMember(sync.Member):
    """A `coord.sync.Member` that needs no cluster. See `coord.testing.Member`.

        with coord.testing.SyncMember("payments", "a", on_promote=start) as member:
            member.promote()
            member.demote()

    The work of `run_while_primary` runs in another thread, so it may begin after `promote` returns.
    """

    def __init__(
        self,
        group: str,
        member: str,
        *,
        on_promote: Callable[[Grant], object] | None = None,
        on_demote: Callable[[Grant], object] | None = None,
        on_at_risk: Callable[[Grant], object] | None = None,
        **options: Unpack[MemberOptions],
    ) -> None:
        self._controls = Controls()
        super().__init__(
            group,
            member,
            on_promote=on_promote,
            on_demote=on_demote,
            on_at_risk=on_at_risk,
            **_in_memory(options, self._controls),
        )

    def promote(self, slot: int = 0, *, term: int | None = None, wait: bool = True) -> Grant:
        """See `coord.testing.Member.promote`."""
        return self._started().run(self._controls.promote(slot, term, wait))

    def demote(self, slot: int = 0, *, why: str = DEMOTED, wait: bool = True) -> None:
        """See `coord.testing.Member.demote`."""
        self._started().run(self._controls.demote(slot, why, wait))

    def expire_lease(self) -> None:
        """See `coord.testing.Member.expire_lease`."""
        self._started().run(self._controls.expire_lease())

    def warn_at_risk(self) -> None:
        """See `coord.testing.Member.warn_at_risk`."""
        self._started().run(self._controls.warn_at_risk())


def _in_memory(options: Mapping[str, Any], controls: Controls) -> dict[str, Any]:
    replaced = {"endpoints": [ENDPOINT], "tls": None, "token": None, "state_file": None}
    return {"end_stuck_callbacks": False, **options, **replaced, "_build": controls.build}

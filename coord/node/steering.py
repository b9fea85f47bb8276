"""What operators ask a leader for: it judges the wish, submits the command, and waits for its
effect."""

from abc import ABC, abstractmethod
from collections.abc import Callable, Sequence

from coord.core.commands import AskRelease, Command, Transfer
from coord.core.events import Event
from coord.core.ids import GroupName, LogIndex, SlotIndex
from coord.core.planning import requests as wishes
from coord.core.planning.explain import explain, explain_member
from coord.core.planning.view import View
from coord.core.state import Outcome, State
from coord.node.handover import moved
from coord.node.port import Explanation


class Steering(ABC):
    """The half of `node.port.Coordinator` that needs a leader's view."""

    @property
    @abstractmethod
    def state(self) -> State: ...

    @abstractmethod
    async def submit(self, command: Command, *, timeout_ms: int = 10_000) -> Outcome: ...

    @abstractmethod
    def subscribe(self, listener: Callable[[Sequence[Event]], None]) -> Callable[[], None]: ...

    @abstractmethod
    def _view(self) -> View:
        """Raises NotLeader."""

    async def switchover(
        self,
        group: GroupName,
        slot: SlotIndex,
        to: str,
        *,
        reason: str,
        actor: str,
        request_id: str,
        timeout_ms: int = 30_000,
        dry_run: bool = False,
    ) -> LogIndex:
        view, known = self._view(), self.state.requests.get(request_id)
        command: AskRelease | None = None
        if known is None:
            command = wishes.switchover(
                view, group, slot, to, reason=reason, actor=actor, request_id=request_id
            )
        if dry_run:
            return LogIndex(0)
        return await moved(self, group, slot, command, known, timeout_ms)

    async def failover(
        self,
        group: GroupName,
        slot: SlotIndex,
        to: str,
        *,
        now: bool,
        reason: str,
        actor: str,
        request_id: str,
        timeout_ms: int = 60_000,
        dry_run: bool = False,
    ) -> tuple[LogIndex, list[str]]:
        view, known = self._view(), self.state.requests.get(request_id)
        command: AskRelease | Transfer | None = None
        losses: list[str] = []
        if known is None:
            command, losses = wishes.failover(
                view, group, slot, to, now=now, reason=reason, actor=actor, request_id=request_id
            )
        if dry_run:
            return LogIndex(0), losses
        return await moved(self, group, slot, command, known, timeout_ms), losses

    def explain(self, group: GroupName, what_if: str = "", member: str = "") -> Explanation:
        view = self._view()
        account = explain_member(view, group, member) if member else explain(view, group, what_if)
        return Explanation(
            summary=account.summary,
            verdicts=tuple((v.member, v.accepted, v.reason) for v in account.verdicts),
            successor=account.successor,
            proposal=account.proposal,
            worst_delay_ms=account.worst_delay_ms,
        )

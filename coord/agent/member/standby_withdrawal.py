"""Restarts a standby's program once routers and database sessions have left it."""

import asyncio
from collections.abc import Callable

from coord.agent.member.program import ProgramRunner
from coord.agent.member.session import GroupSession
from coord.agent.supervisor.machine import Supervisor
from coord.agent.supervisor.state import Phase


class StandbyWithdrawal:
    def __init__(
        self, supervisor: Supervisor, session: GroupSession, program: ProgramRunner
    ) -> None:
        self._supervisor = supervisor
        self._session = session
        self._program = program
        self._task: asyncio.Task[None] | None = None

    def request(
        self, restart: Callable[[], None], wanted: Callable[[], bool] = lambda: True
    ) -> None:
        """Calls `restart`, unless the program ends first or `wanted` becomes false. Callers repeat
        their request, so one that arrives during the wait is dropped."""
        process, runner = self._program.process, self._session.member.runner
        withdrawal = runner.handover.withdrawal if runner else None
        serves = self._supervisor.phase == Phase.READY and self._supervisor.active_grant is None
        if not serves or withdrawal is None or not withdrawal.may_begin():
            restart()
            return

        def is_pending() -> bool:
            return self._program.process is process and wanted()

        async def withdraw_and_restart() -> None:
            await withdrawal.run(is_pending)
            if is_pending():
                restart()

        if self._task is None or self._task.done():
            self._task = asyncio.create_task(withdraw_and_restart())

    def close(self) -> None:
        if self._task is not None:
            self._task.cancel()

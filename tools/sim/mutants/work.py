"""Patches that disable the SDK's safeguards for code that runs as the lease ends."""

from typing import Any

from coord.client.callbacks.exit_time import ExitTime
from coord.client.callbacks.overdue import OverdueCheck
from coord.client.member.suspension import Suspension
from coord.interfaces import MemberMs
from tools.sim.mutants.base import mutant
from tools.sim.patches import Original, Patches

OUTAGES = ("isolate_member", "freeze_all_nodes", "kill_leader")


@mutant("code that does not stop is ended before the lease", faults=OUTAGES, slow_work=True)
def exit_after_lease(patches: Patches) -> None:
    """Only the release timeout ends the process."""
    patches.replace(OverdueCheck, "_check_lease", lambda _: 0)


@mutant("code is told to stop a margin before the lease ends", faults=OUTAGES, slow_work=True)
def no_stop_margin(patches: Patches) -> None:
    patches.replace(Suspension, "suspend", lambda *_: None)


@mutant("a renewal starts suspended code again", faults=OUTAGES, slow_work=True)
def never_resumed(patches: Patches) -> None:
    patches.replace(Suspension, "_has_time", lambda _: False)


@mutant("a pause is followed by only one margin", faults=("freeze_member",), slow_work=True)
def endless_grace(patches: Patches) -> None:
    def check(original: Original, self: ExitTime, now: MemberMs, ends_ms: int, *rest: int) -> Any:
        if now >= ends_ms:
            self.count_as_paused()
        return original(self, now, ends_ms, *rest)

    patches.wrap(ExitTime, "check", check)

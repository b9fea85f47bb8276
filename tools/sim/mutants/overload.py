"""Mutants of the overload rule."""

from coord.client.lease.pace import OverloadPace
from coord.server.member import load
from tools.sim.mutants.base import mutant
from tools.sim.patches import Patches


@mutant("a primary leaves time for an election", overload="leader_hangs")
def pacing_spends_reserve(patches: Patches) -> None:
    patches.replace(OverloadPace, "_primary_ms", lambda _, usable_ms: usable_ms * 3 // 4)


@mutant("standbys yield to primaries", overload="shortage")
def standbys_do_not_yield(patches: Patches) -> None:
    patches.replace(OverloadPace, "_standby_ms", lambda *_: 0)


@mutant("a session that a group waits for is not postponed", overload="restart")
def needed_session_waits(patches: Patches) -> None:
    patches.replace(load, "_would_be_standby", lambda *_: True)

"""Mutants of the rules that tell a rollback of all nodes from a test copy."""

from dataclasses import replace
from typing import Any

from coord.core import receipts
from coord.core.state import State
from coord.node.addresses import NodeAddresses
from coord.node.receipts import Receipts, Shown
from tools.sim.mutants.base import mutant
from tools.sim.patches import Original, Patches


@mutant("a receipt from a copy at other addresses causes no recovery", rollback=True)
def copy_taken_for_rollback(patches: Patches) -> None:
    patches.replace(receipts, "is_from_own_site", lambda *_: True)


@mutant("a read-only client's receipt causes no recovery", rollback=True)
def viewer_proves_rollback(patches: Patches) -> None:
    def may_prove(original: Original, self: Receipts, state: State, shown: Shown) -> Any:
        return original(self, state, shown._replace(read_only=False))

    patches.wrap(Receipts, "_may_prove", may_prove)


@mutant("a rollback onto new addresses is noticed", rollback=True)
def earlier_sites_forgotten(patches: Patches) -> None:
    def is_from_own_site(state: State, raw: bytes) -> bool:
        return raw.startswith(receipts.issue(state)[: receipts.SITE_ID_BYTES])

    patches.replace(receipts, "is_from_own_site", is_from_own_site)


@mutant("a rollback is noticed although the move to the present addresses is lost", rollback=True)
def lost_move_taken_for_copy(patches: Patches) -> None:
    def is_from_own_site(original: Original, state: State, raw: bytes) -> Any:
        return original(replace(state, addresses=()), raw)

    patches.wrap(receipts, "is_from_own_site", is_from_own_site)


@mutant("nodes that move one at a time stay at their site", rollback=True)
def single_moves_unrecorded(patches: Patches) -> None:
    def due(original: Original, self: NodeAddresses, state: State, now_ms: int) -> Any:
        command = original(self, state, now_ms)
        return command if command and set(state.addresses).isdisjoint(command.running) else None

    patches.wrap(NodeAddresses, "due", due)

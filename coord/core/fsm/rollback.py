"""Recovers from a rollback of all nodes, which a client has proved with its receipt.

The state is then a backup of unknown age, and gets the treatment of a restore (see `restore`). Only
the cluster's identity stays. The audit entry cannot be reworded (see `coord.core.fsm`).
"""

from dataclasses import replace

from coord.core import receipts
from coord.core.commands import CheckReceipt, SetAddresses
from coord.core.fsm import restore
from coord.core.fsm.old_authority import judge
from coord.core.fsm.transaction import Transaction
from coord.core.identity import EPOCH_MS, EPOCH_START_MS
from coord.core.ids import TERM_COUNTER_BITS
from coord.core.state import Outcome

SPARE_EPOCHS = 10_000
"""A wall clock that would leave fewer epochs than this is wrong."""
TERMS_PER_MS = 1 << 20
SITES_KEPT = 64


def set_addresses(txn: Transaction, command: SetAddresses) -> Outcome:
    state = txn.state
    if state.addresses and set(state.addresses).isdisjoint(command.running):
        state.sites = (*state.sites, *command.running[:1])[-SITES_KEPT:]
    state.addresses = command.running + command.configured
    return Outcome()


def check_receipt(txn: Transaction, command: CheckReceipt) -> Outcome:
    """The receipt was issued before this entry was proposed, so an intact log has its change."""
    state = txn.state
    lost = receipts.find_missing(state, command.receipt)
    if lost is None or not receipts.is_from_own_site(state, command.receipt):
        return Outcome()
    client = f"client {command.client}" if command.client else "a client"
    evidence = (
        f"{client} has seen log index {lost.log_index} and term {lost.term} of a lost history; "
        f"the nodes were at index {txn.index - 1} and term {state.last_term}"
    )
    old = judge(state, replace(state.settings, lease_max_ms=lost.lease_max_ms))
    epoch, state.highest_term = _first_term(txn.at_ms, max(lost.term, state.last_term))
    state.settings = replace(state.settings, epoch=epoch)
    ending = Transaction(state, txn.index, txn.at_ms)
    restore.end_old_authority(ending, old, "all nodes were rolled back")
    txn.events += ending.events
    txn.audit("", "rollback", state.settings.cluster_id, evidence)
    state.rollback = state.audit[-1]
    txn.all_groups_changed()
    return Outcome()


def _first_term(wall_ms: int, seen_term: int) -> tuple[int, int]:
    """The new epoch and counter. They follow the clock, to be above those of an earlier recovery
    that was itself rolled back. The present minute is left to a restore."""
    epoch, rest_ms = divmod(wall_ms - EPOCH_START_MS - EPOCH_MS, EPOCH_MS)
    lowest = min((seen_term >> TERM_COUNTER_BITS) + 1, restore.EPOCH_MAX)
    usable = lowest <= epoch <= restore.EPOCH_MAX - SPARE_EPOCHS
    return epoch if usable else lowest, rest_ms * TERMS_PER_MS

"""Receipts, by which clients prove that the cluster has lost committed changes.

If all nodes are rolled back together, none of them can know it. So a node gives its clients a
receipt for the latest change, and they show their newest one in every call. It is signed with a key
in the replicated state, so no client can make one up.

A rolled-back cluster may pass the receipt's term and log index before that client returns. The
state therefore has a *mark* for each recent change: its index, and a hash of the history up to it.

A test copy of the nodes' disks has the same key, so a receipt also names the *site* that issued it.
A new site begins when no running node has its recorded address, and is named after the leader's new
one. Nodes that move or are replaced one at a time stay at their site. The first site has the empty
name, and its receipts are those of release 0.3.0, so a rollback to that release is noticed too.
"""

import hashlib
import hmac
from struct import Struct
from typing import TYPE_CHECKING, NamedTuple

from coord.core.ids import TERM_COUNTER_BITS

if TYPE_CHECKING:  # Clients import this module too.
    from coord.core.state import State

KEY_BYTES = 16
MARKS_KEPT = 4096
SITE_ID_BYTES, _SIGNATURE_BYTES = 4, 16
_MARK = Struct(">Q8s")
_CONTENT = Struct(">QQ8sQ")
RECEIPT_BYTES = SITE_ID_BYTES + _CONTENT.size + _SIGNATURE_BYTES


class Receipt(NamedTuple):
    term: int
    """The highest that had been granted, in any group."""
    log_index: int
    history: bytes
    lease_max_ms: int


def add_mark(state: "State", request_id: str, at_ms: int) -> None:
    """Marks the entry that is being applied. The hash leaves out its result, so that the receipts
    of a node with a diverged state are no proof against the others."""
    text = state.marks[-_MARK.size :] + f"{at_ms} {request_id}".encode()
    mark = _MARK.pack(state.applied, hashlib.blake2b(text, digest_size=8).digest())
    state.marks = state.marks[-(MARKS_KEPT - 1) * _MARK.size :] + mark


def issue(state: "State") -> bytes:
    """Empty below feature level 9."""
    if not state.marks:
        return b""
    index, history = _MARK.unpack(state.marks[-_MARK.size :])
    content = _CONTENT.pack(state.last_term, index, history, state.settings.lease_max_ms)
    return _sign(state, _site_id(state, state.sites[-1] if state.sites else ""), content)


def find_missing(state: "State", raw: bytes) -> Receipt | None:
    """The receipt's content, if this cluster or a copy issued it for a change that `state` lacks.
    That proves a rollback only if `state` has all that is committed, and `is_from_own_site`."""
    content = raw[SITE_ID_BYTES:-_SIGNATURE_BYTES]
    if len(raw) != RECEIPT_BYTES or not state.marks:
        return None
    if not hmac.compare_digest(raw, _sign(state, raw[:SITE_ID_BYTES], content)):
        return None
    receipt = Receipt(*_CONTENT.unpack(content))
    if receipt.term > state.last_term:
        return receipt
    if receipt.term >> TERM_COUNTER_BITS < state.settings.epoch:
        return None  # The cluster has recovered since.
    if receipt.log_index < _MARK.unpack_from(state.marks)[0]:
        return None
    found = state.marks.rfind(_MARK.pack(receipt.log_index, receipt.history)) >= 0
    return None if found else receipt


def is_from_own_site(state: "State", raw: bytes) -> bool:
    """Earlier sites count, because the nodes may have been rolled back onto new addresses. So do
    the present addresses, because the move to them may be among the lost changes."""
    sites = ("", *state.sites, *state.addresses)
    return any(raw.startswith(_site_id(state, site)) for site in sites)


def choose(kept: bytes, received: bytes) -> bytes:
    """The receipt that a client keeps: the later one, unless the key or the site differs."""
    if len(received) != RECEIPT_BYTES:
        return kept
    same_site = kept[:SITE_ID_BYTES] == received[:SITE_ID_BYTES]
    return max(kept, received) if same_site else received


def _site_id(state: "State", site: str) -> bytes:
    return hashlib.blake2b(site.encode(), key=state.receipt_key, digest_size=SITE_ID_BYTES).digest()


def _sign(state: "State", site_id: bytes, content: bytes) -> bytes:
    signed = content if site_id == _site_id(state, "") else site_id + content
    signature = hashlib.blake2b(signed, key=state.receipt_key, digest_size=_SIGNATURE_BYTES)
    return site_id + content + signature.digest()

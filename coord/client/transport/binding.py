"""Which cluster a client belongs to. Does no I/O.

Every call names that cluster, and a node of any other refuses it. After a refusal, and before the
first call, the client asks all its endpoints who they are (`coord.client.transport.survey`), and
`ClusterBinding.settle` decides from the answers. That is the only way to another cluster.

At its first contact, a client that neither names nor remembers a cluster stays with the one that
answers, even if that is the wrong one. If two answer, it reports an error.

A restored cluster lists its *ancestors*: the cluster in the backup, and those from which that one
was restored. A client of an ancestor moves to it, and never returns. It must not move while its own
cluster still works, so all of this must hold:

- The restored cluster has a leader, and answers at a configured endpoint.
- No node of the client's own cluster is in contact with a leader.
- A member's lease has ended, because until then its cluster may only be restarting. It skips this
  wait if the restored cluster answers at every configured endpoint.

Two clusters that were restored from one backup are *siblings*, unless the second restore read the
first one's data, and so made it an ancestor. A client moves to a sibling only if that has a higher
epoch, and answers at every configured endpoint.
"""

import os
from collections.abc import Callable, Collection, Mapping
from dataclasses import asdict, dataclass, replace
from typing import Any

from coord.api.v1 import types_pb2
from coord.core import receipts
from coord.core.identity import ANCESTORS_KEPT, ClusterIdentity, merge_ancestors
from coord.core.ids import NAME
from coord.errors import Conflict, InvalidArgument, Unavailable
from coord.interfaces import MemberMs
from coord.wire.identity import FOREIGN, RECEIPT_KEY, naming

CLUSTER_VARIABLE = "COORD_CLUSTER"
VERDICT_MS = 3_000
"""How long the finding that no endpoint is usable stands without being confirmed."""
NO_CLUSTER = ClusterIdentity("?")
"""No cluster has this ID, so a call that names it has no effect."""
HOW_TO_TELL = f"`cluster` (SDK, agent.toml), --cluster or {CLUSTER_VARIABLE}"


@dataclass(frozen=True, slots=True)
class Answer:
    """What a node says about its cluster."""

    identity: ClusterIdentity
    """Empty, or without its UID, if the node has not applied that part of the log."""
    has_leader: bool = False


def identity_in(header: types_pb2.ResponseHeader) -> ClusterIdentity:
    ancestry = header.node_list.ancestry
    ancestors = tuple(ancestry.ancestors[:ANCESTORS_KEPT])
    return ClusterIdentity(header.cluster_id, header.cluster_uid, ancestry.restore_epoch, ancestors)


def expected_cluster(given: str) -> ClusterIdentity:
    """The identity in `given`, or else in the environment. Raises InvalidArgument."""
    text = given or os.environ.get(CLUSTER_VARIABLE, "")
    try:
        return ClusterIdentity.parse(text) if text else ClusterIdentity()
    except ValueError as error:
        raise InvalidArgument(f"{'cluster' if given else CLUSTER_VARIABLE}: {error}") from None


class ClusterBinding:
    """The cluster of a client, or of all that share a `NodeDirectory`."""

    def __init__(
        self, configured: Collection[str], expected: ClusterIdentity = ClusterIdentity()
    ) -> None:
        """`expected` is what the user has named: the cluster, or one of its ancestors."""
        self.expected = expected
        self.identity = ClusterIdentity()
        """Its ancestors include every cluster that this client has left for it."""
        self.receipt = b""
        """For the latest change that this client knows of (see `coord.core.receipts`)."""
        self.must_ask = len(set(configured)) > 1 or bool(expected)
        """No call may take effect before a survey, because the endpoints may disagree."""
        self.problem = ""
        """What the last survey found wrong, with the remedy."""
        self.is_replaced = False
        """Whether the last survey found none of its own nodes, and another cluster that cannot be
        followed at most endpoints."""
        self.on_change: Callable[[], object] = lambda: None
        self._configured = frozenset(configured)
        self._unusable_until_ms: MemberMs | None = None
        self._stay_until_ms: MemberMs | None = None

    # Calls.

    def metadata(self) -> tuple[tuple[str, bytes], ...]:
        named = naming(NO_CLUSTER if self.must_ask else self.identity or self.expected)
        return (*named, (RECEIPT_KEY, self.receipt)) if self.receipt else named

    def admit(self, header: types_pb2.ResponseHeader) -> bool:
        """Whether a response may be used. The first one binds a client that need not ask."""
        own = self.identity or self.expected
        if self.must_ask or (own and own.id != header.cluster_id):
            return False
        if own.uid and own.uid != header.cluster_uid:
            return False
        self._unusable_until_ms, self.is_replaced = None, False
        self.keep_receipt(header.receipt)
        if header.cluster_id:
            self._bind(identity_in(header))
        return True

    def keep_receipt(self, receipt: bytes) -> None:
        self.receipt = receipts.choose(self.receipt, receipt)

    def refusal(self, endpoint: str) -> Unavailable:
        """The error for a call that reached another cluster."""
        own = self.identity or self.expected
        if not own and not self.problem:
            return Unavailable(f"it is not known yet which cluster {endpoint} belongs to")
        return Unavailable(self.problem or f"{endpoint} {FOREIGN} '{own}'")

    def verdict(self, now: MemberMs) -> Conflict | None:
        """An error if only an operator can help."""
        unusable = self._unusable_until_ms is not None and now < self._unusable_until_ms
        return Conflict(self.problem) if unusable else None

    def stay_until(self, at_ms: MemberMs) -> None:
        """A member's lease lasts until then, so its cluster may only be restarting."""
        self._stay_until_ms = max(at_ms, self._stay_until_ms or at_ms)

    # Surveys.

    def settle(self, answers: Mapping[str, Answer], now: MemberMs) -> None:
        """Takes the answers of all endpoints that gave one."""
        known = {endpoint: one for endpoint, one in sorted(answers.items()) if one.identity}
        self.problem, self._unusable_until_ms, self.is_replaced = "", None, False
        if not known:
            return
        if self.identity:
            self._follow(known, now)
        clusters = self._candidates(known) if self.must_ask or not self.identity else []
        if len(clusters) == 1:
            self.must_ask = False
            self._bind(clusters[0])
        elif clusters:
            self.must_ask, self._unusable_until_ms = True, now + VERDICT_MS
            self.problem = (
                f"the endpoints lead to different clusters ({_describe(known)}). Remove the wrong "
                f"ones, or name the right cluster with {HOW_TO_TELL}"
            )
            return
        own = self.identity or self.expected
        foreign = {
            endpoint: one for endpoint, one in known.items() if not one.identity.matches(own)
        }
        if self._configured & foreign.keys():
            self.problem = f"an endpoint {FOREIGN} '{own}' ({_describe(foreign)}). "
            if len(foreign) < len(known):
                self.problem += "Remove it from the endpoints"
                return
            if any(
                one.identity.descends_from(own)
                or (one.identity.is_later_sibling_of(own) and not one.has_leader)
                for one in foreign.values()
            ):
                self.problem += "That is a restored cluster, which cannot be followed yet"
                return
            self.problem += (
                f"Correct the endpoints. If '{own}' is gone for good, as after a rebuild, name its "
                f"replacement with {HOW_TO_TELL} and restart this program"
            )
            self.is_replaced = 2 * len(self._configured & foreign.keys()) > len(self._configured)
            if self._configured <= foreign.keys():
                self._unusable_until_ms = now + VERDICT_MS

    def _candidates(self, known: Mapping[str, Answer]) -> list[ClusterIdentity]:
        """The clusters that a first contact can mean. The remains of a restored one are none."""
        own = self.identity or self.expected
        answers = [
            one
            for one in known.values()
            if not own
            or one.identity.matches(own)
            or (not self.identity and one.identity.descends_from(own))
        ]
        clusters: list[ClusterIdentity] = []
        for one in sorted(answers, key=lambda one: not one.identity.uid):
            replaced = any(other.identity.descends_from(one.identity) for other in answers)
            if (one.has_leader or not replaced) and not any(map(one.identity.matches, clusters)):
                clusters.append(one.identity)
        return clusters

    def _follow(self, known: Mapping[str, Answer], now: MemberMs) -> None:
        """Moves to a restored cluster, unless the own one may still be running.

        A descendant was declared to replace the own cluster. Nobody has said that of a sibling,
        which comes from a backup older than the own cluster, so it must have taken over every
        configured endpoint.
        """
        own = self.identity
        if any(one.has_leader and one.identity.matches(own) for one in known.values()):
            return
        configured = [known[endpoint] for endpoint in known if endpoint in self._configured]
        waited = self._stay_until_ms is None or now >= self._stay_until_ms
        for one in sorted(configured, key=lambda one: -one.identity.epoch):
            new = one.identity
            everywhere = sum(other.identity.matches(new) for other in configured) == len(
                self._configured
            )
            if one.has_leader and (
                (new.descends_from(own) and (waited or everywhere))
                or (new.is_later_sibling_of(own) and everywhere)
            ):
                self._move(new)
                return

    def _bind(self, seen: ClusterIdentity) -> None:
        """Adds what `seen` tells about the own cluster."""
        own = self.identity
        if not own or (seen.uid and not own.uid) or seen.epoch > own.epoch:
            is_expected = seen.matches(self.expected) and not seen.descends_from(self.expected)
            uid = own.uid or seen.uid or (self.expected.uid if is_expected else "")
            ancestors = merge_ancestors(own.ancestors, seen.ancestors)
            self.identity = ClusterIdentity(seen.id, uid, max(own.epoch, seen.epoch), ancestors)
            self.must_ask &= not uid  # An ID from a state file may fit several clusters.
            self.on_change()

    def _move(self, new: ClusterIdentity) -> None:
        self.identity = replace(new, ancestors=merge_ancestors(self.identity.line(), new.ancestors))
        self.must_ask = False
        self.on_change()

    # State files.

    def snapshot(self) -> dict[str, Any] | None:
        """What `restore` needs, as JSON."""
        receipt = {"receipt": self.receipt.hex()} if self.receipt else {}
        return asdict(self.identity) | receipt if self.identity else None

    def restore(self, snapshot: Mapping[str, Any]) -> bool:
        """Takes the cluster of an earlier process, unless the user has named another one since.

        Returns False if this client belongs to an unrelated cluster already. Raises KeyError,
        TypeError or ValueError if the snapshot is malformed.
        """
        stored = ClusterIdentity(
            snapshot["id"],
            str(snapshot.get("uid", "")),
            int(snapshot.get("epoch", 0)),
            tuple(map(str, snapshot.get("ancestors", ()))),
        )
        if not NAME.fullmatch(stored.id):
            raise ValueError(f"{stored.id!r} is not the ID of a cluster")
        own = self.identity
        if self.expected and not stored.continues(self.expected):
            return True
        if not own or own.matches(stored):
            self._bind(stored)
        elif stored.descends_from(own):
            self._move(stored)
        if self.identity.matches(stored):
            receipt = bytes.fromhex(snapshot.get("receipt", ""))
            self.receipt = receipts.choose(receipts.choose(b"", receipt), self.receipt)
        return self.identity.continues(stored)


def _describe(answers: Mapping[str, Answer]) -> str:
    endpoints: dict[str, list[str]] = {}
    for endpoint, answer in answers.items():
        endpoints.setdefault(str(answer.identity), []).append(endpoint)
    return "; ".join(f"'{name}' at {', '.join(some)}" for name, some in endpoints.items())

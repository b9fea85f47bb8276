"""Mutants of failsafe mode: the member's rules in `client.failsafe.tracker`, and the coordinator's
in `core.failsafe`. Where both sides enforce a rule, the mutant removes it from both.

These safeguards have no mutant. A test in tests/client/failsafe/test_tracker.py,
tests/core/test_failsafe.py or tests/core/test_failsafe_waits.py fails if one is removed.

- A member that works as primary promises nothing. Removing it causes no overlap. The member refuses
  an earlier primary anyway, because of its lower term, and a promise to a later one is harmless.
- A member promises only to successors, and for no longer than their lease with its drift margin.
  The connections between members already refuse other callers, and no simulated member asks for a
  longer promise.
- A member that may itself be the former primary does not report that primary as stopped while its
  own work is still stopping. The checkers count an SDK member as stopped once it has given up its
  term, so they do not see work that continues.
- A member keeps its promise even if a restored cluster, which knows of no former primary, grants it
  the slot, and even after a restart (test_failsafe_links.py). Such a restore is exempt from the
  check for two primaries.
- Proof that a process has stopped (rule 5) counts only if every former primary knows that process's
  certificate. A primary does not extend its deadline with a certificate that it has given up. It
  matters only if a copy of the member acts within one round trip of the certificate's registration.
- Promises that were given for one term do not extend the next. If a second primary's session
  expires, the cluster still waits as long as the first one requires. It matters only if the
  successors, the lease or the drift change between two terms in quick succession.
"""

from dataclasses import replace
from functools import partial
from typing import Any

from coord.client.failsafe import tracker
from coord.client.failsafe.tracker import FailsafeTracker, FailsafeView, LeaseFacts, Peer
from coord.client.lease.handoff import HandoffTracker
from coord.client.lease.records import Authority
from coord.client.lease.tracker import LeaseTracker
from coord.client.member import registration
from coord.client.member.failsafe_runner import FailsafeRunner
from coord.client.member.registration import Registration
from coord.core import failsafe
from coord.core.fsm import failsafe as handlers
from coord.core.fsm import restore
from coord.core.fsm.transaction import Transaction
from coord.core.ids import GroupName, LogIndex, Term
from coord.core.leases import LeaseClock
from coord.core.state import Failsafe, Group, Session, State, Successor
from coord.interfaces import MemberMs, NodeMs
from tools.sim.mutants.base import mutant
from tools.sim.patches import Original, Patches

CUT_OFF = ("members_lose_the_nodes",)
SLOW = (*CUT_OFF, "slow_path_between_members")
JOINS = (*CUT_OFF, "member_joins", "member_joins", "member_joins")
COPIES = ("copy_takes_the_incarnation",)
_mutant = partial(mutant, failsafe=True, faults=CUT_OFF)

# ---- the member ----


@_mutant("an extension runs from before the request, not from the answer", faults=SLOW)
def extension_from_answer(patches: Patches) -> None:
    def answered(
        original: Original, self: FailsafeTracker, now: MemberMs, number: int, peer: Peer
    ) -> None:
        if round_ := self._rounds.get(number):
            round_.at_ms = now
        original(self, now, number, peer)

    patches.wrap(FailsafeTracker, "answered", answered)


@_mutant("a promise is longer, and an extension shorter, than the lease", drift_ppm=50_000)
def promise_without_margins(patches: Patches) -> None:
    patches.replace(tracker, "holder_deadline_ms", lambda at_ms, span_ms, _: at_ms + span_ms)
    patches.replace(tracker, "expiry_wait_ms", lambda span_ms, _: span_ms)


@_mutant("an extension needs a promise from every other successor")
def one_promise_suffices(patches: Patches) -> None:
    unanimous = staticmethod(lambda round_, view: bool(round_.answered) or not view.peers)
    patches.replace(FailsafeTracker, "_is_unanimous", unanimous)


@_mutant("promises extend a lease only up to the limit")
def no_failsafe_limit(patches: Patches) -> None:
    patches.replace(FailsafeTracker, "_limit_ms", staticmethod(lambda view, lease: 1 << 60))


@_mutant(
    "a deadline that has passed is never extended",
    faults=(*CUT_OFF, "slow_path_between_members", *("cut_path_between_members",) * 4),
    rapid_faults=True,
)
def late_promise_revives(patches: Patches) -> None:
    def promised(original: Original, self: LeaseTracker, now: MemberMs, *args: Any) -> Any:
        actions = original(self, now, *args)
        view, ended_ms = self.failsafe.view, self.authority.until_ms
        if view and self.session and not self._terms and 0 in self._given_up and now >= ended_ms:
            self.failsafe._extend(view, self._lease_facts())
            if self.failsafe.extended_ms > now:
                self._terms[0] = self._given_up[0]
                self.authority = Authority(self.failsafe.extended_ms, self._terms)
        return actions

    patches.wrap(LeaseTracker, "promised", promised)


@_mutant(
    "a member that knows a later term promises nothing, so that it can take over",
    faults=("member_stalls",),
    nodes=3,
)
def promises_to_old_terms(patches: Patches) -> None:
    def promise(
        original: Original, self: FailsafeTracker, peer: Peer, term: int, *args: Any, **kwargs: Any
    ) -> Any:
        return original(self, peer, max(term, self._lowest_term), *args, **kwargs)

    patches.wrap(FailsafeTracker, "promise", promise)


@_mutant("a member takes up no grant before its promises have ended")
def grant_ignores_promises(patches: Patches) -> None:
    patches.replace(FailsafeTracker, "_promises_have_ended", lambda self: True)


@_mutant(
    "a primary extends its lease only while it holds its registered incarnation",
    faults=COPIES,
    agents=True,
)
def extends_without_incarnation(patches: Patches) -> None:
    def is_confirmed_successor(self: FailsafeTracker, view: FailsafeView) -> bool:
        return view.confirmed and holds_incarnation(self, view)

    holds_incarnation = FailsafeTracker._holds_incarnation
    patches.replace(FailsafeTracker, "_is_confirmed_successor", is_confirmed_successor)
    patches.replace(FailsafeTracker, "_holds_incarnation", lambda self, view: bool(view.registered))


@_mutant(
    "only the process with the confirmed incarnation follows a former primary",
    faults=COPIES,
    agents=True,
)
def takes_up_without_incarnation(patches: Patches) -> None:
    patches.replace(FailsafeTracker, "_is_confirmed_successor", lambda self, view: True)


@_mutant("a process promises only for the incarnation that it holds", faults=COPIES, agents=True)
def any_incarnation_promises(patches: Patches) -> None:
    def answer(original: Original, self: FailsafeRunner, peer: Peer, request: Any) -> Any:
        if listener := self._tracker.failsafe.listener:
            request.incarnation = listener.incarnation
        return original(self, peer, request)

    patches.wrap(FailsafeRunner, "_answer", answer)


@_mutant("the answer to a test of the links extends nothing")
def link_test_is_a_promise(patches: Patches) -> None:
    def extend(original: Original, self: FailsafeTracker, *args: Any) -> None:
        for round_ in self._rounds.values():
            round_.promises = True
        original(self, *args)

    patches.wrap(FailsafeTracker, "_extend", extend)


@_mutant("a restarted member waits for the promises of its earlier process")
def restart_forgets_promises(patches: Patches) -> None:
    def free_at_ms(original: Original, self: FailsafeTracker, view: FailsafeView) -> Any:
        return original(self, view and replace(view, former_promise_ms=0))

    patches.wrap(FailsafeTracker, "_free_at_ms", free_at_ms)
    patches.replace(Registration, "set_promise", lambda self, duration_ms: None)


@_mutant(
    "the owner acknowledges a new set only when no promise extends its lease",
    faults=("member_joins",),
)
def acknowledged_while_extended(patches: Patches) -> None:
    def may_acknowledge(
        original: Original,
        self: FailsafeTracker,
        now: MemberMs,
        view: FailsafeView,
        lease: LeaseFacts,
    ) -> Any:
        return original(self, now, view, lease._replace(deadline_ms=self.extended_ms))

    patches.wrap(FailsafeTracker, "_may_acknowledge", may_acknowledge)


@_mutant("a member reports the former primary as stopped only after its promises")
def reported_while_promising(patches: Patches) -> None:
    def has_outwaited(original: Original, self: FailsafeTracker, *args: Any) -> Any:
        real, self.node_ms = self.node_ms, lambda: NodeMs(1 << 60)
        try:
            return original(self, *args)
        finally:
            self.node_ms = real

    patches.wrap(FailsafeTracker, "_has_outwaited_former", has_outwaited)


@_mutant(
    "a reloaded agent knows which part of its deadline comes from promises",
    faults=(*CUT_OFF, "agent_is_reloaded"),
    agents=True,
)
def handoff_forgets_extension(patches: Patches) -> None:
    def state(original: Original, self: HandoffTracker) -> Any:
        saved = original(self)
        return saved and replace(saved, extension_ms=0)

    patches.wrap(HandoffTracker, "_failsafe_state", state)


# ---- the coordinator ----


@_mutant("only a successor that every running primary knows is granted the slot", faults=JOINS)
def unconfirmed_are_eligible(patches: Patches) -> None:
    def why_ineligible(original: Original, *args: Any, asserted: bool = False) -> Any:
        return original(*args, asserted=True)

    patches.wrap(failsafe, "why_ineligible", why_ineligible)
    takes_up_without_incarnation.change(patches)


@_mutant(
    "a member that has not registered, such as an older release, is granted nothing",
    faults=(*CUT_OFF, *("member_is_downgraded",) * 10),
)
def unregistered_are_eligible(patches: Patches) -> None:
    def why_ineligible(original: Original, state: State, session: Session, **kwargs: Any) -> Any:
        record = state.groups[session.group].failsafe
        registered = record is not None and failsafe.is_registered(record, session)
        return original(state, session, **kwargs) if registered else ""

    patches.wrap(failsafe, "why_ineligible", why_ineligible)


@_mutant(
    "an owner from before the mode may outlast its lease once it has registered",
    faults=(*CUT_OFF, *("operator_turns_failsafe_off",) * 4),
)
def registered_owner_not_awaited(patches: Patches) -> None:
    def registered(original: Original, *args: Any, **keywords: Any) -> Any:
        return original(*args, **keywords | {"is_owner": False})

    patches.wrap(failsafe, "registered", registered)


@_mutant(
    "a longer limit stays in force until the owner has acknowledged the shorter one",
    faults=("operator_changes_an_unreachable_group",),
)
def limit_lowered_at_once(patches: Patches) -> None:
    def limit_changed(original: Original, group: Group, *args: Any) -> Any:
        record = original(group, *args)
        return replace(record, limit_ms=group.spec.failsafe_ms or record.limit_ms)

    patches.wrap(failsafe, "limit_changed", limit_changed)


@_mutant("a new owner confirms no successor while a former primary may be running", faults=JOINS)
def confirmed_despite_former(patches: Patches) -> None:
    def acknowledged(original: Original, record: Failsafe, *args: Any) -> Any:
        changed = original(replace(record, former_term=Term(0)), *args)
        return replace(changed, former_term=record.former_term)

    def may_acknowledge(
        original: Original,
        self: FailsafeTracker,
        now: MemberMs,
        view: FailsafeView,
        lease: LeaseFacts,
    ) -> Any:
        return original(self, now, replace(view, former_term=0), lease)

    patches.wrap(failsafe, "acknowledged", acknowledged)
    patches.wrap(FailsafeTracker, "_may_acknowledge", may_acknowledge)


@_mutant("only a confirmed successor can show that the former primary has stopped", faults=JOINS)
def unconfirmed_may_report(patches: Patches) -> None:
    def register(original: Original, *args: Any, **kwargs: Any) -> Any:
        record, entry = original(*args, **kwargs)
        return record, replace(entry, since=LogIndex(0))

    def send_report(
        original: Original,
        self: FailsafeTracker,
        now: MemberMs,
        view: FailsafeView,
        lease: LeaseFacts,
    ) -> Any:
        return original(self, now, replace(view, confirmed=True), lease)

    patches.wrap(handlers, "_register", register)
    patches.wrap(FailsafeTracker, "_send_report", send_report)


@_mutant(
    "a process with another incarnation is a new successor",
    faults=(*CUT_OFF, "member_is_cloned", "member_is_cloned"),
)
def clone_is_same_successor(patches: Patches) -> None:
    def registered(
        original: Original, state: State, record: Failsafe, new: Successor, **kwargs: Any
    ) -> Any:
        entries = tuple(
            replace(entry, incarnation=new.incarnation) if entry.member == new.member else entry
            for entry in record.successors
        )
        return original(state, replace(record, successors=entries), new, **kwargs)

    patches.wrap(failsafe, "registered", registered)


@_mutant(
    "failsafe mode stays in force until the owner has acknowledged its end",
    faults=(*CUT_OFF, *("operator_turns_failsafe_off",) * 4),
)
def turned_off_at_once(patches: Patches) -> None:
    def limit_changed(original: Original, group: Group, *args: Any) -> Any:
        record = original(group, *args)
        return record if group.spec.failsafe_ms else replace(record, armed=False)

    patches.wrap(failsafe, "limit_changed", limit_changed)


@_mutant(
    "a restored cluster waits for the failsafe limit",
    faults=(*CUT_OFF, *("restore_from_backup",) * 5),
)
def restore_ignores_limit(patches: Patches) -> None:
    def judge(original: Original, *args: Any) -> Any:
        old = original(*args)
        return replace(old, failsafe_ms=dict.fromkeys(old.failsafe_ms, 1))

    patches.wrap(restore, "judge", judge)


@_mutant("without a report, a former primary counts as running until its limit")
def limit_not_awaited(patches: Patches) -> None:
    def owner_expired(original: Original, *args: Any) -> Any:
        record = original(*args)
        return replace(record, former_wait_ms=record.former_promise_ms)

    patches.wrap(failsafe, "owner_expired", owner_expired)


@_mutant(
    "a deleted group keeps its name while a former primary may be running",
    faults=(*CUT_OFF, *("operator_recreates_a_failsafe_group",) * 5),
)
def deleted_name_reused(patches: Patches) -> None:
    def is_in_use(self: Transaction, group: GroupName) -> bool:
        return any(member.session for member in self.state.members.get(group, {}).values())

    patches.replace(Transaction, "_is_in_use", is_in_use)


@_mutant(
    "after an outage, members have a whole lease to reconnect", faults=("member_stalls",), nodes=3
)
def no_grace_after_outage(patches: Patches) -> None:
    patches.replace(LeaseClock, "grace_until_ms", lambda *_: 0)


# ---- proof of a stop ----


@_mutant(
    "a state file proves a stop only if it was written after that stop",
    faults=(*CUT_OFF, "member_is_cloned", "member_is_cloned"),
)
def state_file_is_proof(patches: Patches) -> None:
    """As if finding the file on another boot showed that its process has ended."""

    def follow_lease(original: Original, self: FailsafeRunner) -> None:
        original(self)
        listener, known = self._tracker.failsafe.listener, self._registration._open_request
        if (
            listener
            and failsafe.fingerprint(listener.certificate) not in known.stopped_certificates
        ):
            self._registration.stopped(listener.certificate)

    patches.wrap(FailsafeRunner, "follow_lease", follow_lease)


@_mutant(
    "the proof of a stop says nothing about the member's later processes",
    faults=(*CUT_OFF, "hosts_shut_down", "member_is_cloned", "member_is_cloned"),
)
def old_stop_is_proof(patches: Patches) -> None:
    patches.replace(failsafe, "fingerprint", lambda _: "00")
    patches.replace(registration, "fingerprint", lambda _: "00")


@_mutant(
    "a former primary may outlast a stopped successor by one promise", faults=("hosts_shut_down",)
)
def stop_ends_wait_at_once(patches: Patches) -> None:
    def settle(original: Original, record: Failsafe, *args: Any) -> Any:
        settled = original(record, *args)
        is_shorter = settled and settled.former_wait_ms < record.former_wait_ms
        return original(failsafe.former_stopped(settled), *args) if is_shorter else settled

    patches.wrap(failsafe, "settle", settle)

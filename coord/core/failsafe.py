"""The coordinator's rules for failsafe mode, as functions of a group's `Failsafe` record.

In failsafe mode a primary outlasts its lease for as long as every other member of the successor set
promises it not to take over (`coord.client.failsafe`). The coordinator's part is to grant the slot
only to a member that such a primary has to ask. That member waits until its promises have ended.

- A successor is *confirmed* once every primary that may be running knows of it: the owner has
  acknowledged a version of the set that contains it, or no primary can be extending its lease.
- An owner whose session expires may still be running. It is the *former primary* until a confirmed
  successor reports that its promises have ended, the failsafe limit has passed, or an operator
  declares it dead.
- A successor has *stopped* if it says so itself, or if its witness saw it die. That is a fact about
  one certificate, and stays true whoever delivers it, and however late. A primary that knows this
  certificate is that successor or needs its promise, so it ends within one promise. A process that
  started with the proof takes the stopped one's place, on any host.
- A process that registers while its predecessor still exists is not confirmed. The entries that a
  primary may know are then kept as `earlier`. The member is confirmed again once each of them is
  gone: it has stopped, or the member now holds the names of its incarnation.

tools/model/failsafe.pml is a model of these rules. The messages of `why_ineligible` can be stored
in the replicated state and cannot be reworded (see `coord.core.fsm`).
"""

import hashlib
from collections.abc import Container
from dataclasses import replace

from coord.core.ids import NO_SESSION, LogIndex, MemberId, Term
from coord.core.leases import expiry_wait_ms
from coord.core.levels import REPLACEMENT_LEVEL
from coord.core.state import Failsafe, Group, GroupSpec, Session, State, Successor

SUCCESSORS_MAX = 16
"""The primary needs a promise from each of them, and every change is sent to all of them."""
STOPPED_KEPT = 4
"""How many of its stopped certificates a member keeps. Only the last that it registered matters."""
EARLIER_MAX = 4
"""A member with more `earlier` entries loses them all."""
NAME_SEPARATOR = "+"
"""An incarnation consists of one or more names, each of which only one process has at a time."""


def fingerprint(certificate: bytes) -> str:
    """As in `Open.stopped_certificates` of the API."""
    return hashlib.sha256(certificate).hexdigest()


def find(record: Failsafe, member: MemberId) -> Successor | None:
    return next((entry for entry in record.successors if entry.member == member), None)


def provable(record: Failsafe) -> tuple[Successor, ...]:
    """The entries for which proof of a stop is accepted."""
    return record.successors + record.earlier + record.dropped


def _earlier(record: Failsafe, member: MemberId) -> list[Successor]:
    """All entries of the member that a primary may be asking, or none if one may lack it."""
    entry, kept = find(record, member), [one for one in record.earlier if one.member == member]
    if entry is None:
        dropped = () if record.armed else record.dropped
        return kept or [d for d in dropped if d.member == member and d.since <= record.confirmed]
    if entry.since <= record.confirmed:
        return [entry]
    return [*kept, entry] if kept and record.armed and entry not in kept else kept


def _is_gone(record: Failsafe, entry: Successor) -> bool:
    """Whether its incarnation has had no other certificate that a primary may know."""
    return entry.stopped and 0 < entry.key_since <= max(entry.since, record.confirmed)


def requirements(record: Failsafe, member: MemberId) -> tuple[set[str], set[str]]:
    """The names that a process must hold to be confirmed in place of the member's earlier ones, and
    the fingerprints of whose stop it must know. Both are empty if that is not possible."""
    names: set[str] = set()
    stops: set[str] = set()
    for entry in _earlier(record, member):
        if _is_gone(record, entry):
            stops.add(fingerprint(entry.certificate))
        else:
            names.update(entry.incarnation.split(NAME_SEPARATOR))
    return names, stops


def takes_place(record: Failsafe, new: Successor, follows: Container[str]) -> bool:
    """Whether `new` meets the `requirements`. See `registered` for `follows`."""
    names, stops = requirements(record, new.member)
    holds = names.issubset(new.incarnation.split(NAME_SEPARATOR))
    return bool(names or stops) and holds and all(stop in follows for stop in stops)


def is_registered(record: Failsafe, session: Session) -> bool:
    """Whether this session has reported its incarnation."""
    return any(entry.session == session.handle for entry in record.successors)


def has_room(state: State, record: Failsafe, member: MemberId) -> bool:
    """Whether the member can register, if necessary in place of one that has no session."""
    others = [entry for entry in record.successors if entry.member != member]
    return sum(entry.session in state.sessions for entry in others) < SUCCESSORS_MAX


def why_ineligible(state: State, session: Session, *, asserted: bool = False) -> str:
    """Why failsafe mode forbids a grant to this session. Empty if it does not. `asserted`: an
    operator declares every earlier primary dead."""
    record = state.groups[session.group].failsafe
    if record is None:
        return ""
    if session.lock:  # It gives no promises, and never outlasts its lease.
        may_run = (record.armed or record.former_term) and not asserted
        return "a primary in failsafe mode may be running, and asks no lock" if may_run else ""
    entry = find(record, session.member)
    if entry is None or entry.session != session.handle:
        if not has_room(state, record, session.member):
            return f"a group in failsafe mode has at most {SUCCESSORS_MAX} successors"
        return (
            "it has not registered for failsafe mode (its SDK or agent is older, or cannot open "
            "its port: see its log)"
        )
    if asserted or entry.since <= record.confirmed:
        return ""
    if not record.former_term:
        return "the primary has yet to acknowledge it as a successor in failsafe mode"
    return (
        f"{record.former_member or 'an earlier primary'} may still be running in failsafe mode, "
        f"for up to {record.former_wait_ms // 1000} s, and does not know this process; if it has "
        f"certainly stopped: coordctl failover {session.group} --to {session.member} --now"
    )


def why_exposed(state: State, group: Group) -> str:
    """Why the primary of a group in failsafe mode would stop if the nodes failed now. Empty if it
    would continue."""
    record, owner = group.failsafe, state.owner_of(group.name)
    if record is None or not group.spec.failsafe_ms:
        return "failsafe mode is off"
    if owner is None:
        return "it has no primary"
    if not is_registered(record, owner):
        return (
            f"its primary {owner.member} is not a successor: {why_ineligible(state, owner)}; "
            f"correct that, or run: coordctl switchover {group.name}"
        )
    absent = [entry.member for entry in record.successors if entry.session not in state.sessions]
    if lost := [member for member in absent if state.session_of(group.name, member) is None]:
        return (
            f"{lost[0]} is a possible successor and has no session; start it, or run: "
            f"coordctl member remove {group.name} {lost[0]}"
        )
    if absent:
        return (
            f"{absent[0]} is a possible successor, and its new session has not registered; upgrade "
            f"it or see its log, or run: coordctl member remove {group.name} {absent[0]}"
        )
    failed = [entry for entry in record.successors if entry.member in record.unreachable]
    if failed:
        links = ", ".join(f"{entry.member} at {entry.address}" for entry in failed)
        return (
            f"{owner.member} gets no answer from {links}; open that port, or set failsafe_address"
            f"; if answers come too late to keep the work running, raise the lease"
        )
    if record.tested != record.version:
        return f"{owner.member} has not yet tested its links to the other members"
    return ""


# ---- transitions. `Transaction.put_failsafe` stores their results. ----


def settle(record: Failsafe, spec: GroupSpec) -> Failsafe | None:
    """Draws the conclusions from a change. While no primary can be extending its lease, no change
    needs an acknowledgement."""
    if record.armed or record.former_term:
        return _shorten_wait(_prune_earlier(record))
    if not spec.failsafe_ms:
        return None
    return replace(record, confirmed=record.version, limit_ms=spec.failsafe_ms, earlier=())


def _prune_earlier(record: Failsafe) -> Failsafe:
    def is_useful(one: Successor) -> bool:
        entry = find(record, one.member)
        return entry.since > record.confirmed if entry else not record.armed

    return replace(record, earlier=tuple(filter(is_useful, record.earlier)))


def _keep_earlier(record: Failsafe, member: MemberId) -> Failsafe:
    own = _earlier(record, member)
    others = [one for one in record.earlier if one.member != member]
    return replace(record, earlier=(*others, *(own if len(own) <= EARLIER_MAX else ())))


def _shorten_wait(record: Failsafe) -> Failsafe:
    """A stopped successor shortens the wait for the former primaries that know it."""
    known = record.successors + record.dropped
    present = {one.member for one in record.earlier if not _is_gone(record, one)}
    if record.former_term and (
        any(entry.stopped and entry.key_since <= record.confirmed for entry in known)
        or any(one.member not in present for one in record.earlier)
    ):
        return replace(record, former_wait_ms=min(record.former_wait_ms, record.former_promise_ms))
    return record


def limit_changed(group: Group, index: LogIndex) -> Failsafe:
    """The owner may go on with the old limit until it has acknowledged the new one."""
    record = group.failsafe or Failsafe()
    return replace(record, version=index, limit_ms=max(record.limit_ms, group.spec.failsafe_ms))


def registered(
    state: State, record: Failsafe, new: Successor, *, is_owner: bool, follows: Container[str] = ()
) -> Failsafe:
    """Adds or replaces a member's entry. `new.since` is the present log index. `follows` are the
    certificates that had stopped before the member started to listen: only then does its wait for
    earlier promises cover theirs."""
    version, old = new.since, find(record, new.member)
    if old is not None and old.incarnation == new.incarnation:
        new = replace(new, since=old.since)
    if old is not None and old.certificate == new.certificate:
        new = replace(new, key_since=old.key_since, stopped=old.stopped)
    elif old is not None and old.stopped:
        new = replace(new, key_since=old.key_since)
        if fingerprint(old.certificate) in follows:
            new = replace(new, since=min(new.since, old.key_since))
    if state.feature_level >= REPLACEMENT_LEVEL and new.since > record.confirmed:
        if takes_place(record, new, follows):
            new = replace(new, since=record.confirmed)
        elif old is None or old.incarnation != new.incarnation:
            record = _keep_earlier(record, new.member)
    others = [entry for entry in record.successors if entry.member != new.member]
    if len(others) >= SUCCESSORS_MAX:
        others.remove(next(entry for entry in others if entry.session not in state.sessions))
    if old is not None and old.certificate != new.certificate:
        record = _keep_for_proof(record, old)
    return replace(
        record, version=version, successors=(*others, new), armed=record.armed or is_owner
    )


def _keep_for_proof(record: Failsafe, entry: Successor) -> Failsafe:
    """Keeps at most one entry for each member of the confirmed set."""
    if not record.former_term or entry.stopped or not 0 < entry.key_since <= record.confirmed:
        return record
    return replace(record, dropped=(*record.dropped, entry))


def stopped(record: Failsafe, entry: Successor) -> Failsafe:
    def mark(entries: tuple[Successor, ...]) -> tuple[Successor, ...]:
        return tuple(replace(one, stopped=True) if one is entry else one for one in entries)

    key = (entry.member, entry.certificate)
    earlier = tuple(
        replace(one, stopped=True) if (one.member, one.certificate) == key else one
        for one in record.earlier
    )
    return replace(
        record, successors=mark(record.successors), dropped=mark(record.dropped), earlier=earlier
    )


def removed(record: Failsafe, member: MemberId, index: LogIndex) -> Failsafe:
    """Needs no acknowledgement: a primary that still asks this member only asks too many."""
    if (entry := find(record, member)) is None:
        return record
    others = tuple(one for one in record.successors if one is not entry)
    record = _keep_for_proof(_shorten_wait(record), entry)
    return replace(record, version=index, successors=others)


def left(record: Failsafe, member: MemberId, index: LogIndex) -> Failsafe:
    """A member has left cleanly. While a former primary may be running, a confirmed one is kept:
    when it returns, it may be the only one that can take over."""
    entry = find(record, member)
    if entry is None or not record.former_term or entry.since > record.confirmed:
        return removed(record, member, index)
    kept = replace(entry, session=NO_SESSION)
    return replace(
        record, successors=tuple(kept if one is entry else one for one in record.successors)
    )


def without_left(record: Failsafe, index: LogIndex) -> Failsafe:
    """Drops the members that `left` has kept, once no former primary may be running."""
    for entry in record.successors:
        if entry.session == NO_SESSION and not record.former_term:
            record = removed(record, entry.member, index)
    return record


def acknowledged(record: Failsafe, spec: GroupSpec, version: LogIndex) -> Failsafe:
    """The owner uses this version or a later one, and no earlier promise extends its lease."""
    if record.former_term or not record.confirmed < version <= record.version:
        return record
    if version < record.version:
        return replace(record, confirmed=version)
    limit_ms = spec.failsafe_ms
    return replace(
        record, confirmed=version, limit_ms=limit_ms, armed=record.armed and limit_ms > 0
    )


def owner_expired(record: Failsafe, owner: Session, term: Term) -> Failsafe:
    """The owner's session has ended without any proof that it has stopped."""
    if not record.armed:
        return record
    for member in sorted({one.member for one in record.earlier}):
        record = _keep_earlier(record, member)  # This owner may know its present entry.
    wait_ms = expiry_wait_ms(record.limit_ms, owner.drift_ppm)
    promise_ms = expiry_wait_ms(owner.ttl_ms, owner.drift_ppm)
    return replace(
        record,
        former_term=term,
        former_member=MemberId("") if record.former_term else owner.member,
        former_wait_ms=max(record.former_wait_ms, wait_ms),
        former_promise_ms=max(record.former_promise_ms, promise_ms),
        dropped=(),  # This owner may not know them.
    )


def vacated(record: Failsafe) -> Failsafe:
    return replace(record, armed=False, tested=LogIndex(0), unreachable=())


def former_stopped(record: Failsafe) -> Failsafe:
    return replace(
        record,
        former_term=Term(0),
        former_member=MemberId(""),
        former_wait_ms=0,
        former_promise_ms=0,
        dropped=(),
    )

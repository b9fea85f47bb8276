"""Random logs with every command of feature level 5, and with the locks and receipts of later
levels. Most commands fit the state; some do not."""

import random
from dataclasses import replace

from coord.core import commands as c
from coord.core.fsm.machine import apply
from coord.core.levels import (
    CONFIGURE_LEVEL,
    FAILSAFE_LEVEL,
    LINEAGE_LEVEL,
    LOCK_LEVEL,
    LOCK_OPTIONS_LEVEL,
    RECEIPT_LEVEL,
)
from coord.core.nodes import initial_roster
from coord.core.schedule import Appointment, ScheduledAction
from coord.core.state import (
    UNKNOWN_HEIRS,
    Cause,
    Group,
    GroupSpec,
    Lineage,
    LockMode,
    Opening,
    Settings,
    State,
    Verdict,
)

GROUPS, MEMBERS = ("g", "h"), ("a", "b", "c")
SETTINGS = Settings(cluster_id="c", cluster_name="name", epoch=2, lease_default_ms=1000)


class RandomLog:
    def __init__(self, seed, level, failsafe=False):
        self.rng, self.state, self.level = random.Random(seed), State(), level
        self.failsafe = failsafe
        self.commands = []

    def extend(self, weights, count):
        """Appends commands of these kinds, which are the names of methods."""
        for kind in self.rng.choices(list(weights), list(weights.values()), k=count):
            command = getattr(self, kind)()
            index = len(self.commands) + 1
            stamps = {
                "request_id": self.usually(f"r{index}", "", f"r{index - 1}"),
                "at_ms": self.usually(1000 + index, 0),
                "actor": self.usually("ann", ""),
            }
            fields = {name: value for name, value in stamps.items() if hasattr(command, name)}
            self.commands.append(replace(command, **fields))
            apply(self.state, index, self.commands[-1])

    # ---- values ----

    def any(self, *values):
        return self.rng.choice(values)

    def usually(self, value, *others):
        return value if self.rng.random() < 0.85 else self.any(*others)

    def some(self, make, *counts):
        return tuple(make() for _ in range(self.any(*counts)))

    def name(self):
        return self.usually(self.any(*self.state.groups or GROUPS), "g", "g", "h", "i")

    def group(self):
        name = self.name()
        return self.state.groups.get(name, Group(name=name))

    def slot(self, group):
        """The number, term and owner of a slot."""
        number = self.rng.randrange(len(group.slots))
        slot = group.slots[number]
        number = self.usually(number, number, len(group.slots), -1)
        return number, self.usually(slot.term, slot.term, 1), slot.owner

    def handle(self, group=None):
        live = [h for h, s in self.state.sessions.items() if not group or s.group == group.name]
        return self.usually(self.any(*live or [1]), 1, self.state.last_handle)

    def spec(self):
        valid = GroupSpec(
            slots=self.usually(1, 1, 1, 2) if self.failsafe else self.any(1, 2, 3, 4),
            lease_ms=self.any(0, 2000),
            max_moves=self.any(0, 1, 2),
            release_timeout_ms=self.any(1, 700),
            failsafe_ms=self.any(0, 5000, 9000, 9000) if self.failsafe else 0,
        )
        extremes = [
            *({"slots": 0}, {"slots": 10_001}, {"release_timeout_ms": 0}, {"hold_ms": -1}),
            *({"lease_ms": ms} for ms in (1, 60_000, 60_001)),
            *({"objective_ms": ms} for ms in (1, 1000, 2000)),
            *({"failsafe_ms": ms} for ms in (1, 1000, 2000) if self.level >= FAILSAFE_LEVEL),
            *({"probe": "x" * 70}, {"flap_window_ms": -1}, {"slots": 0, "max_lag": -1}),
        ]
        return self.any(valid, valid, replace(valid, **self.any(*extremes)))

    # ---- commands ----

    def init_cluster(self):
        groups = tuple(Group(name=name, spec=self.spec()) for name in self.some(self.name, 1, 2))
        return c.InitCluster(
            settings=replace(SETTINGS, drift_ppm=self.any(100, 9000)), groups=groups
        )

    def raise_level(self):
        level = self.any(self.level, self.level, min(3, self.level))
        return c.RaiseLevel(level=level, receipt_key=b"k" * 16 if level >= RECEIPT_LEVEL else b"")

    def lock_options(self):
        options = {}
        if self.level >= LOCK_LEVEL:
            options |= {"lock": self.any(*LockMode), "reports_serving": self.any(False, True)}
        if self.level >= LOCK_OPTIONS_LEVEL and options["lock"]:
            options |= {"create": self.any(False, True), "min_hold_ms": self.usually(0, 1000)}
        return options

    def open(self):
        group, member = self.name(), self.any(*MEMBERS)
        live = self.state.session_of(group, member)
        opening = Opening(
            id=b"%d" % self.usually(len(self.commands), 7, len(self.commands) - 1),
            group=group,
            member=member,
            incarnation=self.any("", "pid 1"),
            address=self.any("", "host:1"),
            zone=self.any("x", "y"),
            region=self.any("eu", "us"),
            priority=5,
            weight=50,
            **self.lock_options(),
            capacity=self.any(0, 1, 2),
            nofailover=self.usually(False, True),
            labels=(("key", "value"),),
            witness="digest",
            identity="svc",
            drillable=True,
            resume=self.any(b"", live.id if live else b"old"),
        )
        return c.Open(request_id="", opening=opening)

    def renew(self):
        handles, group = self.some(self.handle, 0, 1, 3), self.group()
        past = self.state.history.get(group.name, ())
        granted = [(move.slot, move.term) for one in past[:2] + past[-3:] for move in one.moves]
        taken = [
            c.Taken(handle=self.handle(group), slot=slot, term=term, delay_ms=self.any(0, 1, 2, 9))
            for slot, term in granted
            if self.any(True, False)
        ]
        progress = c.Progress(handle=self.handle(), progress=len(self.commands))
        return c.Renew(
            handles=handles,
            sequences=tuple(self.rng.randrange(99) for _ in handles),
            taken=tuple(taken),
            progress=(progress,),
        )

    def transfer(self):
        group = self.group()
        endings, releases, grants = [], [], []
        for number, term, owner in self.some(lambda: self.slot(group), 1, 1, 2, 4):
            how = self.any("end", "release", "release", "keep")
            if how == "end":
                handle = self.usually(owner, self.handle())
                index = self.usually(self.state.renewed.get(handle, (0, 0))[0], 0)
                cause = self.any(Cause.EXPIRED, Cause.EXPIRED, Cause.CLOSED, Cause.ASSERTED)
                endings.append(c.Ending(handle=handle, cause=cause, renewed_index=index))
            elif how == "release":
                releases.append(c.Release(handle=owner, slot=number, term=term))
            grant = c.Grant(
                group=group.name,
                slot=number,
                judged_term=term,
                judged_owner=owner,
                to=self.handle(group),
                forced=self.any(False, False, True),
                former_stopped=self.usually(False, self.failsafe),
            )
            grants += self.any([grant], [grant], [grant], [])
        reason = c.Reasoning(
            group=group.name,
            cause=Cause.MANUAL,
            detect_ms=11,
            decide_ms=12,
            evidence="evidence",
            actor=self.any("", "bob"),
            verdicts=(Verdict(member="a", accepted=True, reason="best"),),
        )
        return c.Transfer(
            endings=tuple(endings),
            releases=tuple(releases),
            grants=tuple(grants),
            reasons=self.any((), (reason,)),
        )

    def close(self):
        return c.Transfer(endings=(c.Ending(handle=self.handle(), cause=Cause.CLOSED),))

    def ask_release(self):
        group = self.group()
        asked = tuple(
            c.AskedRelease(group=group.name, slot=slot, term=term, to=self.any("", *MEMBERS))
            for slot, term, _ in self.some(lambda: self.slot(group), 1, 1, 2, 5)
        )
        return c.AskRelease(
            asked=asked,
            cause=self.any(Cause.SWITCHOVER, Cause.REBALANCED),
            reason=self.any("", "why"),
            forced=self.any(False, False, True),
            cancel=self.any(False, False, True),
        )

    def set_promotable(self):
        group = self.group()
        slot, term, _ = self.slot(group)
        lineage = Lineage(term=term, sequence=self.any(1, 2), position=self.any("p", "q"))
        has_lineage = self.level >= LINEAGE_LEVEL
        return c.SetPromotable(
            request_id="",
            group=group.name,
            slot=slot,
            term=term,
            data=self.any("", "d", "d", "d", "e"),
            heirs=self.any((), (), (), ("a", "b"), UNKNOWN_HEIRS),
            lineage=self.any(None, lineage, lineage) if has_lineage else None,
            replaces_data=self.any("", group.data) if has_lineage else "",
        )

    def refuse(self):
        return c.Refuse(handle=self.handle(), reason=self.any("", "late"))

    def put_group(self):
        name = self.any(self.name(), *GROUPS)
        group = self.state.groups.get(name)
        generation = self.usually(group.generation if group else 0, 0, 1)
        return c.PutGroup(request_id="", name=name, spec=self.spec(), generation=generation)

    def delete_group(self):
        return c.DeleteGroup(request_id="", name=self.name())

    def set_pause(self):
        paused, reason = self.any(True, False), self.any("", "why")
        return c.SetPause(
            request_id="", group=self.name(), paused=paused, reason=reason, until_ms=9
        )

    def set_drain(self):
        return c.SetDrain(
            request_id="",
            group=self.name(),
            member=self.any(*MEMBERS),
            place=self.any("", "", "zone:x", "region:eu"),
            drained=self.any(True, False, False),
            reason=self.any("", "why"),
        )

    def remove_member(self):
        return c.RemoveMember(request_id="", group=self.name(), member=self.any(*MEMBERS))

    def add_audit_entry(self):
        action = self.any("drill", "other")
        return c.AddAuditEntry(request_id="", action=action, target=self.name(), outcome="passed")

    def put_appointment(self):
        group = self.group()
        appointment = Appointment(
            group=group.name,
            act=self.any(ScheduledAction.SWITCHOVER, ScheduledAction.DRILL),
            slot=self.slot(group)[0],
            reason=self.any("", "why"),
            actor="cy",
            due_ms=self.usually(9000, 5),
            begun_ms=3,
            outcome="old",
        )
        return c.PutAppointment(request_id="", appointment=appointment)

    def keep_appointment(self):
        id_ = self.usually(next(iter(self.state.appointments), "1"), "1")
        outcome, next_ms = self.any("", "kept"), self.any(0, 9000, 9001)
        due_ms = self.any(9000, 9000, 9001)
        return c.KeepAppointment(
            request_id="", id=id_, due_ms=due_ms, outcome=outcome, next_ms=next_ms
        )

    def drop_appointment(self):
        return c.DropAppointment(request_id="", id=self.any("1", *self.state.appointments))

    def set_nodes(self):
        roster = replace(initial_roster(["n1"]), epoch=len(self.commands))
        return c.SetNodes(request_id="", roster=roster, action=self.any("", "add"), target="n1")

    def configure(self):
        if self.level < CONFIGURE_LEVEL:
            return c.Barrier(tokens=(1,))

        def configured():
            name = self.name()
            group = self.state.groups.get(name)
            generation = self.usually(group.generation if group else 0, 1)
            return c.ConfiguredGroup(
                name=name, spec=self.spec(), from_file=self.spec(), generation=generation
            )

        old = self.state.settings
        new = replace(
            old,
            lease_default_ms=self.any(1000, 1500),
            lease_max_ms=self.any(1000, 1500, 2000, 60_000, 60_000),
        )
        return c.Configure(
            request_id="",
            settings=self.any(old, new),
            previous=self.usually(old, new),
            groups=self.some(configured, 0, 1, 1, 2),
        )

    def report_failsafe(self):
        group = self.group()
        version = group.failsafe.version if group.failsafe else 0
        former = group.failsafe.former_term if group.failsafe else 0
        return c.ReportFailsafe(
            request_id="",
            handle=self.any(self.handle(group), self.handle(group), group.slots[0].owner),
            incarnation=self.usually("first", "second"),
            address=self.usually("host:2", "host:3"),
            certificate=b"certificate",
            acknowledged=self.any(0, max(0, version - 1), version, version, version + 1),
            lowest_term=self.any(0, former, former, former + 1),
            tested=self.any(0, version),
            unreachable=self.any((), ("b", "z")),
        )

    def end_failsafe_wait(self):
        group = self.group()
        term = group.failsafe.former_term if group.failsafe else 0
        return c.EndFailsafeWait(group=group.name, term=self.any(term, 1))

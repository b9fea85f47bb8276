"""Appointments, and nodes that all believe it is theirs to keep them.

A leader that does not know yet that it is none any more looks at what is due like its successor.
"""

from coord.core.commands import DropAppointment, KeepAppointment, PutAppointment
from coord.core.ids import WallMs
from coord.core.schedule import Appointment
from coord.core.state import Outcome
from coord.errors import CoordError
from coord.sim.cluster.node import SimNode
from coord.sim.env.clock import MS
from coord.sim.faults.context import Trouble

LOOKS = 4
"""So often everybody looks at what is due, after each new appointment."""


def operator_makes_an_appointment(sim: Trouble) -> str:
    name = sim.rng.one_of(sim.options.groups).name
    request_id = sim.request("schedule")
    wanted = Appointment(group=name, due_ms=WallMs(sim.world.now_us // MS))
    command = PutAppointment(request_id=request_id, appointment=wanted)
    sim.rng.one_of(sim.nodes).ask(request_id, command, lambda _: None)
    for _ in range(LOOKS):
        sim.later(0.1, 4, lambda: _look(sim))
    sim.later(1, 6, lambda: _cancel_all(sim))
    return f"an operator schedules something for {name}"


def _look(sim: Trouble) -> None:
    for node in sim.nodes:
        if node.running:
            for one in node.replica.state.appointments.values():
                if not one.begun_ms:
                    _begin(sim, node, one)


def _begin(sim: Trouble, node: SimNode, one: Appointment) -> None:
    def told(outcome: Outcome | CoordError) -> None:
        if isinstance(outcome, Outcome) and not outcome.error:
            sim.checkers.begun(node, one)
            keep(outcome="done", next_ms=WallMs(one.due_ms + 1))

    def keep(outcome: str = "", next_ms: WallMs = WallMs(0)) -> None:
        request_id = sim.request("keep")
        command = KeepAppointment(
            request_id=request_id, id=one.id, due_ms=one.due_ms, outcome=outcome, next_ms=next_ms
        )
        node.ask(request_id, command, (lambda _: None) if outcome else told)

    keep()


def _cancel_all(sim: Trouble) -> None:
    node = sim.rng.one_of(sim.nodes)
    for known in node.replica.state.appointments if node.running else ():
        request_id = sim.request("cancel")
        node.ask(request_id, DropAppointment(request_id=request_id, id=known), lambda _: None)

"""The application code that runs under one grant."""

from dataclasses import dataclass, field

from coord.client.callbacks.calls import Call
from coord.client.callbacks.spawned import Spawned, describe
from coord.client.records import Grant


@dataclass(slots=True, eq=False)
class Activity:
    """The slot is not released before its calls, and what they have started, have ended."""

    grant: Grant
    running: dict[Call, None] = field(default_factory=dict)
    spawned: tuple[Spawned, ...] = ()
    ready: bool = False
    """on_promote has returned."""
    demoted: bool = False
    on_demote_called: bool = False

    def add(self, spawned: Spawned) -> None:
        """Drops earlier runs of the work that have left nothing running."""
        live = {call.spawned for call in self.running}
        kept = (one for one in self.spawned if not one.is_work or one in live or one.running())
        self.spawned = (*kept, spawned)

    def describe(self, *, active_only: bool) -> list[str]:
        """Names what has not ended. `active_only` leaves out coroutines that are waiting for the
        event loop. Any thread may call it."""
        names = [
            call.name
            for call in self.running.copy()
            if (call.executing if active_only else not call.done)
        ]
        for spawned in self.spawned:
            items = spawned.active() if active_only else spawned.running()
            names += (f"{describe(item)} for {self.grant}" for item in items)
        return names

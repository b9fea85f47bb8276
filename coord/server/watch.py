"""What watchers are told: each change once, in the same bytes for all of them.

A thousand programs watch for the next primary. So a change is put into words once, and the bytes
are handed out in slices, between which heartbeats get their turn. Members hear of their own roles
first, through their own streams.
"""

import asyncio
from collections import deque
from collections.abc import Iterable, Sequence
from typing import Final

from coord.api.v1 import discovery_pb2
from coord.core.events import Event, GroupChanged, Moved, SlotsChanged, TakenOver
from coord.core.ids import GroupName
from coord.core.state import Transition
from coord.errors import TooMuch
from coord.node.port import Coordinator
from coord.server.rpc.cache import GroupCache
from coord.server.rpc.headers import Headers
from coord.wire.api import transition_to_proto

WAITING_MAX: Final = 100
"""Messages that a watcher may be behind; at the fastest that is two seconds of changes."""
REMEMBERED: Final = 1_000
"""Changes that a watcher who comes back can catch up with; before that it is told everything."""
SLICE: Final = 50
"""Watchers woken in one turn of the loop: about 4 ms at 60-90 us each (measured)."""
PAUSE_S: Final = 0.02
"""Between two rounds: a burst of changes is told as one, and the first of it at once."""
REST: Final = 5
"""The pause is at least so many times as long as the round took: putting a group of ten thousand
slots into words takes 30 ms, and while its slots move, it changes all the time."""

EVERYTHING: Final = GroupName("")


class Watcher:
    """One caller of Watch and the messages that it has not read yet."""

    def __init__(self, group: GroupName, index: int) -> None:
        self.group = group
        self.index = index
        """What it knows already: the state's index of its newest message."""
        self._messages: deque[bytes] = deque()
        self._wake = asyncio.Event()
        self._lost = False

    def push(self, index: int, message: bytes) -> None:
        if index <= self.index:
            return
        self.index = index
        if len(self._messages) >= WAITING_MAX:
            self._lost = True
            self._messages.clear()
        if not self._lost:
            self._messages.append(message)
        self._wake.set()

    async def next(self) -> bytes:
        """Raises TooMuch once messages had to be dropped."""
        while not self._messages:
            if self._lost:
                raise TooMuch(
                    f"this watcher fell {WAITING_MAX} messages behind; go on by watching after the "
                    f"last index it has seen"
                )
            self._wake.clear()
            await self._wake.wait()
        return self._messages.popleft()


class Feed:
    def __init__(self, coordinator: Coordinator, headers: Headers, groups: GroupCache) -> None:
        self._coordinator = coordinator
        self._groups = groups
        self._headers = headers
        self._watchers: dict[Watcher, None] = {}
        self._changed: dict[GroupName, None] = {}
        self._transitions: deque[Transition] = deque(maxlen=REMEMBERED)
        self._recent: deque[tuple[int, tuple[GroupName, ...]]] = deque(maxlen=REMEMBERED)
        self._since = int(coordinator.state.applied)
        """`_recent` has every change after this index."""
        self._seen = coordinator.state
        self._telling: asyncio.Task[None] | None = None
        coordinator.subscribe(self._hear)

    def join(self, group: GroupName, after_index: int) -> tuple[Watcher, bytes]:
        """A new watcher and its first message: what changed after `after_index` where that is still
        known, else everything."""
        state = self._coordinator.state
        index = int(state.applied)
        changed: Iterable[GroupName]
        if complete := not self._since <= after_index <= index or after_index == 0:
            changed = [group] if group else state.groups
        else:
            later = [names for at, names in self._recent if at > after_index]
            changed = dict.fromkeys(name for names in later for name in names)
        transitions = [
            transition
            for name in ([group] if group else list(state.history))
            for transition in state.history.get(name, ())
            if 0 < after_index < transition.index
        ]
        transitions.sort(key=lambda transition: transition.index)
        watcher = Watcher(group, index)
        self._watchers[watcher] = None
        return watcher, self._message(group, changed, transitions, complete=complete)

    def leave(self, watcher: Watcher) -> None:
        self._watchers.pop(watcher, None)

    # ---- from the node ----

    def _hear(self, events: Sequence[Event]) -> None:
        """Called for every batch of heartbeats as well: most of them change nothing here."""
        changed: dict[GroupName, None] = {}
        for event in events:
            match event:
                case SlotsChanged(group, _) | GroupChanged(group):
                    changed[group] = None
                case Moved(transition) | TakenOver(transition):
                    changed[transition.group] = None
                    self._transitions.append(transition)
                case _:
                    pass
        state = self._coordinator.state
        if state is not self._seen:  # A snapshot came: nobody knows what changed.
            gone = self._seen.groups.keys() - state.groups.keys()
            changed = dict.fromkeys([*state.groups, *gone])
            self._seen = state
            self._recent.clear()
            self._since = int(state.applied)
        if not changed:
            return
        if len(self._recent) == REMEMBERED:
            self._since = self._recent[0][0]
        self._recent.append((int(self._coordinator.state.applied), tuple(changed)))
        self._changed |= changed
        if self._telling is None:
            self._telling = asyncio.get_running_loop().create_task(self._tell())

    async def _tell(self) -> None:
        loop = asyncio.get_running_loop()
        try:
            while self._changed:
                changed, self._changed = self._changed, {}
                transitions = list(self._transitions)
                self._transitions.clear()
                began_s = loop.time()
                await self._tell_all(changed, transitions)
                await asyncio.sleep(max(PAUSE_S, REST * (loop.time() - began_s)))
        finally:
            self._telling = None

    async def _tell_all(
        self, changed: dict[GroupName, None], transitions: list[Transition]
    ) -> None:
        index = int(self._coordinator.state.applied)
        words: dict[GroupName, bytes] = {}
        woken = 0
        for watcher in list(self._watchers):
            if watcher.group and watcher.group not in changed:
                continue
            if watcher.group not in words:
                names = [watcher.group] if watcher.group else changed
                own = [t for t in transitions if watcher.group in ("", t.group)]
                words[watcher.group] = self._message(watcher.group, names, own)
            watcher.push(index, words[watcher.group])
            woken += 1
            if woken % SLICE == 0:
                await asyncio.sleep(0)

    def _message(
        self,
        group: GroupName,
        names: Iterable[GroupName],
        transitions: Iterable[Transition],
        *,
        complete: bool = False,
    ) -> bytes:
        state = self._coordinator.state
        names = [name for name in names if group in ("", name)]
        return discovery_pb2.WatchResponse(
            header=self._headers.now(),
            index=state.applied,
            groups=[
                self._groups.to_proto(state, state.groups[name])
                for name in names
                if name in state.groups
            ],
            deleted_groups=[name for name in names if name not in state.groups],
            transitions=[transition_to_proto(transition) for transition in transitions],
            complete=complete,
        ).SerializeToString()

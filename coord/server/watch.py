"""Fans out state changes to Watch streams.

A thousand clients may watch for the next primary. So each change is serialized once, and watchers
are woken in batches, between which heartbeats are handled. Members get their own roles first,
through their Session streams.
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
"""Unread messages per watcher. At the highest rate that is two seconds of changes."""
HISTORY_MAX: Final = 1_000
"""Changes kept for watchers that reconnect. One that is further behind gets the full state."""
WAKE_BATCH: Final = 50
"""Watchers woken per iteration of the event loop: about 4 ms at 60-90 us each (measured)."""
PAUSE_S: Final = 0.02
"""The pause between broadcasts. The first change of a burst is sent at once, the rest merged."""
PAUSE_FACTOR: Final = 5
"""The pause is at least this multiple of the last broadcast's duration. Serializing a group of
10,000 slots takes 30 ms, and the group changes continuously while its slots move."""


class Watcher:
    """One Watch stream and its unread messages."""

    def __init__(self, group: GroupName, index: int) -> None:
        self.group = group
        self.index = index
        """The log index of the newest message queued for this watcher."""
        self._messages: deque[bytes] = deque()
        self._wake = asyncio.Event()
        self._overflowed = False

    def push(self, index: int, message: bytes) -> None:
        if index <= self.index:
            return
        self.index = index
        if len(self._messages) >= WAITING_MAX:
            self._overflowed = True
            self._messages.clear()
        if not self._overflowed:
            self._messages.append(message)
        self._wake.set()

    async def next(self) -> bytes:
        """Raises TooMuch once messages had to be dropped."""
        while not self._messages:
            if self._overflowed:
                raise TooMuch(
                    f"this watcher fell {WAITING_MAX} messages behind; watch again after the "
                    f"last index received"
                )
            self._wake.clear()
            await self._wake.wait()
        return self._messages.popleft()


class WatchHub:
    """All Watch streams of this node, and the recent changes that they can resume from."""

    def __init__(self, coordinator: Coordinator, headers: Headers, groups: GroupCache) -> None:
        self._coordinator = coordinator
        self._groups = groups
        self._headers = headers
        self._watchers: dict[Watcher, None] = {}
        self._changed: dict[GroupName, None] = {}
        self._transitions: deque[Transition] = deque(maxlen=HISTORY_MAX)
        self._recent: deque[tuple[int, tuple[GroupName, ...]]] = deque(maxlen=HISTORY_MAX)
        self._since = int(coordinator.state.applied)
        """`_recent` has every change after this index."""
        self._state = coordinator.state
        self._publisher: asyncio.Task[None] | None = None
        coordinator.subscribe(self._on_events)

    def add(self, group: GroupName, after_index: int) -> tuple[Watcher, bytes]:
        """Registers a watcher. Returns it with its first message: the changes after `after_index`
        if they are still in the history, or else the full state."""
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
        return watcher, self._encode(group, changed, transitions, complete=complete)

    def remove(self, watcher: Watcher) -> None:
        self._watchers.pop(watcher, None)

    # ---- events from the node ----

    def _on_events(self, events: Sequence[Event]) -> None:
        """Also called for every batch of heartbeats, most of which change nothing here."""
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
        if state is not self._state:  # A snapshot was installed: any group may have changed.
            deleted = self._state.groups.keys() - state.groups.keys()
            changed = dict.fromkeys([*state.groups, *deleted])
            self._state = state
            self._recent.clear()
            self._since = int(state.applied)
        if not changed:
            return
        if len(self._recent) == HISTORY_MAX:
            self._since = self._recent[0][0]
        self._recent.append((int(self._coordinator.state.applied), tuple(changed)))
        self._changed |= changed
        if self._publisher is None:
            self._publisher = asyncio.get_running_loop().create_task(self._publish_changes())

    async def _publish_changes(self) -> None:
        loop = asyncio.get_running_loop()
        try:
            while self._changed:
                changed, self._changed = self._changed, {}
                transitions = list(self._transitions)
                self._transitions.clear()
                started_s = loop.time()
                await self._broadcast(changed, transitions)
                await asyncio.sleep(max(PAUSE_S, PAUSE_FACTOR * (loop.time() - started_s)))
        finally:
            self._publisher = None

    async def _broadcast(
        self, changed: dict[GroupName, None], transitions: list[Transition]
    ) -> None:
        index = int(self._coordinator.state.applied)
        encoded: dict[GroupName, bytes] = {}
        woken = 0
        for watcher in list(self._watchers):
            if watcher.group and watcher.group not in changed:
                continue
            if watcher.group not in encoded:
                names = [watcher.group] if watcher.group else changed
                own = [t for t in transitions if watcher.group in ("", t.group)]
                encoded[watcher.group] = self._encode(watcher.group, names, own)
            watcher.push(index, encoded[watcher.group])
            woken += 1
            if woken % WAKE_BATCH == 0:
                await asyncio.sleep(0)

    def _encode(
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

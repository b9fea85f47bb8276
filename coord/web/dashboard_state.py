"""What the dashboard is told: the cluster as JSON, and what is new since the last time.

Groups hardly ever change while their leases run down all the time. So the leases are told apart
from the groups, and a group is turned into JSON only when something else about it is new: a cluster
of hundreds of groups costs a few milliseconds a second to watch.
"""

import asyncio
import json
from typing import Any, Final

from coord.api.v1 import admin_pb2, types_pb2
from coord.node.port import Coordinator
from coord.web.encoding import encode_json
from coord.web.freshness import standing_of
from coord.wire.json import to_json_dict

SLICE_MEMBERS: Final = 100
"""Members examined (about a millisecond) before the event loop may run other work."""
SLICE_BYTES: Final = 4096
"""The same for serialized groups. Converting them to JSON takes about 3 ms."""
SLOTS_TOLD: Final = 64
"""Of a group with more slots, only those without an owner or on the move are told."""


class Picture:
    def __init__(self) -> None:
        self.version = 0
        """Grows with each `publish`. 0: there is nothing to see yet."""
        self.change = b""
        """What is new in this version, as an event."""
        self._everything = b""
        self._head: dict[str, Any] = {}
        self._groups: dict[str, tuple[bytes, str]] = {}
        """Name -> (the message as compared, the same as JSON)."""
        self._transitions = "[]"

    @property
    def everything(self) -> bytes:
        """The same for those who have not seen the last version."""
        if not self._everything:
            groups = [told for _, told in self._groups.values()]
            self._everything = self._event(groups, [], self._transitions, complete=True)
        return self._everything

    async def draw(
        self,
        coordinator: Coordinator,
        status: admin_pb2.GetStatusResponse,
        transitions: admin_pb2.ListTransitionsResponse | None,
    ) -> None:
        """Takes `status` apart. `transitions`: None if there is no new one."""
        leases: dict[str, dict[str, list[int | None]]] = {}
        groups: dict[str, tuple[bytes, str]] = {}
        changed: list[str] = []
        sliced_bytes = 0
        for group in status.groups:
            leases[group.name] = await _take_leases(group)
            _shorten(group)
            compared = group.SerializeToString(deterministic=True)
            known = self._groups.get(group.name)
            if known is None or known[0] != compared:
                known = (compared, (await encode_json(group)).decode())
                changed.append(known[1])
            groups[group.name] = known
            sliced_bytes += len(compared)
            if sliced_bytes >= SLICE_BYTES:
                sliced_bytes = 0
                await asyncio.sleep(0)
        moved = "" if transitions is None else await _encode_transitions(transitions)
        del status.groups[:]
        gone = [name for name in self._groups if name not in groups]
        self._groups = groups
        self._head = {**to_json_dict(status), "leases": leases}
        self._transitions = moved or self._transitions
        self._publish(coordinator, changed, gone, moved)

    def cloud(self, coordinator: Coordinator, trouble: str) -> None:
        """There is nothing new to tell but that, and why."""
        self._publish(coordinator, [], [], "", trouble)

    def _publish(
        self,
        coordinator: Coordinator,
        changed: list[str],
        gone: list[str],
        transitions: str,
        trouble: str = "",
    ) -> None:
        standing = standing_of(coordinator)
        self._head |= {
            "node": coordinator.name,
            "quorum": standing.quorum,
            "cut_off_ms": standing.cut_off_ms,
            "behind": standing.behind,
            "draining": standing.draining,
            "trouble": trouble,
        }
        self.change = self._event(changed, gone, transitions, complete=False)
        self._everything = b""
        self.version += 1

    def _event(
        self, groups: list[str], gone: list[str], transitions: str, *, complete: bool
    ) -> bytes:
        """Joined from JSON that is at hand: a group is converted once, for all viewers."""
        head = json.dumps({**self._head, "complete": complete, "gone": gone})
        rest = f', "transitions": {transitions}' if transitions else ""
        data = f'{head[:-1]}, "groups": [{", ".join(groups)}]{rest}}}'
        return f"event: status\ndata: {data}\n\n".encode()


async def _encode_transitions(response: admin_pb2.ListTransitionsResponse) -> str:
    encoded = []
    for transition in response.transitions:
        encoded.append((await encode_json(transition)).decode())
        await asyncio.sleep(0)
    return f"[{', '.join(encoded)}]"


async def _take_leases(group: types_pb2.Group) -> dict[str, list[int | None]]:
    """Takes out of a group what changes with every heartbeat, so that the rest can be compared."""
    leases: dict[str, list[int | None]] = {}
    for number, member in enumerate(group.members, 1):
        if number % SLICE_MEMBERS == 0:
            await asyncio.sleep(0)
        if member.HasField("lease_left"):
            leases[member.id] = [
                member.lease_left.ToMilliseconds(),
                member.silent_for.ToMilliseconds(),
                member.progress if member.HasField("progress") else None,
            ]
            if member.HasField("replication"):
                status = member.replication
                for name in ("lag", "lag_ms"):
                    leases[member.id].append(
                        getattr(status, name) if status.HasField(name) else None
                    )
                    status.ClearField(name)
        member.ClearField("lease_left")
        member.ClearField("silent_for")
        member.ClearField("progress")
    return leases


def _shorten(group: types_pb2.Group) -> None:
    if len(group.slots) > SLOTS_TOLD:
        telling = [slot for slot in group.slots if not slot.owner or slot.moving_to]
        del group.slots[:]
        group.slots.extend(telling[:SLOTS_TOLD])

"""What a router knows about its group, and the file that keeps this across a restart."""

import json
import logging
from dataclasses import asdict, dataclass
from typing import Final, NamedTuple, Self

from coord.api.v1 import types_pb2
from coord.client.transport.directory import NodeDirectory
from coord.core.serving import SlotState
from coord.router.settings import RouterSettings
from coord.system.files import write_atomically

log = logging.getLogger("coord.router")

FILE: Final = "router.json"


class Target(NamedTuple):
    """A member that may get callers. Its connections end when any of this changes."""

    number: int
    """The primary's term, or the member's session if callers are spread."""
    member: str
    address: str


SEND, KEEP, DRAIN = "send", "keep", "drain"
Targets = dict[Target, str]
"""What to do with each: see `RouterTarget.action` in the API."""


@dataclass(frozen=True, slots=True, kw_only=True)
class View:
    """The group's slot as of one index of one cluster's log."""

    cluster: str = ""
    index: int = 0
    term: int = 0
    owner: str = ""
    address: str = ""
    state: str = SlotState.VACANT.value
    """The value of a SlotState, or a state of a later release."""

    @classmethod
    def of(cls, cluster: str, index: int, slot: types_pb2.Slot) -> Self:
        if not slot.owner:
            return cls(cluster=cluster, index=index, term=slot.term)
        return cls(
            cluster=cluster,
            index=index,
            term=slot.term,
            owner=slot.owner,
            address=slot.owner_address,
            state=slot.state,
        )

    @property
    def grant(self) -> Target:
        return Target(self.term, self.owner, self.address)

    def is_older_than(self, other: "View") -> bool:
        return self.cluster == other.cluster and self.index < other.index


def save(settings: RouterSettings, view: View, targets: Targets, nodes: dict[str, object]) -> None:
    """`nodes` is a snapshot of the NodeDirectory. Raises OSError."""
    content = {
        "group": settings.group,
        "view": asdict(view),
        "nodes": nodes,
        "to": settings.to,
        "targets": [(*target, action) for target, action in targets.items()],
    }
    write_atomically(settings.state / FILE, json.dumps(content).encode())


def restore(settings: RouterSettings, directory: NodeDirectory) -> tuple[View, Targets]:
    """Gives the saved nodes to `directory`. The result is empty unless it is for these settings and
    of the cluster that the directory expects."""
    try:
        content = json.loads((settings.state / FILE).read_text())
        directory.restore(content["nodes"])
        view = View(**content["view"])
        if list(map(type, asdict(view).values())) != list(map(type, asdict(View()).values())):
            raise ValueError("a field has the wrong type")
        # The files of release 0.2.0 have neither "to" nor "targets".
        saved_for = content["group"], content.get("to", "primary"), view.cluster
        if saved_for == (settings.group, settings.to, str(directory.cluster.identity)):
            return view, {
                Target(int(number), str(member), str(address)): str(action)
                for number, member, address, action in content.get("targets", ())
            }
    except FileNotFoundError:
        pass
    except (OSError, ValueError, KeyError, TypeError) as error:
        log.warning("%s is ignored: %r", settings.state / FILE, error)
    return View(), {}

"""What a router knows about its group, and the file that keeps this across a restart."""

import json
import logging
from dataclasses import asdict, dataclass
from pathlib import Path
from typing import Final, Self

from coord.api.v1 import types_pb2
from coord.client.transport.directory import NodeDirectory
from coord.core.serving import SlotState
from coord.system.files import write_atomically

log = logging.getLogger("coord.router")

FILE: Final = "router.json"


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
        # A planned move also waits for the drain of an owner that is starting or failing. Nodes of
        # release 0.1.0 send no state.
        state = SlotState.DRAINING.value if slot.moving_to else slot.state
        return cls(
            cluster=cluster,
            index=index,
            term=slot.term,
            owner=slot.owner,
            address=slot.owner_address,
            state=state or SlotState.SERVING.value,
        )

    @property
    def grant(self) -> tuple[int, str, str]:
        """Differs between any two owners, also after the cluster was restored."""
        return self.term, self.owner, self.address

    def is_older_than(self, other: "View") -> bool:
        return self.cluster == other.cluster and self.index < other.index


def save(state: Path, group: str, view: View, nodes: dict[str, object]) -> None:
    """`nodes` is a snapshot of the NodeDirectory. Raises OSError."""
    content = {"group": group, "view": asdict(view), "nodes": nodes}
    write_atomically(state / FILE, json.dumps(content).encode())


def restore(state: Path, group: str, directory: NodeDirectory) -> View:
    """Gives the saved nodes to `directory`. The view is empty unless it is of this group and of the
    cluster that the directory expects."""
    try:
        content = json.loads((state / FILE).read_text())
        directory.restore(content["nodes"])
        view = View(**content["view"])
        if list(map(type, asdict(view).values())) != list(map(type, asdict(View()).values())):
            raise ValueError("a field has the wrong type")
        if content["group"] == group and view.cluster == str(directory.cluster.identity):
            return view
    except FileNotFoundError:
        pass
    except (OSError, ValueError, KeyError, TypeError) as error:
        log.warning("%s is ignored: %r", state / FILE, error)
    return View()

"""Around whatever runs inside a simulated node's process."""

from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from coord.sim.cluster.node import SimNode


class Mishaps:
    """An exception is the end of the process, not of the simulation."""

    __slots__ = ("_node",)

    def __init__(self, node: "SimNode") -> None:
        self._node = node

    def __enter__(self) -> None:
        pass

    def __exit__(self, kind: object, error: BaseException | None, trace: object) -> bool:
        if error is None or isinstance(error, KeyboardInterrupt | SystemExit | AssertionError):
            return False
        self._node.broken(error)
        return True

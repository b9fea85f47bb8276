"""The failsafe state that an agent saves for its replacement, which may start during an outage."""

from dataclasses import asdict, dataclass, field
from typing import Any, Self

from coord.client.failsafe.tracker import FailsafeListener, FailsafeView, Peer


@dataclass(frozen=True, slots=True)
class Endpoint:
    """What another process needs to answer in this one's place, with no node to register at."""

    key: str = field(repr=False)
    """In PEM."""
    certificate: str
    """DER, in hex."""
    host: str
    listen_host: str
    listen_port: int
    port: int = 0
    """The advertised port; 0 if it is `listen_port`."""
    options: str = ""
    """The options that gave these addresses. A process with other options chooses again."""
    random_incarnation: str = ""
    """The incarnation, if the kernel could not give one."""


@dataclass(frozen=True, slots=True)
class FailsafeHandoff:
    """The field names, also of the nested records, are JSON keys that agents of different releases
    exchange. Promises are not saved: the new process waits for one after it starts to listen."""

    view: FailsafeView
    endpoint: Endpoint | None
    extension_ms: int
    """How much of the inherited deadline comes from promises and not from heartbeats."""

    def to_json(self) -> dict[str, Any]:
        data = asdict(self, dict_factory=_with_hex)
        # The format has no such keys. The next roles have them again.
        del data["view"]["earlier_names"], data["view"]["stopped_certificates"]
        return data

    @classmethod
    def from_json(cls, data: dict[str, Any]) -> Self:
        view = data["view"]
        converted = {
            "peers": tuple(
                Peer(peer["member"], _listener(peer["listener"]), peer["promise_ms"])
                for peer in view["peers"]
            ),
            "registered": view["registered"] and _listener(view["registered"]),
            "unreachable": tuple(view["unreachable"]),
        }
        endpoint = data["endpoint"] and Endpoint(**data["endpoint"])
        return cls(FailsafeView(**(view | converted)), endpoint, data["extension_ms"])


def _with_hex(items: list[tuple[str, Any]]) -> dict[str, Any]:
    return {key: value.hex() if isinstance(value, bytes) else value for key, value in items}


def _listener(data: dict[str, str]) -> FailsafeListener:
    return FailsafeListener(
        data["incarnation"], data["address"], bytes.fromhex(data["certificate"])
    )

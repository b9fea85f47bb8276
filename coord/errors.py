"""The exceptions that coord raises deliberately.

Their hierarchy:

    CoordError
    ├── Rejected            nothing changed; except for TooMuch, a retry gives the same result
    │   ├── InvalidArgument     the request is malformed
    │   ├── NotFound            no such group, member, slot or session
    │   ├── AlreadyExists       the name is taken, or the member is live elsewhere
    │   ├── Conflict            the current state does not allow the operation
    │   │   └── LockTimeout         a lock was not free in time; also a TimeoutError
    │   ├── PermissionDenied    the caller lacks the permission
    │   ├── Unauthenticated     the caller has no valid credentials
    │   ├── TooMuch             a size, rate or count limit was reached; may be retried later
    │   ├── StaleTerm           a newer primary exists (raised by a fencing guard)
    │   └── SessionLost         the session has ended; the member must open a new one
    ├── Unavailable         nothing changed: retry, on this node or another
    │   └── NotLeader           only the leader can do this; the fact `leader` names it, if known
    ├── OutcomeUnknown      it may have taken effect: retry with the same request ID
    ├── LockLost            a lock was lost before its block had ended
    └── Fatal               the process must stop
        ├── ConfigError         the configuration is invalid; `findings` lists every problem
        ├── StorageError        the disk has failed, or is full, corrupt or in use
        └── BrokenInvariant     an internal invariant is violated

The message states what failed and what to do next. `facts` has the details as a dictionary of
strings, so that programs need not parse it. Class names are sent to clients and stored in the log.
"""

from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from typing import ClassVar, NamedTuple

__all__ = [
    "AlreadyExists",
    "BrokenInvariant",
    "ConfigError",
    "Conflict",
    "CoordError",
    "Fatal",
    "Finding",
    "InvalidArgument",
    "LockLost",
    "LockTimeout",
    "NotFound",
    "NotLeader",
    "OutcomeUnknown",
    "PermissionDenied",
    "Rejected",
    "SessionLost",
    "StaleTerm",
    "StorageError",
    "TooMuch",
    "Unauthenticated",
    "Unavailable",
]


class CoordError(Exception):
    """The base class. `facts` are sent to clients as the metadata of google.rpc.ErrorInfo."""

    code: ClassVar[str] = "UNKNOWN"
    """The name of the gRPC status code for this error."""

    def __init__(self, message: str, **facts: object) -> None:
        super().__init__(message)
        self.message = message
        self.facts = {name: str(value) for name, value in facts.items()}

    @property
    def reason(self) -> str:
        """The class's name in capitals, as in ErrorInfo.reason: ALREADY_EXISTS."""
        return reason_of(type(self))


class Rejected(CoordError):
    code = "FAILED_PRECONDITION"


class InvalidArgument(Rejected):
    code = "INVALID_ARGUMENT"


class NotFound(Rejected):
    code = "NOT_FOUND"


class AlreadyExists(Rejected):
    code = "ALREADY_EXISTS"


class Conflict(Rejected):
    code = "FAILED_PRECONDITION"


class LockTimeout(Conflict, TimeoutError):
    """The nodes answered, but the lock was not free in time. The fact `holder` is the member id of
    a holder, or empty if something else prevented the grant."""


class PermissionDenied(Rejected):
    code = "PERMISSION_DENIED"


class Unauthenticated(Rejected):
    code = "UNAUTHENTICATED"


class TooMuch(Rejected):
    """A limit was reached. Unlike other rejections it may be retried after a pause, because limits
    on rates, queues and disk space pass. A request that is too large fails again."""

    code = "RESOURCE_EXHAUSTED"


class StaleTerm(Rejected):
    code = "FAILED_PRECONDITION"


class SessionLost(Rejected):
    code = "ABORTED"


class Unavailable(CoordError):
    code = "UNAVAILABLE"


class NotLeader(Unavailable):
    code = "UNAVAILABLE"


class OutcomeUnknown(CoordError):
    code = "DEADLINE_EXCEEDED"


class LockLost(CoordError):
    """A lock was lost before its block had ended. Another holder may have worked at the same time,
    or the block was cancelled or not begun to prevent that."""

    code = "ABORTED"


class Fatal(CoordError):
    code = "INTERNAL"


class Finding(NamedTuple):
    """One error or warning in a configuration file."""

    line: int
    """The line in the file, or 0 if the finding concerns no particular line."""
    path: str
    """The key's full name: "timing.heartbeat", "node[n2].peer". Empty: the file as a whole."""
    message: str
    """What is wrong."""
    suggestion: str = ""
    """How to correct it. Empty if there is no suggestion."""


class ConfigError(Fatal):
    """A configuration is invalid, or a file that it names is unusable. The SDK also raises it
    where gRPC cannot work: after a fork of a process that was using gRPC, or under gevent."""

    code = "INVALID_ARGUMENT"

    def __init__(self, message: str, *, findings: Sequence[Finding] = (), **facts: object) -> None:
        super().__init__(message, **facts)
        self.findings = tuple(findings)
        """A `Finding` for each problem in the file. Empty if the message is the only detail."""


class StorageError(Fatal):
    code = "INTERNAL"


class BrokenInvariant(Fatal):
    code = "INTERNAL"


def reason_of(kind: type[CoordError]) -> str:
    name = kind.__name__
    return "".join(f"_{c}" if c.isupper() and i else c for i, c in enumerate(name)).upper()


def _with_subclasses(kind: type[CoordError]) -> list[type[CoordError]]:
    return [
        kind,
        *(subclass for child in kind.__subclasses__() for subclass in _with_subclasses(child)),
    ]


BY_NAME: dict[str, type[CoordError]] = {
    kind.__name__: kind for kind in _with_subclasses(CoordError)
}
BY_REASON: dict[str, type[CoordError]] = {
    reason_of(kind): kind for kind in _with_subclasses(CoordError)
}


def error_from_name(name: str, message: str, **facts: object) -> CoordError:
    """The error whose class is called `name`, as stored in a command's outcome."""
    return BY_NAME.get(name, CoordError)(message, **facts)


def rejected_at(index: int, name: str, message: str) -> CoordError:
    """A rejection that is in the log. It holds for every attempt with the same request id."""
    return error_from_name(name, message, log_index=index)


ACCESS_ERRORS = (PermissionDenied, Unauthenticated)
"""These follow from one node's access rules, so another node may accept the same call."""


def settles_request(error: CoordError) -> bool:
    """Whether the error also rules out earlier attempts whose outcome was unknown."""
    return isinstance(error, Rejected) and "log_index" in error.facts


@contextmanager
def after_change(done: str, **facts: object) -> Iterator[None]:
    """For the later steps of an operation: their errors must not claim that nothing happened."""
    try:
        yield
    except (Rejected, Unavailable) as error:
        raise OutcomeUnknown(
            f"{done}, but the next step failed: {cause_text(error)}", **facts
        ) from None


def cause_text(error: Exception) -> str:
    """The message without its claim that nothing changed, for quoting in an OutcomeUnknown."""
    return str(error).partition("; nothing was changed")[0]

"""Every exception that coord raises on purpose.

    CoordError
    ├── Rejected            nothing happened: the state says no; asking again changes nothing
    │   ├── InvalidArgument     the request itself is wrong
    │   ├── NotFound            no such group, member, slot, session
    │   ├── AlreadyExists       the name is taken, or the member is live elsewhere
    │   ├── Conflict            the state is not such that this can be done now
    │   ├── PermissionDenied    this caller may not
    │   ├── Unauthenticated     nobody knows who this caller is
    │   ├── TooMuch             a bound was reached: size, rate, count
    │   ├── StaleTerm           a newer primary exists (told by a fencing guard)
    │   └── SessionLost         the session ended; the member must open a new one
    ├── Unavailable         nothing happened: try again, here or at another node
    │   └── NotLeader           only the leader can; `leader` says who, if known
    ├── OutcomeUnknown      it may have happened: retry WITH THE SAME request id
    └── Fatal               this process must not go on
        ├── ConfigError         the configuration is wrong: every finding, with its line
        ├── StorageError        the disk failed, is full, damaged, or in use
        └── BrokenInvariant     a rule of the system itself was found broken

Facts are attributes (`facts`, a dict of strings) so that programs need not parse sentences. The
sentence says what failed, on what, and what to do next.
"""

from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from typing import ClassVar, NamedTuple

from coord.compat import add_aliases


class CoordError(Exception):
    """Root of the tree. `facts` travel to clients as metadata of google.rpc.ErrorInfo."""

    code: ClassVar[str] = "UNKNOWN"
    """Name of the gRPC status code that this error is told as."""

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


class PermissionDenied(Rejected):
    code = "PERMISSION_DENIED"


class Unauthenticated(Rejected):
    code = "UNAUTHENTICATED"


class TooMuch(Rejected):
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


class Fatal(CoordError):
    code = "INTERNAL"


class Finding(NamedTuple):
    """One thing that is wrong, or doubtful, in a configuration file."""

    line: int
    """0: nowhere in particular."""
    path: str
    """The key's full name: "timing.heartbeat", "node[n2].peer". Empty: the file as a whole."""
    message: str
    suggestion: str = ""


class ConfigError(Fatal):
    code = "INVALID_ARGUMENT"

    def __init__(self, message: str, *, findings: Sequence[Finding] = (), **facts: object) -> None:
        super().__init__(message, **facts)
        self.findings = tuple(findings)


class StorageError(Fatal):
    code = "INTERNAL"


class BrokenInvariant(Fatal):
    code = "INTERNAL"


def reason_of(kind: type[CoordError]) -> str:
    name = kind.__name__
    return "".join(f"_{c}" if c.isupper() and i else c for i, c in enumerate(name)).upper()


def _tree(kind: type[CoordError]) -> list[type[CoordError]]:
    return [kind, *(found for child in kind.__subclasses__() for found in _tree(child))]


BY_NAME: dict[str, type[CoordError]] = {kind.__name__: kind for kind in _tree(CoordError)}
BY_REASON: dict[str, type[CoordError]] = {reason_of(kind): kind for kind in _tree(CoordError)}


def error_from_name(name: str, message: str, **facts: object) -> CoordError:
    """The error whose class is called `name`, as stored in a command's outcome."""
    return BY_NAME.get(name, CoordError)(message, **facts)


def rejected_at(index: int, name: str, message: str) -> CoordError:
    """A rejection that is in the log. It holds for every attempt with the same request id."""
    return error_from_name(name, message, log_index=index)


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


_UNRELIABLE = (
    "reaches no majority of the cluster; nothing was changed",
    "was lost before it answered",
    "the change before it is not finished on all nodes",
    "leads the cluster and could not hand over",
)
"""Nodes below feature level 3 send these as Unavailable even if the command is in a log. Only the
text identifies them, so newer nodes must not use it for an Unavailable."""


def correct_legacy_error(error: CoordError) -> CoordError:
    """What another node's error means for a request that changes something."""
    if isinstance(error, Unavailable) and any(text in error.message for text in _UNRELIABLE):
        return OutcomeUnknown(
            f"{cause_text(error)}; the request may still take effect", **error.facts
        )
    return error


add_aliases(globals())

"""Parses API requests and checks the limits on their fields before any work is done for them.

The check follows the message's descriptor, so a new field gets the default limit of its type. A new
repeated field is refused until it is listed here. Rules that need the cluster's state, and the
meaning of a value, are left to the handlers.
"""

from typing import Any, Final, TypeVar

from google.protobuf.descriptor import FieldDescriptor
from google.protobuf.duration_pb2 import Duration
from google.protobuf.message import DecodeError, Message
from google.protobuf.timestamp_pb2 import Timestamp

from coord.api.v1 import member_pb2
from coord.core.failsafe import STOPPED_KEPT, SUCCESSORS_MAX
from coord.core.restarts import MEMBERS_MAX
from coord.core.spec import SLOTS_MAX
from coord.errors import InvalidArgument
from coord.wire.api import LABELS_MAX, LATEST_MS, NUMBER_MAX, TEXT_MAX
from coord.wire.fields import is_repeated

HEIRS_MAX: Final = 100
LINEAGE_MAX_BYTES: Final = 256 << 10
BYTES_MAX: Final = 1024
DURATION_MAX_S: Final = 1000 * 365 * 24 * 3600
"""Added to the present time, it stays far below the last year that JSON can show."""
_NANOS_PER_S: Final = 1_000_000_000

_ENTRIES_MAX: Final = {
    "Open.labels": LABELS_MAX,
    "Open.stopped_certificates": STOPPED_KEPT,
    "FailsafeReport.stopped_certificates": STOPPED_KEPT,
    "Beat.taken": SLOTS_MAX,
    "Released.slot_terms": SLOTS_MAX,
    "HeirsRequest.heirs": HEIRS_MAX,
    "Lineage.settled": 10_000,
    "FailsafeReport.unreachable": SUCCESSORS_MAX,
    "ApplyConfigRequest.groups": 10_000,
    "RestartGroupRequest.members": MEMBERS_MAX,
    "RouterStatus.in_use": SLOTS_MAX,
    "RouterStatus.warnings": 100,
    "RouterStatus.warning_details": 100,
    "Appointment.within": 32,
    "Appointment.blocked": 32,
}
_CHARACTERS_MAX: Final = {
    "ExplainRequest.what_if": TEXT_MAX + len("lose region "),
    "GroupSpec.probe": TEXT_MAX + len("http:"),
}
_BYTES_MAX: Final = {"ListNodesRequest.renewed_certificate": 16 << 10}
_MESSAGE_BYTES_MAX: Final = {"HeirsRequest.lineage": LINEAGE_MAX_BYTES}
_ANY_VALUE: Final = frozenset(
    {
        # An error here would end the stream for all of its members. They get an OpenFailed.
        "SessionRequest.open",
        # Checked in `member.decode`, which is lenient: a bad status must not cost a lease.
        "SessionRequest.beats",
        "Beat.health",
        "Beat.detail",
        "Beat.replication",
        "Beat.restart",
        "Beat.diagnostics",
        # Read only after their number has been compared with the session's group.
        "Beat.taken",
        "Released.slot_terms",
        # Checked by `opening_from_proto`.
        "Open.labels",
        # Opaque to the node.
        "Lineage.writer",
        "Lineage.position",
        "Lineage.confirmed",
        "Lineage.settled",
        # Only hashed or compared.
        "GetPrimaryRequest.key",
        "CheckTermRequest.term",
        "Beat.roles_mark",
        # Shortened by the handler: a long warning must not cost a router its registration.
        "RouterStatus.warnings",
        "RouterStatus.warning_details",
        "RouterStatus.reachability",
        # May be negative.
        "Open.priority",
    }
)


M = TypeVar("M", bound=Message)


def parse(kind: type[M], raw: bytes) -> M:
    """Raises InvalidArgument."""
    try:
        return kind.FromString(raw)
    except DecodeError:
        raise malformed_error() from None


def is_change(request: object) -> bool:
    """Whether a unary request may write to the log."""
    if isinstance(request, member_pb2.HeartbeatRequest | member_pb2.WitnessRequest):
        return True
    if isinstance(request, member_pb2.HeirsRequest):
        return bool(request.slot_term.term)
    return hasattr(request, "request_id") and not getattr(request, "dry_run", False)


def malformed_error() -> InvalidArgument:
    return InvalidArgument(
        "the request is not a valid message for this method; compare the client's proto files "
        "with proto/coord/api/v1 of this version"
    )


def validate_request(request: Message) -> None:
    """Raises InvalidArgument, with the field's name as the fact `field`."""
    prefix = f"{request.DESCRIPTOR.name}."
    value: Any
    for field, value in request.ListFields():
        key = prefix + field.name
        if is_repeated(field) and len(value) > (limit := _ENTRIES_MAX.get(key, 0)):
            raise _invalid(field, f"at most {limit} entries, not {len(value)}")
        if key in _MESSAGE_BYTES_MAX and value.ByteSize() > (limit := _MESSAGE_BYTES_MAX[key]):
            raise _invalid(field, f"at most {limit} bytes, not {value.ByteSize()}")
        if key not in _ANY_VALUE:
            for item in value if is_repeated(field) else (value,):
                _check_value(key, field, item)


def _check_value(key: str, field: Any, value: Any) -> None:
    if isinstance(value, str):
        limit = _CHARACTERS_MAX.get(key, TEXT_MAX)
        if len(value) > limit or not value.isprintable():
            raise _invalid(
                field,
                f"at most {limit} printable characters on one line, not {len(value)} characters "
                f"starting {value[:20]!r}",
            )
    elif isinstance(value, bytes):
        if len(value) > (limit := _BYTES_MAX.get(key, BYTES_MAX)):
            raise _invalid(field, f"at most {limit} bytes, not {len(value)}")
    elif isinstance(value, Duration):
        _check_time(field, value, DURATION_MAX_S, "a duration from 0 to 1000 years")
    elif isinstance(value, Timestamp):
        _check_time(field, value, LATEST_MS // 1000, "a time from 1970 to 9999-12-30")
    elif isinstance(value, Message):
        validate_request(value)
    elif field.type == FieldDescriptor.TYPE_ENUM:
        if value not in field.enum_type.values_by_number:
            raise _invalid(field, f"{value} is unknown to this node; is the client newer?")
    elif not 0 <= value <= NUMBER_MAX:
        raise _invalid(field, f"0 to {NUMBER_MAX}, not {value}")


def _check_time(field: Any, value: Duration | Timestamp, max_s: int, allowed: str) -> None:
    if not (0 <= value.seconds <= max_s and 0 <= value.nanos < _NANOS_PER_S):
        raise _invalid(field, f"{allowed}, not {value.seconds} s and {value.nanos} ns")


def _invalid(field: Any, problem: str) -> InvalidArgument:
    return InvalidArgument(f"{field.name}: {problem}", field=field.name)

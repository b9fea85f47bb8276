"""Finds the zone or region that a drain or an undrain means.

A request's outer spaces are removed where it enters, but a stored session may still have them.
"""

from copy import copy
from typing import Final, TypeVar

from coord.api.v1.admin_pb2 import DrainRequest, UndrainRequest
from coord.core.state import State

Request = TypeVar("Request", DrainRequest, UndrainRequest)

LISTED_MAX: Final = 8


def for_each_spelling(state: State, request: Request) -> list[Request]:
    """The request without outer spaces, followed by one for each stored spelling with them."""
    plain = copy(request)
    plain.zone, plain.region = request.zone.strip(), request.region.strip()
    kind, name = _place_of(plain)
    if not name:
        return [plain]
    if isinstance(request, DrainRequest):
        stored = _places_of_members(state, kind)
    else:
        stored = {one.partition(":")[2] for one in state.drained_places if one.startswith(kind)}
    requests = [plain]
    for spelling in sorted(one for one in stored if one.strip() == name != one):
        requests.append(other := copy(plain))
        setattr(other, kind, spelling)
        other.request_id = request.request_id and f"{request.request_id}/{spelling}"
    return requests


def warn_if_empty(state: State, request: DrainRequest) -> dict[str, str]:
    """An entry for `successor_warnings` if no live member is there, as after a typing error."""
    kind, name = _place_of(request)
    if not name or name in (known := {one.strip() for one in _places_of_members(state, kind)}):
        return {}
    listed = ", ".join(sorted(known - {""})[:LISTED_MAX]) or "none"
    return {
        f"{kind}:{name}": f"{kind} '{name}' has no members, so the drain applies only to those "
        f"that join later (known {kind}s: {listed})"
    }


def _place_of(request: DrainRequest | UndrainRequest) -> tuple[str, str]:
    return ("zone", request.zone.strip()) if request.zone else ("region", request.region.strip())


def _places_of_members(state: State, kind: str) -> set[str]:
    return {getattr(session, kind) for session in state.sessions.values()}

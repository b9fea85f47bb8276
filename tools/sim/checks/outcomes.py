"""Checks that a request whose error said that nothing happened is never applied."""

from collections.abc import Callable

from coord.core.state import Outcome
from coord.errors import CoordError, Rejected, Unavailable


class OutcomeChecker:
    """The error and the commit may come in either order."""

    def __init__(self, fail: Callable[[str], None]) -> None:
        self._fail = fail
        self._denied: dict[str, CoordError] = {}
        self._applied: set[str] = set()

    def answered(self, request_id: str, answer: Outcome | CoordError) -> None:
        """Records a caller's result. After a definite error it must not resend the request."""
        if isinstance(answer, Rejected | Unavailable):
            self._denied[request_id] = answer
            self._check(request_id)

    def applied(self, request_id: str, outcome: Outcome) -> None:
        if not outcome.error:
            self._applied.add(request_id)
            self._check(request_id)

    def _check(self, request_id: str) -> None:
        if request_id in self._applied and (error := self._denied.get(request_id)):
            self._fail(
                f"request '{request_id}' took effect, but its caller got {error.reason}: {error}"
            )

"""Remembers whether a member has to close a session or open a new one once its work has stopped."""

from coord.client.lease.actions import Action, Reopen, SendClose


class SessionEnding:
    def __init__(self) -> None:
        self.leaving = False
        """The member leaves its group. It is never reset."""
        self.closing = False
        """Close was sent for the current session. It is set only while `leaving`."""
        self._reopen: Reopen | None = None
        """Set when the nodes end a session, until the next one is requested or opened."""
        self._close_refused: SendClose | None = None
        """For a session that the nodes refuse to renew. It would last until its lease ends, so
        closing it lets a standby take over sooner."""

    def leave(self) -> None:
        self.leaving = True

    def opened(self) -> None:
        self.closing, self._reopen = False, None

    def closed(self, session: bytes, why: str, *, refused: bool) -> None:
        if refused and not self.closing:
            self._close_refused = SendClose(session)
        self.closing, self._reopen = False, Reopen(why)

    def work_stopped(self, session: bytes | None) -> list[Action]:
        """Returns each action once. `session` is the current one."""
        actions: list[Action] = []
        if self._close_refused is not None:
            actions.append(self._close_refused)
            self._close_refused = None
        if self.leaving:
            if session is not None and not self.closing:
                self.closing = True
                actions.append(SendClose(session))
        elif self._reopen is not None:
            actions.append(self._reopen)
            self._reopen = None
        return actions

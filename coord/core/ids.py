"""Identifier and time types, kept distinct so that the type checker catches mix-ups."""

import re
from typing import Final, NewType

GroupName = NewType("GroupName", str)
MemberId = NewType("MemberId", str)
NodeName = NewType("NodeName", str)

SessionId = NewType("SessionId", bytes)
"""Random bytes. Only the member is given them, and they authenticate requests for its session."""
SESSION_ID_BYTES: Final = 16
"""An alias is longer (see `coord.core.claims`)."""

Handle = NewType("Handle", int)
"""A session's number in the cluster, assigned by the state machine and never reused. 0: none."""

SlotIndex = NewType("SlotIndex", int)

Term = NewType("Term", int)
"""A slot's 64-bit fencing token, which increases with every grant. 0: never granted."""

LogIndex = NewType("LogIndex", int)

MonoMs = NewType("MonoMs", int)
"""Milliseconds on one machine's monotonic clock. Not comparable between machines."""

WallMs = NewType("WallMs", int)
"""Milliseconds since 1970 (UTC), for display and schedules. No safety rule depends on them."""

NO_SESSION = Handle(0)
"""The owner of a vacant slot, and the session of a member that has none."""
TERM_COUNTER_BITS = 40
"""The low bits of a term count grants; the bits above are the cluster's restore epoch."""

NAME: Final = re.compile(r"[A-Za-z0-9][A-Za-z0-9._:@-]{0,127}")
"""Valid names of clusters, nodes, groups, members and labels, for `fullmatch`. They appear in URLs,
file names, metrics and tables."""
NAME_RULE: Final = "1 to 128 letters, digits or . _ : @ -, the first a letter or digit"

"""Keeps credentials out of messages, which reach logs, the history and pages without a sign-in.

Any argument of a command and any part of a URL can be one, so none of them is shown.
"""

import re
from collections.abc import Sequence


def without_url(text: str) -> str:
    """Cuts the text off at its first URL, whose end cannot be told if it is malformed."""
    return re.sub(r"(?s)://.*", "://...", text)


def name_of(command: Sequence[str]) -> str:
    """The program. It may be a URL instead, or by mistake an assignment or a whole command line."""
    return re.sub(r"(?s)(://|=|\s).*", r"\1...", command[0])

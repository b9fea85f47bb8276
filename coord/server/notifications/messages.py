"""The text of notifications, in the markup that Slack and Mattermost have in common.

Whatever a user or a member may have written is in a code span, where neither formats it.
"""

import html
import re
from collections import Counter, defaultdict
from collections.abc import Collection, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from datetime import UTC, datetime
from typing import Final

from coord.core.evidence import name_old_owner
from coord.core.state import Transition
from coord.core.warnings import ClusterCode, StatusWarning, remedy_command
from coord.server.notifications.lasting import OTHERS, Key

ITEMS_MAX: Final = 10
"""A message with more failovers and warnings is a summary."""
CHARS_MAX: Final = 3500
"""Slack splits a text of more than 4,000 characters."""
QUOTE_CHARS_MAX: Final = 700
NAMES_CHARS_MAX: Final = 200
_MENTION: Final = re.compile(r"(?<![A-Za-z0-9])@|@(?=(all|channel|everyone|here)\b)")
"""Not in `unit@name`, which may be part of a command to copy."""


@dataclass(slots=True)
class Failovers:
    """Those that have yet to be posted. Its size depends only on the number of groups."""

    by_group: Counter[str] = field(default_factory=Counter)
    first: list[tuple[Transition, str]] = field(default_factory=list)
    """Up to ITEMS_MAX, each with the member that lost the slots."""
    last_index: int = 0

    def add(self, history: Sequence[Transition], position: int) -> None:
        transition = history[position]
        self.by_group[transition.group] += 1
        self.last_index = max(self.last_index, transition.index)
        if len(self.first) < ITEMS_MAX:
            # If the slot was vacant, an earlier transition names its owner.
            slots = {move.slot for move in transition.moves}
            moves = (move for one in history[position::-1] for move in one.moves)
            old = next((move.old for move in moves if move.old and move.slot in slots), "")
            self.first.append((transition, old))


def quote(text: str, chars_max: int = QUOTE_CHARS_MAX) -> str:
    """A code span with at most about `chars_max` characters, which links and mentions nothing."""
    plain = "".join(c if c.isprintable() else " " for c in text[: chars_max + 1]).replace("`", "'")
    # A zero-width space, for receivers that find mentions even in code.
    escaped = _MENTION.sub("@\u200b", html.escape(plain, quote=False))
    if len(escaped) > chars_max:
        escaped = re.sub(r"&\w*$", "", escaped[:chars_max]) + "..."
    return f"`{escaped.strip() or '-'}`"


def describe_changes(
    cluster: str,
    failovers: Failovers,
    started: Mapping[Key, StatusWarning],
    ended: Mapping[Key, str],
) -> str:
    """One message for all of them. `ended` has the summary of each."""
    if failovers.by_group.total() + len(started) + len(ended) <= ITEMS_MAX:
        in_order = sorted(failovers.first, key=lambda pair: pair[0].index)
        lines = [
            *(_failover(*pair) for pair in in_order),
            *(_warning(key.code, one.message) for key, one in started.items()),
            *(_end(f"{key.group}: {text}".removeprefix(": ")) for key, text in ended.items()),
        ]
        if len(text := _message(cluster, *lines)) <= CHARS_MAX:
            return text
    for names_max in (NAMES_CHARS_MAX, 40, 0):
        text = _message(cluster, *_summary(failovers, started, ended, names_max))
        if len(text) <= CHARS_MAX:
            return text
    return text[:CHARS_MAX].rpartition("\n")[0] + "\nFor the rest, see `coordctl status`."


def describe_no_majority(cluster: str, node: str, seconds: float) -> str:
    text = f"node {node} has had no majority for {seconds:.0f} s"
    return _message(cluster, _warning(ClusterCode.NO_MAJORITY.name, text))


def describe_return(cluster: str, node: str) -> str:
    return _message(cluster, _end(f"node {node} could not reach enough other nodes"))


def describe_test(cluster: str, node: str) -> str:
    return _message(cluster, f"This is a test message from node {quote(node)}.")


def _message(cluster: str, *lines: str) -> str:
    return "\n".join((f"coord cluster {quote(cluster)}:", *lines))


def _failover(transition: Transition, old: str) -> str:
    new = ", ".join(dict.fromkeys(move.new for move in transition.moves if move.new))
    slots = f" {transition.move_count} slots" if transition.move_count > 1 else ""
    what = f"{transition.group}: {new} took over{slots} from {old or 'nobody'}"
    if new == old:
        what = f"{transition.group}: {old} lost its role and got it back"
    why = [transition.cause.name.lower(), name_old_owner(transition.evidence, [old])]
    at = datetime.fromtimestamp(transition.at_ms // 1000, UTC)
    text = quote(f"{what} ({': '.join(filter(None, why))})")
    history = quote(f"coordctl history {transition.group}")
    return f"Failover at {at:%Y-%m-%d %H:%M:%S} UTC: {text}. Details: {history}"


def _warning(code: str, text: str) -> str:
    return f"Warning: {quote(text)}. Remedy: `{remedy_command(code)}`"


def _end(text: str) -> str:
    return f"Resolved: {quote(text)}"


def _summary(
    failovers: Failovers, started: Collection[Key], ended: Collection[Key], names_max: int
) -> Iterator[str]:
    if count := failovers.by_group.total():
        groups = quote(", ".join(sorted(failovers.by_group)), CHARS_MAX // 2)
        yield f"{count} failover{'s' * (count > 1)} in {groups}. Details: `coordctl history`"
    for code, text in _by_code(started, names_max):
        yield f"Warning: {text}. Remedy: `{remedy_command(code)}`"
    for _, text in _by_code(ended, names_max):
        yield f"Resolved: {text}"


def _by_code(keys: Collection[Key], names_max: int) -> Iterator[tuple[str, str]]:
    subjects = defaultdict(list)
    for key in keys:
        subjects[key.code].append(key.subject or "the cluster")
    for code, names in subjects.items():
        times = f" {len(names)} times" if len(names) > 1 else ""
        if OTHERS in names:
            times = f" at least{times or ' once'}"
        where = f", for {quote(', '.join(names), names_max)}" if names_max else ""
        yield code, f"`{code}`{times}{where}"

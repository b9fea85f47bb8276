"""The notice above output that a node produced from a state that may be out of date."""

from collections.abc import Iterator

from google.protobuf.message import Message

from coord.cli.output.render import BAD, colorize, wrap
from coord.wire.conditions import staleness_of


def format_stale_notice(response: Message) -> Iterator[str]:
    if (staleness := staleness_of(response)) is not None:
        yield colorize(wrap(f"!! {staleness.message}", indent="   "), BAD)

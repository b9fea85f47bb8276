"""docs/reference/metrics.md: the metrics of a node."""

from collections.abc import Iterator

from coord.web.metrics import list_metrics
from tools.reference.pages import table


def render() -> Iterator[str]:
    yield from table(
        ("metric", "type", "labels", "meaning"),
        ((f"`{one.name}`", one.type, ", ".join(one.labels), one.help) for one in list_metrics()),
    )

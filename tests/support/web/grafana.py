"""The queries of the shipped Grafana dashboard."""

from collections.abc import Iterator
from pathlib import Path
from typing import Any

DEPLOY = Path(__file__).parents[3] / "deploy"
GRAFANA = DEPLOY / "grafana/coord.json"


def find_queries(node: Any) -> Iterator[str]:
    """Yield every query in the Grafana dashboard."""
    if isinstance(node, dict):
        yield from (value for key, value in node.items() if key == "expr")
        for value in node.values():
            yield from find_queries(value)
    elif isinstance(node, list):
        for value in node:
            yield from find_queries(value)

"""The options of members whose callbacks only record when a term begins and ends."""

import inspect
from typing import Any

import coord

_HAS_MARGIN = "stop_margin_ms" in inspect.signature(coord.Member).parameters

WHOLE_TERM: dict[str, Any] = {"stop_margin_ms": 0} if _HAS_MARGIN else {}
"""With these, `on_demote` runs when the term ends, as in the releases that `--release` selects."""

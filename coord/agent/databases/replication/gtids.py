"""MySQL's GTID sets as text: "uuid:1-5:7,uuid2:1-3", with or without tags ("uuid:1-5:tag:1").

Several of them joined by commas are their union.
"""

import re
from typing import TypeAlias

Spans: TypeAlias = list[tuple[int, int]]


def spans(gtids: str) -> dict[str, Spans]:
    """Maps each source (with its tag) to its sorted, disjoint ranges of transaction numbers."""
    found: dict[str, Spans] = {}
    for one in re.sub(r"\s", "", gtids).split(","):
        source, *parts = one.split(":")
        key = source
        for part in parts:
            if not part[0].isdigit():
                key = f"{source}:{part}"
                continue
            first, _, last = part.partition("-")
            found.setdefault(key, []).append((int(first), int(last or first)))
    return {key: merged(sorted(parts)) for key, parts in found.items()}


def merged(parts: Spans) -> Spans:
    merged: Spans = []
    for first, last in parts:
        if merged and first <= merged[-1][1] + 1:
            merged[-1] = (merged[-1][0], max(merged[-1][1], last))
        else:
            merged.append((first, last))
    return merged

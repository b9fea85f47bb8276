"""Rewrite the generated blocks of docs/reference/performance.md and the README. Other text is
kept."""

import json
import re
from collections.abc import Mapping
from pathlib import Path

from coord.errors import ConfigError
from tools.bench.programs import ROOT
from tools.bench.publish.parts import PARTS, Records
from tools.bench.publish.plots import PLOTS
from tools.bench.publish.tables import MISSING, TABLES, find_versions

PAGE = "docs/reference/performance.md"
BLOCK = re.compile(r"^<!-- bench: (\S+) -->$.*?^<!-- end -->$", re.M | re.S)


def add_published(records: Records, root: Path = ROOT) -> Records:
    """Add the published result of each part that has no new one."""
    known = json.loads((root / PAGE).with_suffix(".json").read_text()) | records
    return {name: known[name] for name in PARTS if name in known}


def render(records: Records, out: Path, root: Path = ROOT) -> Path | None:
    """Return the page. If any result is from a quick run, write copies below `out` instead."""
    if not records:
        return None
    target = out if any(record["quick"] for record in records.values()) else root
    (target / "docs/images").mkdir(parents=True, exist_ok=True)
    (target / PAGE).parent.mkdir(exist_ok=True)
    blocks = {name: format_table(records) for name, format_table in TABLES.items()}
    for name, plot in PLOTS.items():
        blocks[name] = f"Plot: {MISSING}."
        if figure := plot.draw(records):
            image = f"images/{name.removesuffix('-plot')}.png"
            figure.savefig(target / "docs" / image, dpi=110)
            blocks[name] = f"![{plot.description}](../{image})"
    (target / "README.md").write_text(fill_blocks((root / "README.md").read_text(), blocks))
    for name in TABLES.keys() - {"setup"}:
        if versions := find_versions(name, records):
            blocks[name] += f"\n\nMeasured with coord {' and '.join(versions)}."
    (target / PAGE).write_text(fill_blocks((root / PAGE).read_text(), blocks))
    lines = (f"{json.dumps(name)}: {json.dumps(record)}" for name, record in records.items())
    (target / PAGE).with_suffix(".json").write_text("{\n" + ",\n".join(lines) + "\n}\n")
    return target / PAGE


def fill_blocks(text: str, blocks: Mapping[str, str]) -> str:
    def fill(block: re.Match[str]) -> str:
        if (name := block[1]) not in blocks:
            raise ConfigError(f"unknown block '{name}'; choose from {', '.join(blocks)}")
        return f"<!-- bench: {name} -->\n\n{blocks[name]}\n\n<!-- end -->"

    return BLOCK.sub(fill, text)

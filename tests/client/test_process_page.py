"""The page on what the SDK does to a process names what the code has."""

import re
from pathlib import Path

import pytest

ROOT = Path(__file__).parents[2]
PATTERNS = {
    "wrapped functions": r'\b_(?:track|wrap)\(.*, "(\w+)", \w+\)',
    "threads": r'(?:[Tt]hread(?:Pool)?\(.*|THREAD_NAME = )"(coord-[^"]+)"',
    "variables": r'(?:VARIABLE = |environ\.setdefault\()"(\w+)"',
}


@pytest.mark.parametrize("kind", PATTERNS)
def test_the_page_is_complete(kind):
    page = (ROOT / "docs/reference/sdk-process.md").read_text().replace("MEMBER", "{member}")
    files = (*(ROOT / "coord/client").rglob("*.py"), ROOT / "coord/system/thread_pool.py")
    source = "".join(file.read_text() for file in files)
    names = re.findall(PATTERNS[kind], source)
    assert len(names) >= 3
    assert [name for name in names if name not in page] == []

"""scripts/docs: what the site contains, and which mistakes fail its build."""

import re
import subprocess
import sys
from pathlib import Path

import pytest

pytestmark = pytest.mark.slow

ROOT = Path(__file__).parents[2]
BUILD = (
    "import sys, pathlib; from tools.site.__main__ import build; "
    "sys.exit(build(*map(pathlib.Path, sys.argv[1:])))"
)
INDEX = """# Manual

Start with [the second](how-to/second.md).

## How-to

### Set up

- [First](how-to/first.md)

### Operate

- [Second](how-to/second.md)
"""


def build(folder, first):
    files = {
        "deploy/unit.conf": "a < b",
        "examples/README.md": "# An example",
        "docs/index.md": INDEX,
        "docs/how-to/first.md": f"# First\n\n{first}\n",
        "docs/how-to/second.md": "# Second\n\n## 1. Set `[member]`\n\nA zebra.\n",
    }
    for name, text in files.items():
        (folder / name).parent.mkdir(parents=True, exist_ok=True)
        (folder / name).write_text(text)
    command = [sys.executable, "-c", BUILD, folder / "docs", folder / "site"]
    return subprocess.run(command, cwd=ROOT, capture_output=True, text=True)


def test_the_site_is_complete_without_the_repository_or_a_network(tmp_path):
    links = "[a](second.md#1-set-member) [b](../../deploy/unit.conf) [c](../../examples/README.md)"
    result = build(tmp_path, links)
    assert result.returncode == 0, result.stderr

    site = tmp_path / "site"
    page = (site / "how-to/first.html").read_text()
    targets = {
        text: target for target, text in re.findall(r'href="([^"]+)">(?:<[^>]+>)*(\w)<', page)
    }
    assert "a &lt; b" in (site / "how-to" / targets["b"]).read_text()
    assert "# An example" in (site / "how-to" / targets["c"]).read_text()
    assert re.findall(r'toctree-l1.*">(\w+)</a>', page) == ["First", "Second"]
    assert re.findall(r'"caption-text">([^<]+)<', page) == ["Set up", "Operate"]
    assert "zebra" in (site / "searchindex.js").read_text()
    assert not re.search(r'<(script|link|img)[^>]*="(https?:)?//', page)


def test_broken_links_and_omitted_pages_fail_the_build(tmp_path):
    (tmp_path / "docs/how-to").mkdir(parents=True)
    (tmp_path / "docs/how-to/omitted.md").write_text("# Omitted\n")
    links = "[a](no-page.md) [b](second.md#no-anchor) [c](#no-heading) [d](../../deploy/no-file)"
    result = build(tmp_path, links)
    assert result.returncode != 0
    for name in ("no-page", "no-anchor", "no-heading", "no-file", "omitted.md"):
        assert name in result.stderr

"""The command behind scripts/docs."""

import shutil
import sys
import tempfile
from pathlib import Path

import click
from sphinx.cmd.build import build_main

HERE = Path(__file__).parent
ROOT = HERE.parents[1]


def build(pages: Path, site: Path) -> int:
    """Builds all pages from scratch. Any warning fails it. Returns the exit status."""
    with tempfile.TemporaryDirectory() as cache:
        options = ["--fail-on-warning", "--quiet", "--conf-dir", HERE, "--doctree-dir", cache]
        return build_main(list(map(str, (*options, pages, site))))


@click.command()
def main() -> None:
    """Build the manual into build/site. A broken link or anchor, or a page that docs/index.md
    omits, fails the build."""
    site = ROOT / "build/site"
    shutil.rmtree(site, ignore_errors=True)
    if status := build(ROOT / "docs", site):
        sys.exit(status)
    click.echo((site / "index.html").as_uri())


if __name__ == "__main__":
    main(prog_name="scripts/docs")

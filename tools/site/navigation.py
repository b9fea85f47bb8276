"""Derives the site's navigation from docs/index.md.

Each heading of the index that has a list of pages is one group in the sidebar. Sphinx warns of a
page that is in no group, which fails the build.
"""

import re
from typing import Any

from sphinx.application import Sphinx


def groups(index: str) -> dict[str, list[str]]:
    """The pages that the index lists, by the heading above them."""
    _, *parts = re.split(r"^#{2,} (.+)", index, flags=re.M)
    return {
        heading: pages
        for heading, text in zip(parts[::2], parts[1::2], strict=True)
        if (pages := re.findall(r"^- \[.+?\]\(([^)#]+)\.md\)", text, flags=re.M))
    }


def add_navigation(app: Sphinx, page: str, source: list[str]) -> None:
    if page == app.config.root_doc:
        for caption, pages in groups(source[0]).items():
            lines = ("```{toctree}", ":hidden:", f":caption: {caption}", "", *pages, "```")
            source[0] += "\n" + "\n".join(lines) + "\n"


def setup(app: Sphinx) -> dict[str, Any]:
    app.connect("source-read", add_navigation)
    return {"parallel_read_safe": True}

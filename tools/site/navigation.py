"""Derives the site's navigation from docs/index.md.

Each folder of docs/ is one section. It lists the folder's pages in the order in which the index
links to them, under the `##` heading that has most of those links. Sphinx warns of a page that
is in no section, which fails the build.
"""

import re
from typing import Any

from sphinx.application import Sphinx

SECTIONS = {
    "tutorial": "Tutorial",
    "how-to": "How-to",
    "reference": "Reference",
    "explanation": "Explanation",
    "development": "Development",
}
"""Folder -> caption."""


def sections(index: str) -> dict[str, list[str]]:
    """The pages that each section lists, by folder."""
    parts = re.split(r"^## ", index, flags=re.M)
    found = {}
    for folder in SECTIONS:
        links = [re.findall(rf"\]\(({folder}/[^)#]+)\.md[)#]", part) for part in parts]
        most = max(links, key=len)
        found[folder] = list(dict.fromkeys(most))
    return found


def add_navigation(app: Sphinx, page: str, source: list[str]) -> None:
    if page == app.config.root_doc:
        for folder, pages in sections(source[0]).items():
            lines = ("```{toctree}", ":hidden:", f":caption: {SECTIONS[folder]}", "", *pages, "```")
            source[0] += "\n" + "\n".join(lines) + "\n"


def setup(app: Sphinx) -> dict[str, Any]:
    app.connect("source-read", add_navigation)
    return {"parallel_read_safe": True}

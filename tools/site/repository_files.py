"""Gives each file outside docs/ that a page links to a page of the site, which shows its text.

In the repository such a link is an ordinary relative one. The site has no repository to point to.
"""

import html
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from docutils import nodes  # type: ignore[import-untyped]
from sphinx.addnodes import download_reference, pending_xref
from sphinx.application import Sphinx
from sphinx.util import logging

FOLDER = "repository"
BEFORE_SPHINX = 100
"""The priority of a handler that runs before Sphinx collects the files to download."""

log = logging.getLogger(__name__)
linked: set[Path] = set()
"""Relative to the repository. It is complete only in a build that reads every page."""


def redirect_links(app: Sphinx, tree: nodes.document) -> None:
    page, root = app.env.docname, app.srcdir.parent
    for link in [*tree.findall(pending_xref), *tree.findall(download_reference)]:
        if link.get("refdomain") == "doc":  # MyST has resolved a Markdown file to a page's name.
            target = (app.srcdir / f"{link['reftarget']}.md").resolve()
        else:
            name = link["reftarget"].partition("#")[0]
            target = ((app.srcdir / page).parent / name).resolve()
        if target.is_relative_to(app.srcdir) or not target.is_relative_to(root):
            continue
        if not target.exists():
            log.warning("there is no file %s", target.relative_to(root), location=link)
            continue
        linked.add(target.relative_to(root))
        uri = app.builder.get_relative_uri(page, f"{FOLDER}/{target.relative_to(root)}")
        link.replace_self(nodes.reference("", "", *link[0].children, refuri=uri, internal=True))


def collect_pages(app: Sphinx) -> Iterator[tuple[str, dict[str, Any], str]]:
    for path in sorted(linked):
        target, title = app.srcdir.parent / path, html.escape(str(path))
        if target.is_dir():
            text = "\n".join(sorted(one.name for one in target.glob("[!._]*")))
        else:
            text = target.read_text()
        body = f'<h1>{title}</h1><div class="highlight"><pre>{html.escape(text)}</pre></div>'
        yield f"{FOLDER}/{path}", {"title": title, "body": body}, "page.html"


def setup(app: Sphinx) -> dict[str, Any]:
    app.connect("doctree-read", redirect_links, priority=BEFORE_SPHINX)
    app.connect("html-collect-pages", collect_pages)
    return {"parallel_read_safe": False}

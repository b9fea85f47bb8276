"""The paths of the manual's pages that a release has made public."""

import re
from pathlib import Path

FILE = "manual-pages.txt"


def list_public_pages(checkout: Path) -> list[str]:
    """The pages that its nodes serve, and those that its messages and files on hosts name."""
    docs = checkout / "docs"
    served = docs.rglob("*.md") if (checkout / "coord/manual").exists() else ()
    pages = {page.relative_to(docs).as_posix() for page in served}
    shipped = [
        file for name in ("coord", "deploy", "proto") for file in checkout.glob(f"{name}/**/*")
    ]
    for file in [checkout / "cluster.toml", *shipped]:
        if file.is_file() and file.suffix not in (".md", ".pyc"):
            pages.update(re.findall(r"\bdocs/([a-z/-]+\.md)", file.read_text(errors="replace")))
    return sorted(pages)

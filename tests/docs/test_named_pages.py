"""Every page of the manual that a message or a file on a host names exists."""

import re

from tests.support.requirements import ROOT


def test_the_checkout_names_only_existing_pages():
    shipped = [file for name in ("coord", "deploy", "proto") for file in ROOT.glob(f"{name}/**/*")]
    named = {
        page
        for file in [ROOT / "cluster.toml", *shipped]
        if file.is_file() and file.suffix not in (".md", ".pyc")
        for page in re.findall(r"\bdocs/[a-z/-]+\.md", file.read_text(errors="replace"))
    }
    assert named
    assert [page for page in named if not (ROOT / page).is_file()] == []

"""The manual does not grow: each page has a budget of words, and their sum is limited.

The READMEs of the SDKs and the benchmarks have budgets too, outside that sum.
"""

import tomllib
from pathlib import Path

ROOT = Path(__file__).parents[2]
DOCS = ROOT / "docs"
MANUAL = tomllib.loads(Path(__file__).with_name("budgets.toml").read_text())
READMES = MANUAL.pop("readmes")
BUDGETS = MANUAL | READMES
TOTAL = 135_000


def count_words():
    """By page, as `wc -w` counts them."""
    readmes = [*ROOT.glob("sdk/*/README.md"), ROOT / "tools/bench/README.md"]
    return {
        page.relative_to(folder).as_posix(): len(page.read_bytes().split())
        for folder, pages in ((DOCS, DOCS.rglob("*.md")), (ROOT, readmes))
        for page in pages
    }


def test_every_page_has_a_budget_and_every_budget_a_page():
    assert sorted(BUDGETS) == sorted(count_words())


def test_no_page_exceeds_its_budget():
    excess = {page: words - BUDGETS.get(page, 0) for page, words in count_words().items()}
    too_long = {page: words for page, words in excess.items() if words > 0}
    assert too_long == {}, "drop this many words, or take them from another page's budget"


def test_the_budgets_do_not_grow():
    assert sum(MANUAL.values()) <= TOTAL

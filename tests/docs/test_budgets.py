"""The manual does not grow: each page has a budget of words, and their sum is limited."""

import tomllib
from pathlib import Path

DOCS = Path(__file__).parents[2] / "docs"
BUDGETS = tomllib.loads(Path(__file__).with_name("budgets.toml").read_text())
TOTAL = 135_000


def count_words():
    """By page, as `wc -w` counts them."""
    return {
        page.relative_to(DOCS).as_posix(): len(page.read_bytes().split())
        for page in DOCS.rglob("*.md")
    }


def test_every_page_has_a_budget_and_every_budget_a_page():
    assert sorted(BUDGETS) == sorted(count_words())


def test_no_page_exceeds_its_budget():
    excess = {page: words - BUDGETS.get(page, 0) for page, words in count_words().items()}
    too_long = {page: words for page, words in excess.items() if words > 0}
    assert too_long == {}, "drop this many words, or take them from another page's budget"


def test_the_budgets_do_not_grow():
    assert sum(BUDGETS.values()) <= TOTAL

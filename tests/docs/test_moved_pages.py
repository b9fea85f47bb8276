"""Every path of a page that a release has made public still leads to a page."""

import pytest

from coord.manual import manual_folder
from coord.manual.moved import MOVED
from coord.manual.remedies import anchor_of
from tests.support.releases import manual_pages
from tests.support.releases.recordings import RELEASES


def find_lost(pages):
    return [page for page in pages if not (manual_folder() / page).is_file()]


@pytest.mark.parametrize("release", RELEASES, ids=lambda release: release.commit)
def test_the_pages_of_a_release_exist_or_have_moved(release):
    pages = (release.folder / manual_pages.FILE).read_text().split()
    assert pages
    assert [page for page in find_lost(pages) if page not in MOVED] == []


def test_the_checkout_names_only_existing_pages():
    assert find_lost(manual_pages.list_public_pages(manual_folder().parent)) == []


def test_a_moved_page_leads_to_an_existing_section_and_hides_no_page():
    assert find_lost(MOVED) == list(MOVED)
    for target in MOVED.values():
        page, _, anchor = target.partition("#")
        lines = (manual_folder() / page).read_text().splitlines()
        sections = {anchor_of(line.lstrip("# ")) for line in lines if line.startswith("#")}
        assert not anchor or anchor in sections, target

"""The manual on a node's HTTP port."""

import re

import pytest

from coord.web.manual import render_page


@pytest.mark.parametrize(
    ("name", "heading"),
    [
        ("no_standby", "A group lacks a standby"),
        ("CoordDiskHung", "A node's disk is slow or hangs"),
        ("of_a_later_release", "Another warning"),
    ],
)
async def test_a_name_leads_to_its_section(serving, name, heading):
    async with serving() as port, port.client.get(f"/remedies/{name}") as reply:
        [redirect] = reply.history
        anchor = redirect.headers["Location"].partition("#")[2]
        assert f'<h3 id="{anchor}">{heading}</h3>' in await reply.text()


@pytest.mark.parametrize("page", ["nothing.md", "..%2FREADME.md", "images/dashboard.png"])
async def test_only_the_manuals_pages_are_served(serving, page):
    async with serving() as port:
        assert (await port.get(f"/manual/{page}"))[0] == 404


def test_links_out_of_the_manual_are_dropped():
    links = re.findall(r'<a href="(.*?)"', render_page("how-to/monitoring.md"))
    assert "remedies.md" in links
    assert not any("deploy/" in link for link in links)

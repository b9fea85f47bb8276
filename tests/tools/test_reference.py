"""scripts/gen_reference: a change of the code that the pages do not describe fails the check."""

from functools import partial

import pytest
from aiohttp import web

from coord.agent.config import load, member
from coord.agent.databases import settings
from coord.fencing import sqlite
from coord.web.json_api import JsonApi
from tools.reference import Outdated, agent_toml, http_api, public_api
from tools.reference.__main__ import MARKER, update_page

pytestmark = pytest.mark.slow


def test_a_new_key_needs_a_description(monkeypatch):
    monkeypatch.setattr(load, "_read_host_clock", lambda table: table.text("sundial"))
    monkeypatch.setattr(agent_toml, "find_in_source", lambda *_: set())
    with pytest.raises(Outdated, match=r"describe the key agent.sundial\n.*remove the key agent.h"):
        list(agent_toml.render())


def test_a_key_that_no_sample_reads_is_noticed(monkeypatch):
    monkeypatch.setattr(agent_toml, "DATABASES", {})
    with pytest.raises(Outdated, match=r"add a sample .* keep_replaced"):
        list(agent_toml.render())


def test_a_changed_default_makes_the_page_outdated(tmp_path, monkeypatch):
    page = tmp_path / "agent-toml.md"
    page.write_text(f"# Written by hand\n{MARKER}\n")
    update_page(page, agent_toml.render, check=False)
    update_page(page, agent_toml.render, check=True)

    monkeypatch.setattr(settings, "KEEP_REPLACED", 77)
    with pytest.raises(Outdated, match="run scripts/gen_reference"):
        update_page(page, agent_toml.render, check=True)
    update_page(page, agent_toml.render, check=False)
    assert page.read_text().startswith("# Written by hand\n")
    assert "| `keep_replaced` | integer, at least 1 | `77` |" in page.read_text()


def test_a_changed_default_that_the_page_gives_in_words_is_noticed(monkeypatch):
    def read_as_nobody(read, table, *arguments):
        found = read(table, *arguments)
        table.text("account", "nobody")
        return found

    section = member.DATABASES["postgres"]
    changed = section._replace(read=partial(read_as_nobody, section.read))
    monkeypatch.setitem(member.DATABASES, "postgres", changed)
    with pytest.raises(Outdated, match=r'default of postgres.account is now .*"nobody"'):
        list(agent_toml.render())


def test_a_new_route_or_method_needs_a_description(monkeypatch):
    routes = JsonApi.routes

    def with_delete(api):
        return [*routes(api), web.delete("/v1/groups", api._group)]

    monkeypatch.setattr(JsonApi, "routes", with_delete)
    with pytest.raises(Outdated, match="describe the route DELETE /v1/groups"):
        list(http_api.render())


def test_a_change_of_the_python_api_must_be_accepted(tmp_path, monkeypatch):
    monkeypatch.setattr(public_api, "RECORD", tmp_path / "public_api.txt")
    public_api.write_record()
    public_api.check_record()

    monkeypatch.setattr(sqlite, "__all__", ["BURST_S"])
    parameter = public_api.exports("coord")["slot_for"].parameters["slots"]
    monkeypatch.setattr(parameter, "default", "8")
    with pytest.raises(Outdated, match="--accept-api") as raised:
        public_api.check_record()
    for line in (
        "+coord.fencing.sqlite.BURST_S",
        "-coord.fencing.sqlite.SQLiteGuard",
        "+coord.slot_for(slots: int = 8)",
    ):
        assert line in str(raised.value)

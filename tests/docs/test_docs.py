"""The manual refers only to files, sections and keys that exist, and describes one release."""

import re
from pathlib import Path

import pytest
from click.testing import CliRunner

from coord.cli.main import cli
from coord.config import parse, tables

ROOT = Path(__file__).parents[2]
READMES = [ROOT / "README.md", ROOT / "deploy/README.md", *ROOT.glob("examples/*/README.md")]
PAGES = [
    *READMES,
    ROOT / "CHANGELOG.md",
    ROOT / "tools/bench/README.md",
    *ROOT.glob("docs/**/*.md"),
]
pages = pytest.mark.parametrize("page", sorted(PAGES), ids=lambda page: str(page.relative_to(ROOT)))


def prose(page):
    return re.sub(r"^```.*?^```", "", page.read_text(), flags=re.M | re.S)


def anchors(page):
    headings = re.findall(r"^#+ (.+)", prose(page), re.M)
    return {re.sub(r"[^\w\- ]", "", heading.lower()).replace(" ", "-") for heading in headings}


@pages
def test_links_lead_to_existing_files_and_sections(page):
    for file, anchor in re.findall(r"\]\((?!https?:)([^)#]*)#?([^)]*)\)", prose(page)):
        target = page.parent / file if file else page
        assert target.exists(), file
        assert not anchor or anchor in anchors(target), f"{file}#{anchor}"


@pages
def test_quoted_source_paths_exist(page):
    pattern = r"`(?:\./)?((?:coord|tools|tests|scripts|proto|deploy|examples)/[\w/.@-]+)"
    paths = re.findall(pattern, prose(page))
    assert [path for path in paths if not (ROOT / path).exists()] == []


def test_only_the_pages_on_upgrades_and_figures_name_releases():
    allowed = {"CHANGELOG.md", "upgrade-notes.md", "compatibility.md", "testing.md"}
    allowed |= {"README.md", "performance.md"}
    version = re.compile(r"(?<![\d.=])(?<!PySyncObj\) )0\.\d+\.\d+(?!\.?\d)")
    naming = {page.name for page in PAGES if version.search(page.read_text())}
    assert naming == allowed


def test_the_index_lists_every_page():
    docs = ROOT / "docs"
    listed = re.findall(r"^- \[.+?\]\((.+?)\): ", (docs / "index.md").read_text(), re.M)
    names = [str(page.relative_to(docs)) for page in docs.glob("**/*.md")]
    assert sorted([*listed, "index.md"]) == sorted(names)


def test_every_deployment_file_is_listed():
    page = (ROOT / "deploy/README.md").read_text()
    files = [*ROOT.glob("deploy/**/*"), *ROOT.glob("examples/kubernetes/*.yaml")]
    names = [str(file.relative_to(ROOT)) for file in files if file.is_file() and file not in PAGES]
    assert [name for name in names if f"| `{name}` |" not in page] == []


def test_the_example_configuration_shows_every_key(monkeypatch):
    keys, read = set(), tables.Table._read

    def record(table, key, *arguments):
        keys.add(key)
        return read(table, key, *arguments)

    monkeypatch.setattr(tables.Table, "_read", record)
    example = (ROOT / "cluster.toml").read_text()
    parse(example + '[[access]]\nname = "a"\n[client]\n', ROOT / "cluster.toml")
    assert len(keys) > 40
    assert {
        key for key in keys if not re.search(rf"^(# )?(\[+)?{key}( =|\])", example, re.M)
    } == set()


def test_the_configuration_in_the_readme_is_valid(tmp_path):
    [example] = re.findall(r"^```toml\n(.*?)^```", READMES[0].read_text(), re.M | re.S)
    (tmp_path / "cluster.toml").write_text(example)
    result = CliRunner().invoke(cli, ["config", "check", str(tmp_path / "cluster.toml")])
    assert "is valid: 3 nodes, 1 group" in result.output

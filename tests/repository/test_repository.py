"""Checks of the repository itself: the layout of the tests, scripts and stray paths."""

import ast
import os
import re
import subprocess
import tomllib
from collections.abc import Iterator
from pathlib import Path

import pytest

ROOT = Path(__file__).parents[2]
DIRECTORIES = ("coord", "examples", "scripts", "tools", "tests", "proto", "docs", "deploy", ".ci")
GENERATED = (ROOT / "coord/api/v1", ROOT / "coord/store/v1")

FORBIDDEN = re.compile(
    r"/(?:home|Users|root|wor[k])/"  # a developer's local directories
    r"|(?:index|find)[-_](?:url|links)(?! \"?[${])"  # a private package index, but no variable
    r"|BEGIN (?:RSA |EC )?PRIVATE KEY"
)


def files(*suffixes: str) -> Iterator[Path]:
    """The project's own files with one of these suffixes ("" for any)."""
    top = (path for path in ROOT.iterdir() if path.name != ".git")  # A file in a git worktree.
    yield from (path for path in top if path.is_file() and path.suffix in suffixes)
    for directory in DIRECTORIES:
        for path in sorted((ROOT / directory).rglob("*")):
            if path.is_file() and "__pycache__" not in path.parts and path.suffix in suffixes:
                yield path


def handwritten_python_files() -> Iterator[Path]:
    return (path for path in files(".py") if path.parent not in GENERATED)


def name(path: Path) -> str:
    return str(path.relative_to(ROOT))


def test_every_package_has_a_docstring() -> None:
    packages = [path for path in handwritten_python_files() if path.name == "__init__.py"]
    assert packages
    assert not [
        name(path) for path in packages if not ast.get_docstring(ast.parse(path.read_text()))
    ]


def test_shared_test_code_is_only_in_tests_support() -> None:
    modules = [path for path in files(".py") if path.is_relative_to(ROOT / "tests")]
    misplaced = [
        name(path)
        for path in modules
        if path.is_relative_to(ROOT / "tests/support")
        == (path.match("test_*.py") or path.name == "conftest.py")
    ]
    assert modules
    assert not misplaced


def test_tests_import_only_from_tests_support() -> None:
    other = re.compile(r"^ *(?:from|import) (?:\.|tests\b(?!\.support\b)).*", re.MULTILINE)
    assert not [
        f"{name(path)}: {line.strip()}"
        for path in files(".py")
        if path.is_relative_to(ROOT / "tests")
        for line in other.findall(path.read_text())
    ]


@pytest.mark.slow
def test_no_file_contains_a_local_path_or_a_private_key() -> None:
    found = [
        f"{name(path)}:{number}: {line.strip()}"
        for path in files(
            "", ".py", ".md", ".toml", ".txt", ".proto", ".sh", ".yaml", ".html", ".js"
        )
        for number, line in enumerate(path.read_text(errors="replace").splitlines(), 1)
        if FORBIDDEN.search(line) and path != Path(__file__)
    ]
    assert not found, "\n".join(found)


def readme_commands() -> set[str]:
    """Our own commands, as they appear in the README's code blocks."""
    readme = (ROOT / "README.md").read_text()
    blocks = re.findall(r"^```\w*\n(.*?)^```", readme, re.MULTILINE | re.DOTALL)
    command = re.compile(r"^\s*(?:\$ )?(\./\S+|coord(?:d|ctl|-agent)\b)", re.MULTILINE)
    return {found for block in blocks for found in command.findall(block)}


def test_the_commands_in_the_readme_exist() -> None:
    programs = tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]["scripts"]
    commands = readme_commands()
    assert {"./scripts/demo", "./scripts/test"} <= commands
    for command in commands:
        if command.startswith("./"):
            assert os.access(ROOT / command, os.X_OK), f"README names {command}"
        else:
            assert command in programs, f"README names {command}"


@pytest.mark.slow
@pytest.mark.parametrize("script", ["demo", "test", "check", "bench", "gen_protos", "../.ci/run"])
def test_scripts_are_executable_and_parse(script: str) -> None:
    path = ROOT / "scripts" / script
    assert os.access(path, os.X_OK)
    if "bash" in path.read_text().splitlines()[0]:
        subprocess.run(["bash", "-n", path], check=True)

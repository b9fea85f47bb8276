"""The house itself: is it still easy to find one's way in it?"""

import ast
import os
import re
import subprocess
import sys
import tomllib
from collections.abc import Iterator
from pathlib import Path

import pytest

HOUSE = Path(__file__).parent.parent
ROOMS = ("coord", "examples", "scripts", "tests", "proto", "docs", "deploy", ".ci")
GENERATED = (HOUSE / "coord/api/v1", HOUSE / "coord/store/v1")

MOST_LINES_OF_A_FUNCTION = 70
LEAST_WORDS_OF_A_CHAPTER = 40

FOREIGN = re.compile(
    r"/(?:home|Users|root|wor[k])/"  # folders of somebody's machine
    r"|(?:index|find)[-_](?:url|links)"  # somebody's package index
    r"|BEGIN (?:RSA |EC )?PRIVATE KEY"
)


def files(*suffixes: str) -> Iterator[Path]:
    """The project's own files with one of these suffixes ("" for any)."""
    top = (path for path in HOUSE.iterdir() if path.name != ".git")  # A file in a git worktree.
    yield from (path for path in top if path.is_file() and path.suffix in suffixes)
    for room in ROOMS:
        for path in sorted((HOUSE / room).rglob("*")):
            if path.is_file() and "__pycache__" not in path.parts and path.suffix in suffixes:
                yield path


def written_python() -> Iterator[Path]:
    return (path for path in files(".py") if path.parent not in GENERATED)


def name(path: Path) -> str:
    return str(path.relative_to(HOUSE))


def test_every_function_fits_a_screen() -> None:
    too_long = [
        f"{name(path)}:{node.lineno} {node.name} has {lines} lines"
        for path in written_python()
        for node in ast.walk(ast.parse(path.read_text()))
        if isinstance(node, ast.FunctionDef | ast.AsyncFunctionDef)
        and (lines := (node.end_lineno or 0) - node.lineno + 1) > MOST_LINES_OF_A_FUNCTION
    ]
    assert not too_long, "\n".join(too_long)


def test_every_room_of_coord_opens_with_its_chapter() -> None:
    """A package's docstring says which problem it solves, by which rule, and what to read next."""
    missing = []
    for package in sorted(HOUSE.glob("coord/**/")):
        if package in GENERATED or not list(package.glob("*.py")):
            continue
        opening = package / "__init__.py"
        chapter = opening.exists() and ast.get_docstring(ast.parse(opening.read_text()))
        if len((chapter or "").split()) < LEAST_WORDS_OF_A_CHAPTER:
            missing.append(name(opening))
    assert not missing, f"no chapter, or hardly one: {missing}"


def test_generated_code_is_what_proto_gives() -> None:
    subprocess.run(
        [HOUSE / "scripts/gen_protos", "--check"],
        env={**os.environ, "PYTHON": sys.executable},
        check=True,
    )


def test_nothing_names_somebodys_machine() -> None:
    found = [
        f"{name(path)}:{number}: {line.strip()}"
        for path in files(
            "", ".py", ".md", ".toml", ".txt", ".proto", ".sh", ".yaml", ".html", ".js"
        )
        for number, line in enumerate(path.read_text(errors="replace").splitlines(), 1)
        if FOREIGN.search(line) and path != Path(__file__)
    ]
    assert not found, "\n".join(found)


def readme_commands() -> set[str]:
    """Our own commands, as README's code blocks tell one to type them."""
    readme = (HOUSE / "README.md").read_text()
    blocks = re.findall(r"^```\w*\n(.*?)^```", readme, re.MULTILINE | re.DOTALL)
    command = re.compile(r"^\s*(?:\$ )?(\./\S+|coord(?:d|ctl|-agent)\b)", re.MULTILINE)
    return {found for block in blocks for found in command.findall(block)}


def test_the_commands_that_readme_names_exist() -> None:
    programs = tomllib.loads((HOUSE / "pyproject.toml").read_text())["project"]["scripts"]
    commands = readme_commands()
    assert {"./scripts/demo", "./scripts/test"} <= commands
    for command in commands:
        if command.startswith("./"):
            assert os.access(HOUSE / command, os.X_OK), f"README names {command}"
        else:
            assert command in programs, f"README names {command}"


def test_the_files_that_readme_links_exist() -> None:
    links = re.findall(r"\]\((?!https?:|#)([^)#]+)", (HOUSE / "README.md").read_text())
    missing = [link for link in links if not (HOUSE / link).exists()]
    assert not missing


@pytest.mark.parametrize("script", ["demo", "test", "check", "bench", "gen_protos", "../.ci/run"])
def test_scripts_can_be_run_and_parse(script: str) -> None:
    path = HOUSE / "scripts" / script
    assert os.access(path, os.X_OK)
    if "bash" in path.read_text().splitlines()[0]:
        subprocess.run(["bash", "-n", path], check=True)

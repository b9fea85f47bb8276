"""Commands and pages that messages, alerts and the dashboard recommend exist.

A command in backticks or in running text may be a mere name. One that follows a colon, or is a
whole string, is meant to be run as it is, and so must also have its required arguments.
"""

import ast
import re
from pathlib import Path

import click
import pytest

from coord.agent.cli import agent
from coord.cli.main import cli
from coord.daemon.main import main as daemon

ROOT = Path(__file__).parents[2]
PROGRAMS = {"coordctl": cli, "coord-agent": agent, "coordd": daemon}
COMMAND = re.compile(
    r"(?P<before>^|: |`|)(?<![\w/@.-])(?P<program>coordctl|coord-agent|coordd) "
    r"(?P<rest>(?:(?!\. |, )[^`;()\n'\"|#])+)"
)
VALUE = "VALUE"


def strings_in(node):
    """Yield the strings in the code, except docstrings. Interpolated values become VALUE."""
    match node:
        case ast.Expr(value=ast.Constant()):
            pass
        case ast.JoinedStr():
            yield "".join(p.value if isinstance(p, ast.Constant) else VALUE for p in node.values)
        case ast.BinOp(left=ast.Constant(value=str(text)), op=ast.Add()):
            yield text + VALUE
        case ast.Constant(value=str(text)):
            yield text
        case _:
            for child in ast.iter_child_nodes(node):
                yield from strings_in(child)


def messages():
    for file in sorted((ROOT / "coord").rglob("*.py")):
        if re.search(r"coordctl|coord-agent|coordd|docs/", source := file.read_text()):
            yield from ((file, text) for text in strings_in(ast.parse(source)))
    for file in [ROOT / "deploy/prometheus/alerts.yml", *(ROOT / "coord/web/static").glob("*.js")]:
        for text in re.findall(r'"(.*?)"', file.read_text()):
            yield file, re.sub(r"\{\{.*?\}\}", VALUE, text)


def find_problem(program, words, *, quoted, runnable):
    """Walks the words through the real command tree. Values are not checked."""
    command, given, arguments = PROGRAMS[program], set(), 0
    words = iter(words)
    for word in words:
        if word in ("--", "...", "--help", f"--{VALUE}"):
            return ""
        if word.startswith("-"):
            flag = word.partition("=")[0].removesuffix(VALUE).rstrip(",:")
            option = next((p for p in command.params if flag in p.opts + p.secondary_opts), None)
            if option is None:
                return f"there is no option {flag}"
            given.add(option.name)
            if not option.is_flag and "=" not in word:
                next(words, None)
        elif not isinstance(command, click.Group):
            arguments += 1
        elif word in command.commands:
            command = command.commands[word]
        elif (quoted or runnable) and VALUE not in word:
            return f"there is no command {word}"
        else:
            return ""
    positional = [p for p in command.params if isinstance(p, click.Argument)]
    given |= {p.name for p in positional[:arguments]}
    missing = [p.name for p in command.params if p.required and p.name not in given]
    return f"it lacks {', '.join(missing)}" if runnable and missing else ""


def problems_in(text):
    for found in COMMAND.finditer(text):
        words = found["rest"].rstrip(". ").split()
        has_verb = bool(words) and words[0] in getattr(PROGRAMS[found["program"]], "commands", ())
        runnable = found["before"] == ": " or (found.start() == 0 and has_verb)
        quoted = found["before"] == "`"
        if problem := find_problem(found["program"], words, quoted=quoted, runnable=runnable):
            yield f"{found['program']} {found['rest']}: {problem}"
    for page in re.findall(r"docs/[\w/-]+\.md", text):
        if not (ROOT / page).exists():
            yield f"there is no {page}"


@pytest.mark.slow
def test_recommended_commands_and_pages_exist():
    problems = [f"{file.name}: {p}" for file, text in messages() for p in problems_in(text)]
    assert not problems, "\n".join(problems)


@pytest.mark.parametrize(
    "text",
    [
        "see: coordctl explain",
        "use `coordctl node swap`",
        "run: coordctl failover g --onto b",
        "run: coordctl node add n4",
        "see docs/nothing.md",
    ],
)
def test_wrong_advice_is_found(text):
    assert list(problems_in(text))

"""The command behind scripts/gen_reference."""

import sys
from collections.abc import Callable, Iterable
from functools import partial
from pathlib import Path

import click

from tools.reference import (
    ROOT,
    Outdated,
    agent_toml,
    cli,
    configuration,
    http_api,
    metrics,
    public_api,
    python_api,
    roles,
    warning_codes,
)

Render = Callable[[], Iterable[str]]

MARKER = "<!-- scripts/gen_reference generates the rest of this page. Do not edit it. -->"
PAGES: dict[str, Render] = {
    "agent-toml.md": agent_toml.render,
    "cli.md": cli.render,
    "configuration.md": configuration.render,
    "http-api.md": http_api.render,
    "metrics.md": metrics.render,
    "python-api.md": python_api.render,
    "security.md": roles.render,
    "warnings.md": warning_codes.render,
}


def update_page(path: Path, render: Render, *, check: bool) -> None:
    """Replaces the text below the marker. With `check`, raises Outdated instead."""
    current = path.read_text()
    written, marker, _ = current.partition(MARKER)
    if not marker:
        raise Outdated(f"{path.name} lacks the line {MARKER}")
    text = written + "\n".join((MARKER, "", *render())).rstrip() + "\n"
    if text != current:
        if check:
            raise Outdated(f"{path.name} is out of date: run scripts/gen_reference")
        path.write_text(text)


@click.command()
@click.option("--check", is_flag=True, help="Only compare, and fail if a page is out of date.")
@click.option("--accept-api", is_flag=True, help="Record a deliberate change of the Python API.")
def main(check: bool, accept_api: bool) -> None:
    """Generate docs/reference/, and compare the public Python API with its record."""
    if check and accept_api:
        raise click.UsageError("Specify either --check or --accept-api, not both.")
    steps: list[Callable[[], None]] = [
        partial(update_page, ROOT / "docs/reference" / name, render, check=check)
        for name, render in PAGES.items()
    ]
    steps.append(public_api.write_record if accept_api else public_api.check_record)
    problems = []
    for step in steps:
        try:
            step()
        except Outdated as problem:
            problems.append(str(problem))
    if problems:
        sys.exit("\n".join(dict.fromkeys(problems)))


if __name__ == "__main__":
    main(prog_name="scripts/gen_reference")

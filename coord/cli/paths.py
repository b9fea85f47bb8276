"""The types of arguments that name files and directories."""

import os
from pathlib import Path
from typing import Any

import click

STDIN, STDOUT = Path("/dev/stdin"), Path("/dev/stdout")


class PathType(click.Path):
    """`-` stands for `dash`, and is refused without one. `regular` refuses pipes and devices."""

    def __init__(self, dash: Path | None = None, *, regular: bool = False, **options: Any) -> None:
        super().__init__(path_type=Path, **options)
        self._dash, self._regular = dash, regular

    def convert(self, value: Any, param: click.Parameter | None, ctx: click.Context | None) -> Any:
        if value == "-":
            return self._dash or self.fail(
                "standard input and output cannot be used here: give a path.", param, ctx
            )
        path = super().convert(value, param, ctx)
        if self._regular and os.path.exists(path) and not os.path.isfile(path):
            self.fail(f"{value} is a pipe or a device: name a regular file.", param, ctx)
        return path

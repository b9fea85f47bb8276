"""Records which statements each test runs, and chooses the tests for a mutant.

A record is kept until its test file or the scope changes. It names statements by function and text,
so that it outlasts most changes of the code. An outdated record can cause a false survivor, but
never a false detection.
"""

import ast
import functools
import os
import sys
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import coverage
import pytest

from tools.mutate.cache import cached
from tools.mutate.mutants import Mutant
from tools.mutate.runner import BrokenTests, child, require_pass, run_pytest


@dataclass(frozen=True)
class Record:
    test: str
    duration_s: float
    cpu_s: float
    """Including its processes. Unlike the duration, it hardly depends on the machine's load."""
    places: frozenset[str]


@functools.cache
def _places(root: Path, path: str) -> dict[int, tuple[str, ...]]:
    """For each line, the names of its statement, its function and its file."""
    source = (root / path).read_text()
    lines = source.splitlines()
    places: dict[int, tuple[str, ...]] = {}

    def visit(node: ast.AST, scope: str) -> None:
        if isinstance(node, ast.FunctionDef | ast.AsyncFunctionDef | ast.ClassDef):
            scope += f":{node.name}"
        if isinstance(node, ast.stmt):
            names = (f"{scope}:{lines[node.lineno - 1].strip()}", scope, path)
            places.update(dict.fromkeys(range(node.lineno, (node.end_lineno or 0) + 1), names))
        for inner in ast.iter_child_nodes(node):
            visit(inner, scope)

    visit(ast.parse(source), path)
    return places


class _Recorder:
    """A pytest plugin that measures the lines and the duration of each test."""

    def __init__(self, root: Path, sources: list[str]) -> None:
        include = [str(root / source) for source in sources]
        self.coverage = coverage.Coverage(data_file=None, config_file=False, include=include)
        # The default core from Python 3.14 on records only the first test that runs a line.
        self.coverage.set_option("run:core", "ctrace")
        self.times_s: dict[str, tuple[float, float]] = {}
        self.failed: list[str] = []

    def pytest_runtest_logstart(self, nodeid: str) -> None:
        if not self.times_s:
            self.coverage.start()
        self.coverage.switch_context(nodeid)
        self._started = os.times()

    def pytest_runtest_logfinish(self, nodeid: str) -> None:
        *cpu_s, duration_s = (
            now - then for now, then in zip(os.times(), self._started, strict=True)
        )
        self.times_s[nodeid] = (duration_s, sum(cpu_s))

    def pytest_runtest_logreport(self, report: pytest.TestReport) -> None:
        if report.failed:
            self.failed.append(report.nodeid)


def record(root: Path, file: str, sources: list[str], *, refresh: bool) -> list[Record]:
    """Runs the tests of one file without a mutant, unless their records are in the cache."""

    def work(send: Callable[[Any], None]) -> None:
        recorder = _Recorder(root, sources)
        if not run_pytest([file], recorder) and not recorder.failed:
            return
        recorder.coverage.stop()
        data = recorder.coverage.get_data()
        ran: dict[str, set[str]] = {test: set() for test in recorder.times_s}
        for measured in data.measured_files():
            for line, tests in data.contexts_by_lineno(measured).items():
                places = _places(root, str(Path(measured).relative_to(root))).get(line, ())
                for test in filter(None, tests):
                    ran[test].update(places)
        send(([(t, *recorder.times_s[t], list(ran[t])) for t in ran], recorder.failed))

    def measure() -> Any:
        with child(root, work) as messages:
            try:
                rows, failed = messages.recv()
            except EOFError:
                raise BrokenTests(f"{file} does not run without a mutant. Fix it first.") from None
        for test in failed:
            require_pass(root, test)
        return rows

    rows = cached(f"{sources}\n{file}\n{(root / file).read_text()}", measure, refresh=refresh)
    # A copy of each name for each test would take hundreds of megabytes, and slow every fork.
    return [
        Record(test, wall_s, cpu_s, frozenset(map(sys.intern, places)))
        for test, wall_s, cpu_s, places in rows
    ]


def choose(root: Path, mutant: Mutant, records: list[Record], budget_s: float) -> list[Record]:
    """The likeliest and fastest tests that run the mutant's statement, up to the budget.

    A test is likelier if its path shares directories or the module's name with the mutant's.
    Without such a test, those that run its function or else its file take their place.
    """
    module = Path(mutant.path)
    package = f"tests/{module.parts[1]}/"
    covering: list[Record] = []
    for place in _places(root, mutant.path)[mutant.line]:
        covering = covering or [record for record in records if place in record.places]
    if package == "tests/daemon/":  # These start nodes as processes, whose lines are not recorded.
        covering += [r for r in records if r.test.startswith(package) and r not in covering]

    def cost(record: Record) -> float:
        file = record.test.partition("::")[0]
        shared = set(Path(file).parent.parts) & set(module.parent.parts)
        return (record.cpu_s + 0.05) / 4.0 ** len(shared) / (8 if module.stem in file else 1)

    chosen = []
    for record in sorted(covering, key=cost):
        if budget_s > 0:
            chosen.append(record)
            budget_s -= record.cpu_s
    return chosen

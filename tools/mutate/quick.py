"""Tests mutants in forks of one process that has already imported the code and the tests.

A fork exchanges the code of the mutated function. Default arguments, calls during the import and
the programs that a test starts stay as they were, so this can cause a false survivor.
"""

import gc
from collections.abc import Callable, Iterator
from contextlib import suppress
from itertools import zip_longest
from pathlib import Path
from types import CodeType, FunctionType
from typing import Any

import pytest
from _pytest.runner import runtestprotocol

from tools.mutate.campaign import time_limits
from tools.mutate.mutants import Mutant
from tools.mutate.runner import BrokenTests, await_failure, child, forked, run_pytest
from tools.mutate.selection import Record


def detect_all(root: Path, tests: dict[Mutant, list[Record]]) -> Iterator[str | None]:
    """For each mutant, a test that fails twice with it and passes without it."""
    files = sorted({one.test.partition("::")[0] for chosen in tests.values() for one in chosen})
    if not files:
        yield from (None for _ in tests)
        return
    with child(root, lambda send: run_pytest(files, _Loop(root, tests, send))) as verdicts:
        for _ in tests:
            try:
                verdict = verdicts.recv()
            except EOFError:
                raise BrokenTests("The tests do not run together. Leave out --quick.") from None
            if isinstance(verdict, BrokenTests):
                raise verdict
            yield verdict


class _Loop:
    """A pytest plugin that sends each mutant's verdict instead of running the tests once."""

    def __init__(
        self, root: Path, tests: dict[Mutant, list[Record]], send: Callable[[Any], None]
    ) -> None:
        self._root, self._tests, self._send = root, tests, send
        self._passed: set[str] = set()
        """The tests that have passed in a fork without a mutant."""

    def pytest_runtestloop(self, session: pytest.Session) -> bool:
        self._items = {item.nodeid: item for item in session.items}
        self._functions: dict[str, list[FunctionType]] = {}
        gc.unfreeze()  # It does not list frozen objects.
        for one in gc.get_objects():
            if type(one) is FunctionType:
                self._functions.setdefault(one.__code__.co_filename, []).append(one)
        gc.freeze()  # A collection would copy each fork's memory.
        for mutant, tests in self._tests.items():
            self._send(self._detect(mutant, time_limits(tests)))
        return True

    def _detect(self, mutant: Mutant, limits_s: dict[str, float]) -> str | BrokenTests | None:
        while suspect := self._first_failure(mutant, limits_s):
            if suspect not in self._passed and self._first_failure(None, {suspect: 120}):
                return BrokenTests(f"{suspect} fails without a mutant. Fix it first.")
            self._passed.add(suspect)
            if self._first_failure(mutant, {suspect: limits_s.pop(suspect)}):
                return suspect
        return None

    def _first_failure(self, mutant: Mutant | None, limits_s: dict[str, float]) -> str | None:
        items = [self._items[test] for test in limits_s if test in self._items]

        def work(send: Callable[[Any], None]) -> None:
            if mutant:
                self._install(mutant)
            for item, following in zip_longest(items, items[1:]):
                send(item.nodeid)
                if any(one.failed for one in runtestprotocol(item, False, following)):
                    return
            send(True)

        if not items:
            return None
        with forked(work) as messages:
            return await_failure(messages, limits_s)

    def _install(self, mutant: Mutant) -> None:
        file = self._root / mutant.path
        module = compile(mutant.apply(file.read_text()), file, "exec")
        # A mutant moves only the functions below it, and those need no new code.
        codes = {(code.co_qualname, code.co_firstlineno): code for code in _nested(module)}
        for function in self._functions.get(str(file), ()):
            old = function.__code__
            if old.co_name != "<lambda>":  # One line can have several.
                with suppress(KeyError, ValueError):
                    function.__code__ = codes[old.co_qualname, old.co_firstlineno]


def _nested(code: CodeType) -> Iterator[CodeType]:
    yield code
    for constant in code.co_consts:
        if isinstance(constant, CodeType):
            yield from _nested(constant)

"""Generates the mutants of a file.

mutmut's own runner skips properties and other decorated functions, and cannot draw a sample.
"""

import difflib
from collections import Counter
from dataclasses import astuple, dataclass
from importlib.metadata import version
from pathlib import Path

import libcst as cst
from libcst.helpers import get_full_name_for_node
from libcst.metadata import MetadataWrapper, PositionProvider

from tools.mutate import operators
from tools.mutate.cache import cached


@dataclass(frozen=True)
class Mutant:
    name: str
    """PATH:FUNCTION:NUMBER, which stays valid until that function changes."""
    line: int
    column: int
    end_line: int
    end_column: int
    replacement: str

    @property
    def path(self) -> str:
        return self.name.partition(":")[0]

    def apply(self, source: str) -> str:
        lines = source.splitlines(keepends=True)
        before = "".join(lines[: self.line - 1]) + lines[self.line - 1][: self.column]
        after = lines[self.end_line - 1][self.end_column :] + "".join(lines[self.end_line :])
        return before + self.replacement + after

    def diff(self, source: str) -> str:
        old, new = source.splitlines(keepends=True), self.apply(source).splitlines(keepends=True)
        return "".join(difflib.unified_diff(old, new, f"a/{self.path}", f"b/{self.path}", n=2))


def generate(path: str, source: str) -> list[Mutant]:
    def visit() -> list[tuple[object, ...]]:
        module = MetadataWrapper(cst.parse_module(source), unsafe_skip_copy=True)
        visitor = _Visitor(path, module.module)
        module.visit(visitor)
        return [astuple(mutant) for mutant in visitor.mutants]

    generator = Path(__file__).read_text() + Path(operators.__file__).read_text()
    key = version("mutmut") + generator + path + source
    return [Mutant(*fields) for fields in cached(key, visit)]


def _is_left_out(node: cst.CSTNode) -> bool:
    """Annotations, decorators, calls of a logger and the wording of messages decide nothing."""
    if isinstance(node, cst.Expr):
        return _is_left_out(node.value)
    if isinstance(node, cst.Call):
        receiver = (get_full_name_for_node(node.func) or "").split(".")[-2:-1]
        return receiver in (["log"], ["_log"], ["logger"])
    if isinstance(node, cst.SimpleString):
        return " " in node.value
    return isinstance(node, cst.Annotation | cst.Decorator)


class _Visitor(cst.CSTVisitor):
    """Collects the mutants of all functions."""

    METADATA_DEPENDENCIES = (PositionProvider,)

    def __init__(self, path: str, module: cst.Module) -> None:
        self.mutants: list[Mutant] = []
        self._path = path
        self._module = module
        self._scopes: list[cst.FunctionDef | cst.ClassDef] = []
        self._counts: Counter[str] = Counter()
        self._indent = 0

    def on_visit(self, node: cst.CSTNode) -> bool:
        if _is_left_out(node):
            return False
        if isinstance(node, cst.BaseStatement):
            self._indent = self.get_metadata(PositionProvider, node).start.column
        if isinstance(node, cst.FunctionDef | cst.ClassDef):
            self._scopes.append(node)
        elif any(isinstance(scope, cst.FunctionDef) for scope in self._scopes):
            for original, mutated in operators.replacements(node):
                self._add(original, mutated)
        return True

    def on_leave(self, original_node: cst.CSTNode) -> None:
        if self._scopes and original_node is self._scopes[-1]:
            self._scopes.pop()

    def _add(self, node: cst.CSTNode, mutated: cst.CSTNode) -> None:
        span = self.get_metadata(PositionProvider, node)
        code = self._module.code_for_node(mutated).strip()
        code = code.replace("\n", "\n" + " " * self._indent)
        function = ".".join(scope.name.value for scope in self._scopes)
        self._counts[function] += 1
        name = f"{self._path}:{function}:{self._counts[function]}"
        start, end = span.start, span.end
        self.mutants.append(Mutant(name, start.line, start.column, end.line, end.column, code))

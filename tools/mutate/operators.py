"""The changes that make a mutant: those of mutmut, and the omissions that it lacks."""

from collections.abc import Iterator

import libcst as cst
from mutmut.mutation.mutators import mutation_operators


def replacements(node: cst.CSTNode) -> Iterator[tuple[cst.CSTNode, cst.CSTNode]]:
    """Pairs of the node or one of its children, and what a mutant has in its place."""
    for kind, _, operator in mutation_operators:
        if isinstance(node, kind):
            yield from ((node, mutated) for mutated in operator(node))
    yield from _dropped_conditions(node)
    if _can_be_deleted(node):
        yield node, cst.Pass()


def _dropped_conditions(node: cst.CSTNode) -> Iterator[tuple[cst.CSTNode, cst.CSTNode]]:
    if isinstance(node, cst.BooleanOperation):
        yield node, node.left
        # `a and b and c` is `(a and b) and c`, whose inner operation drops `a` and `b` singly.
        if not isinstance(getattr(node.left, "operator", None), type(node.operator)):
            yield node, node.right
    if isinstance(node, cst.If | cst.CompIf):
        yield node.test, cst.Name("True")
    if isinstance(node, cst.If):
        yield node.test, cst.Name("False")


def _can_be_deleted(node: cst.CSTNode) -> bool:
    """Without the assignment of a local variable, any test would fail with a NameError."""
    if isinstance(node, cst.Expr):
        return isinstance(node.value, cst.Call | cst.Await | cst.Yield)
    if isinstance(node, cst.Assign):
        return isinstance(node.targets[0].target, cst.Attribute | cst.Subscript)
    if isinstance(node, cst.Return):
        return node.value is None
    return isinstance(node, cst.AugAssign | cst.Del | cst.Raise | cst.Break | cst.Continue)

"""Other modules change a `LeaseTracker` only through its methods."""

import ast
import re
from pathlib import Path

import pytest

from coord.client.lease.handoff import HandoffTracker

ROOT = Path(__file__).parents[3]
EXEMPT = ("coord/client/lease/tracker.py", "coord/client/lease/handoff.py", "tools/sim/mutants/")
"""The class, its subclass, and the code that breaks them on purpose."""
FIELDS = set(vars(HandoffTracker(print)))
CONTAINER_CHANGES = {*dir(list), *dir(dict), *dir(set)} - {
    *dir(tuple),
    *dir(frozenset),
    *("get", "items", "keys", "values"),
}


def changes(source):
    """The lines that assign to a part of a tracker, or change one of its containers."""
    nodes = list(ast.walk(ast.parse(source)))
    trackers, parts = set(), set()

    def is_tracker(node):
        text = ast.unparse(node.func if isinstance(node, ast.Call) else node)
        return text.lower().endswith("tracker") or text in trackers

    def is_inside(node):
        if isinstance(node, ast.Attribute) and node.attr in FIELDS and is_tracker(node.value):
            return True
        return isinstance(node, ast.Attribute | ast.Subscript) and is_part(node.value)

    def is_part(node):
        return ast.unparse(node) in parts or is_inside(node)

    def bind(target, value):
        if isinstance(target, ast.Tuple) and isinstance(value, ast.Tuple):
            for pair in zip(target.elts, value.elts, strict=False):
                bind(*pair)
        elif is_tracker(value):
            trackers.add(ast.unparse(target))
        elif is_part(value):
            parts.add(ast.unparse(target))

    for node in nodes:
        if isinstance(node, ast.arg) and re.search("(Lease|Handoff)Tracker", ast.unparse(node)):
            trackers.add(node.arg)
    for node in nodes:
        if isinstance(node, ast.Assign | ast.AnnAssign | ast.NamedExpr) and node.value:
            for target in getattr(node, "targets", None) or [node.target]:
                bind(target, node.value)
    return [
        node.lineno
        for node in nodes
        if isinstance(node, ast.Attribute | ast.Subscript)
        and (not isinstance(node.ctx, ast.Load) or getattr(node, "attr", "") in CONTAINER_CHANGES)
        and is_inside(node)
    ]


@pytest.mark.slow
def test_no_other_module_assigns_to_a_tracker():
    paths = [*(ROOT / "coord").rglob("*.py"), *(ROOT / "tools/sim").rglob("*.py")]
    sources = {str(path.relative_to(ROOT)): path.read_text() for path in paths}
    found = [
        f"{name}:{line}"
        for name, source in sources.items()
        if "tracker" in source.lower() and not name.startswith(EXEMPT)
        for line in changes(source)
    ]
    assert EXEMPT[0] in sources
    assert not found, f"call a method of LeaseTracker instead: {found}"


@pytest.mark.parametrize(
    "source",
    [
        "old, self._tracker.serving.failed = self._tracker.serving.failed, True",
        "def f(lease: LeaseTracker | None): self._lease = lease; self._lease.lease_ms += 1",
        "rules = LeaseTracker(); del rules.authority.terms[0]",
        "now, mode = 0, runner.tracker.failsafe; mode.view = None",
        "tracker.failsafe.stop_margins.append(margin)",
    ],
)
def test_each_way_of_changing_a_tracker_is_found(source):
    assert changes(source) == [1]

"""The parts of scripts/long/test-vms that need no virtual machine."""

import ast
from functools import partial

import pytest

from tools.vm import manual
from tools.vm.layout import ROOT
from tools.vm.observer import Observer
from tools.vm.steps import select

pytestmark = pytest.mark.slow


def observe(*reports):
    observer = Observer()
    for report in reports:
        observer.datagram_received(f"program {report}".encode(), None)
    return observer


def test_programs_that_follow_each_other_do_not_overlap():
    observer = observe("a 1 10", "a 1 10", "a 1 11", "b 2 10", "b 2 10")
    assert [run.member for run in observer.runs] == ["a", "a", "b"]
    assert not observer.overlaps


@pytest.mark.parametrize("second", ["b 2 10", "a 1 11"])
def test_a_program_that_reports_after_its_successor_overlaps(second):
    observer = observe("a 1 10", second, "a 1 10")
    [overlap] = observer.overlaps.values()
    assert [overlap.old, overlap.new] == observer.runs


class Lookups(ast.NodeVisitor):
    """Evaluates a module's lookups in the manual, where their arguments are constants."""

    def __init__(self):
        self.names = {"section": manual.section, "partial": partial}
        self.found, self.missing = 0, []

    def visit_Constant(self, node):
        return node.value

    def visit_Name(self, node):
        return self.names.get(node.id)

    def visit_Assign(self, node):
        self.names[ast.unparse(node.targets[0])] = self.visit(node.value)

    def visit_NamedExpr(self, node):
        self.names[node.target.id] = value = self.visit(node.value)
        return value

    def visit_Attribute(self, node):
        owner = manual if ast.unparse(node.value) == "manual" else self.visit(node.value)
        if isinstance(owner, manual.Section) or (owner, node.attr) == (manual, "section"):
            return getattr(owner, node.attr)
        return None

    def visit_Call(self, node):
        function, *arguments = map(self.visit, (node.func, *node.args))
        keywords = {keyword.arg: self.visit(keyword.value) for keyword in node.keywords}
        if function is None or None in (*arguments, *keywords.values()):
            return None
        try:
            self.found += 1
            return function(*arguments, **keywords)
        except LookupError as error:
            self.missing.append(str(error))
            return None


def test_the_manual_has_the_sections_and_commands_that_the_steps_run():
    found, missing = 0, []
    for source in ROOT.glob("tools/vm/**/*.py"):
        (lookups := Lookups()).visit(ast.parse(source.read_text()))
        found, missing = found + lookups.found, missing + lookups.missing
    assert missing == []
    assert found > 50


def test_a_comment_in_a_code_block_does_not_end_a_section():
    assert "config check" in manual.section("how-to/install-manually.md", "## 1.").block()
    assert "certs init" not in manual.section("how-to/install-manually.md", "## 1.").text


def test_commands_count_one_by_one_however_they_are_laid_out():
    block = "# first\na \\\n  --flag  # why\nb; c && d\n"
    assert manual.commands(block) == ["a --flag", "b", "c", "d"]


@pytest.mark.parametrize(
    ("names", "expected"),
    [
        (("deploy-postgres",), [("deploy-postgres",)]),
        (("pause", "renew"), [("deploy", "renew"), ("install", "service", "pause")]),
    ],
)
def test_a_step_runs_on_new_guests_with_only_the_steps_that_it_needs(names, expected):
    assert select(names) == expected

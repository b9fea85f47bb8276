"""The parts of scripts/long/test-vms that need no virtual machine."""

import ast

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


def test_the_sections_that_the_steps_name_exist():
    calls = [
        [argument.value for argument in node.args]
        for source in ROOT.glob("tools/vm/**/*.py")
        for node in ast.walk(ast.parse(source.read_text()))
        if isinstance(node, ast.Call)
        and getattr(node.func, "id", "") == "section"
        and all(isinstance(argument, ast.Constant) for argument in node.args)
    ]
    assert len(calls) > 10
    for page, heading in calls:
        assert "`" in manual.section(page, heading).text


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

"""Which index a node's report is for."""

import pytest

from coord.core.levels import FEATURE_LEVEL
from coord.node.report_position import HOLD_S, ReportPosition
from coord.store.v1.peer_pb2 import NodeReport


class Node:
    def __init__(self):
        self.recent = []
        self.position = ReportPosition(self.recent)
        self.apply_to(10)

    def apply_to(self, last):
        self.recent[:] = [(index, b"%d" % index) for index in range(5, last + 1)]

    def answers(self, index, now_s=0, peer="n2", level=2):
        report = NodeReport(node=peer, applied_index=index, feature_level=level)
        self.position.on_report(report, now_s)
        return self.position.answer_is_due(now_s)

    def report(self, now_s=0):
        index, digest = self.recent[-1]
        report = NodeReport(applied_index=index, digest=digest)
        self.position.add_to_report(report, now_s)
        assert report.digest == b"%d" % report.applied_index
        return report.applied_index


def test_an_answer_waits_for_its_entry_and_is_repeated_for_a_while():
    node = Node()
    assert not node.answers(12)
    node.apply_to(14)
    assert [node.position.answer_is_due(0) for _ in range(2)] == [True, False]
    assert [node.report(at_s) for at_s in (0, HOLD_S - 0.01, HOLD_S)] == [12, 12, 14]


@pytest.mark.parametrize(("index", "level"), [(8, FEATURE_LEVEL), (4, 2)])
def test_the_same_release_and_a_forgotten_index_get_no_answer(index, level):
    assert not Node().answers(index, level=level)


def test_a_report_never_goes_back():
    node = Node()
    assert node.report() == 10
    node.position.on_checkpoint((9, b"9"))
    assert (node.answers(8), node.report()) == (False, 10)


def test_one_report_is_for_a_checkpoint():
    node = Node()
    node.position.on_checkpoint((9, b"9"))
    assert [node.report(), node.report()] == [9, 10]


def test_nodes_that_report_together_are_answered_in_turn():
    node, peers = Node(), ("n2", "n3", "n4")
    answered = [peer for at_s in range(6) for peer in peers if node.answers(8, at_s, peer)]
    assert answered == [*peers, *peers]

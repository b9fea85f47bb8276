"""The check of scripts/chaos that healthy primaries keep their terms, and its slow links."""

import pytest

from tools.chaos.bystanders import ClaimsFile
from tools.chaos.checker import Span, Stall
from tools.chaos.healthy_terms import TermCheck, Trouble
from tools.chaos.network import QUEUE_S, LinkConditions, Rule
from tools.harness.ownership import Claim, read_claims

S = 1_000_000_000
END = 60 * S
LOST_AT_20 = {"a": [Claim(1, 0, 20 * S), Claim(3, 25 * S, END)], "b": [Claim(2, 0, END)]}


def trouble(nodes, from_s, to_s):
    return Trouble(tuple(nodes.split()), "hung", Span(int(from_s * S), int(to_s * S)))


def lost(*troubles, nodes=5, stalls=()):
    return TermCheck(nodes, 4000, troubles, [[], stalls]).lost_terms(LOST_AT_20, END)


def test_a_term_that_ends_beside_a_healthy_majority_is_reported_with_the_faults():
    assert lost(trouble("n1 n2", 17, 30), trouble("n3", 1, 9)) == [
        ("a", 1, 20 * S, ("n1 and n2: hung",))
    ]
    assert lost() == [("a", 1, 20 * S, ())]


@pytest.mark.parametrize(
    ("nodes", "troubles", "excused"),
    [
        (3, [("n1", 17, 30)], False),
        (3, [("n1", 15, 17), ("n1", 18, 30)], False),
        (3, [("n1", 17, 30), ("n2", 19, 30)], True),
        (5, [("n1 n2", 17, 30), ("n3", 19, 30)], True),
        (5, [("n1 n2", 17, 30), ("n3", 10, 16.1)], True),
        (5, [("n1 n2", 17, 30), ("n3", 10, 15.9)], False),
        (5, [("n1 n2", 17, 30), ("n3", 20.1, 30)], False),
    ],
)
def test_the_same_majority_must_have_been_healthy_for_the_last_lease(nodes, troubles, excused):
    assert (not lost(*(trouble(*one) for one in troubles), nodes=nodes)) == excused


@pytest.mark.parametrize(
    ("stalls", "excused"),
    [
        ([Stall(18 * S, 700)], False),
        ([Stall(17 * S, 500), Stall(19 * S, 500)], True),
        ([Stall(15 * S, 5000)], False),
        ([Stall(25 * S, 4980)], True),  # The member's own stall, which began after its last claim.
        ([Stall(25 * S, 4000)], False),
    ],
)
def test_only_a_machine_that_was_starved_in_the_last_lease_is_an_excuse(stalls, excused):
    assert (not lost(stalls=stalls)) == excused


def test_the_checked_time_counts_primaries_while_only_a_minority_is_troubled():
    check = TermCheck(3, 4000, [trouble("n1", 10, 26), trouble("n1 n2 n3", 40, 50)], [])
    assert check.checked_s(LOST_AT_20, Span(0, END)) == pytest.approx(20 + 15, abs=0.5)


def test_a_claims_file_has_one_line_for_each_term(tmp_path):
    file = ClaimsFile(tmp_path / "claims")
    for now_ns, term in enumerate([None, 7, 7, 7, None, None, 8, 9, 9]):
        file.update(term, now_ns)
    assert read_claims(tmp_path / "claims") == [(7, 1, 3), (8, 6, 6), (9, 7, 8)]


def test_a_narrow_link_spaces_packets_and_drops_them_when_its_queue_is_full():
    rule = Rule(frozenset(), frozenset(), LinkConditions(loss=0, bits_per_s=8000))
    sent = [rule.enqueue(int(400 * QUEUE_S), 10) for _ in range(4)]
    assert sent == pytest.approx([10 + 0.4 * QUEUE_S * n for n in (1, 2, 3)] + [None])
    assert rule.enqueue(1000, 20) == 21

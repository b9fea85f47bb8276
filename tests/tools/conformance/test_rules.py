"""The kit's rules agree with the manual."""

import re

from coord.api.v1.member_pb2 import SessionRequest, SessionResponse
from tools.conformance.clients import ROOT
from tools.conformance.record import Record, Work, now
from tools.conformance.rules import NOT_OBSERVABLE, RULES
from tools.conformance.scenarios import SCENARIOS


def test_the_kit_has_every_rule_of_the_protocol():
    page = (ROOT / "docs/reference/protocol.md").read_text()
    section = re.sub(r"\]\(.*?\)|[`\[]", "", page.split("\n## Rules\n")[1].split("\n## ")[0])
    rules = dict(re.findall(r"^(\d+)\. \*\*(.*)", section, re.MULTILINE))
    for number, text in enumerate(re.findall(r"^- \*\*(.*)", section, re.MULTILINE), 1):
        rules[f"A{number}"] = text
    assert {rule: text[: len(RULES.get(rule, text))] for rule, text in rules.items()} == RULES


def test_each_rule_has_a_scenario_or_a_reason_for_having_none():
    observed = {rule for scenario in SCENARIOS.values() for rule in scenario.rules}
    assert observed == RULES.keys() - NOT_OBSERVABLE.keys()


def test_only_a_withdrawal_may_repeat_the_request_id_of_a_session_that_has_ended():
    record = Record("a")
    record.sent(SessionRequest(open={"request_id": "r"}))
    record.renewals[b"s"].append((0, 3))
    record.received(SessionResponse(closed={"session_id": b"s"}))
    record.sent(SessionRequest(open={"request_id": "r", "withdrawn": True}))
    assert not record.findings
    record.sent(SessionRequest(open={"request_id": "r"}))
    assert [finding.rules for finding in record.findings] == [("16",)]


def test_a_lease_is_found_under_the_session_id_that_the_client_has_used():
    """It has missed the first answer to its Open, and the repetition got a longer id."""
    record = Record("a")
    for session in (first := bytes(16), first + b"second"):
        record.sent(SessionRequest(open={"request_id": "r"}))
        record.received(SessionResponse(opened={"session_id": session, "lease": {"seconds": 60}}))
        record.received(SessionResponse(roles={"session_id": session, "owned": [{"term": 1}]}))
    record.sent(SessionRequest(beats={"beats": [{"session_id": session, "sequence": 1}]}))
    record.received(SessionResponse(acks={"acks": [{"session_id": session, "sequence": 1}]}))
    record.received(SessionResponse(roles={"session_id": first}))
    assert record.roles.session_id == session
    record.works.append(Work(1, now()))
    assert record.session_of(1) == session
    assert record.deadline(1) > now()

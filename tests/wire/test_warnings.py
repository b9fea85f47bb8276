"""Decisions follow a warning's code, and released senders' sentences get theirs."""

import pytest

from coord.api.v1.admin_pb2 import GetGroupResponse, GetStatusResponse
from coord.api.v1.types_pb2 import Diagnostics, Member
from coord.core.warnings import MemberCode, StatusWarning
from coord.server.admin.diagnostics import add_diagnostics
from coord.wire.conditions import staleness_of
from coord.wire.diagnostics import TOTAL_BYTES, bounded
from coord.wire.warnings import add_missing_details, add_warnings, warnings_of

RELEASED = {
    "would_not_start": "the server would not start again: correct /etc/my.cnf",
    "server_certificate_expires": "the certificate /db.crt expires on 2030-01-01 12:00 UTC; "
    "replace the file and reload the agent",
    "wal_archiving_fails": "WAL archiving fails: the server cannot archive 01; see its log",
    "wal_archiving_stalled": "WAL archiving fails: 01 has waited for over a minute; check whether",
    "wal_missing": "the WAL archive may have a gap: no running member has 01, or knows it",
    "wal_backlog_fails": "the WAL archive may have a gap: archiving 01 of an earlier primary fails",
    "wal_kept": "it keeps WAL that is not archived yet: /data; if the primary does not archive",
    "unknown": "it is false that the server would not start again",
}


@pytest.mark.parametrize(("code", "text"), RELEASED.items(), ids=list(RELEASED))
def test_a_released_agents_sentence_gets_its_code_in_every_list(code, text):
    assert bounded(Diagnostics(warnings=[text])).warning_details[0].code == code
    group = {"name": "g", "members": [{"id": "a", "warnings": [text]}], "warnings": [f"a: {text}"]}
    status = GetStatusResponse(groups=[group], warnings=[f"g: a: {text}"])
    add_missing_details(status)
    for source in (status, status.groups[0], status.groups[0].members[0]):
        [one] = source.warning_details
        assert (one.code, one.member, [one.message]) == (code, "a", source.warnings)
    assert status.warning_details[0].group == "g"


def test_a_failing_host_clock_is_recognized_by_its_code():
    member, diagnostics = Member(host_clock="rtc"), Diagnostics()
    add_warnings(diagnostics, [MemberCode.HOST_CLOCK_FAILS("noise")])
    add_diagnostics(member, bounded(diagnostics))
    assert member.host_clock == "none"


@pytest.mark.parametrize("sender", ["member", "router"])
def test_only_a_node_can_call_a_response_stale(sender):
    response = GetGroupResponse()
    add_warnings(response.group, [StatusWarning("stale", "", "", **{sender: "a"})])
    assert staleness_of(response) is None


def test_a_members_records_are_bounded_and_stay_paired():
    text = "é\x1b" * 2000
    given = Diagnostics(logins={"proxy_networks": "x" * 2900})
    add_warnings(given, [StatusWarning("of_a_later_release", *[text] * 6)] * 100)
    kept = bounded(given)
    assert kept.ByteSize() <= TOTAL_BYTES
    assert len(kept.warnings) == len(kept.warning_details) == 3
    first = next(warnings_of(kept))
    assert (first.code, first.group, first.summary.isprintable()) == (
        "of_a_later_release",
        "",
        True,
    )

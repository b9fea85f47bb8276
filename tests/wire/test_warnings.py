"""Decisions follow a warning's code."""

from coord.api.v1.types_pb2 import Diagnostics, Member
from coord.core.warnings import MemberCode, StatusWarning
from coord.server.admin.diagnostics import add_diagnostics
from coord.wire.diagnostics import TOTAL_BYTES, bounded
from coord.wire.warnings import add_warnings, warnings_of


def test_a_warning_without_details_has_the_code_unknown():
    text, member = "the server would not start again: correct /etc/my.cnf", Member(id="a")
    add_diagnostics(member, bounded(Diagnostics(warnings=[text])))
    [one] = member.warning_details
    assert (one.code, one.member, one.message) == ("unknown", "a", text)


def test_a_failing_host_clock_is_recognized_by_its_code():
    member, diagnostics = Member(host_clock="rtc"), Diagnostics()
    add_warnings(diagnostics, [MemberCode.HOST_CLOCK_FAILS("noise")])
    add_diagnostics(member, bounded(diagnostics))
    assert member.host_clock == "none"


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

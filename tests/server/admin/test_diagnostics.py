"""The limits on members' diagnostics, and what status output makes of them."""

from coord.api.v1.member_pb2 import Beat
from coord.api.v1.types_pb2 import Diagnostics, Group, Member, Slot
from coord.server.admin.diagnostics import add_diagnostics, diagnostic_warnings
from coord.server.member.decode import decode_report
from coord.server.rpc.admission import LARGE_BYTES
from coord.wire.conditions import assess_group
from coord.wire.diagnostics import bounded
from coord.wire.warnings import add_warnings


def member(name, fields=(), **diagnostics):
    message = Member(id=name, **dict(fields))
    add_diagnostics(message, Diagnostics(**diagnostics))
    return message


def test_a_difference_names_the_values_and_the_members_that_may_take_over():
    members = [
        member("a", {"slots": [0], "nofailover": True}, settings={"ssl": "on", "fsync": "on"}),
        member("b", settings={"ssl": "off", "fsync": "on", "only here": "1"}),
        member("c", settings={"ssl": "off"}),
        member("reports", {"nofailover": True}, settings={"fsync": "off"}),
        member("old agent"),
    ]
    assert list(map(str, diagnostic_warnings(members))) == [
        "ssl differs between members: on on a; off on b, c"
    ]


def test_a_pending_restart_is_unknown_until_the_server_has_been_examined():
    pending = [{"name": "shared_buffers"}, {"name": "member.zone", "agent": True}]
    assert not member("a", pending_settings=pending).HasField("restart_pending")
    assert member("a", examined=True).HasField("restart_pending")
    members = [member(name, examined=True, pending_settings=pending) for name in "abcdef"]
    assert list(map(str, diagnostic_warnings(members))) == [
        "restart pending on a, b, c, d and 2 more: shared_buffers",
        "restart of the agent pending on a, b, c, d and 2 more: member.zone",
    ]


def test_the_summary_has_the_subject_of_a_members_warning():
    members = [member("a", warnings=["WAL archiving fails: exit code 1; see its log"])]
    group = Group(slots=[Slot(owner="a")], members=members)
    add_warnings(group, diagnostic_warnings(members))
    assert assess_group(group, None) == ("warning", "a: WAL archiving fails")


def test_a_node_keeps_a_bounded_and_printable_part():
    text = "é\x1b" * 2000
    beat = Beat(
        diagnostics={
            "examined": True,
            "pending_settings": [{"name": text, "running": text, "configured": text}] * 100,
            "settings": {f"{text}{number}": text for number in range(100)},
            "warnings": [text] * 100,
        }
    )
    encoded = decode_report(beat).diagnostics
    kept = Diagnostics.FromString(encoded)
    assert len(encoded) < LARGE_BYTES
    assert all(one.isprintable() for one in (*kept.warnings, kept.pending_settings[0].name))
    assert bounded(kept) == kept


def test_long_values_still_differ_after_they_are_cut():
    first, second = (bounded(Diagnostics(settings={"x": "a" * 300 + end})) for end in "12")
    assert first.settings["x"] != second.settings["x"]

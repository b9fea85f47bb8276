"""`coordctl help` prints the remedies that warnings point to."""

import re
from pathlib import Path

from coord.api.v1 import admin_pb2
from coord.cli.commands.status import format_status
from coord.manual.remedies import read_remedies
from tests.support.statuses import complete


def test_codes_of_one_section_print_it_once(coordctl):
    text = coordctl("help", "no_standby", "CoordMemberLost", "paused").stdout
    assert text.startswith("A group lacks a standby\n")
    assert text.count("\nRemedy: ") == 2
    assert "`coordctl member remove GROUP MEMBER`" in text


def test_every_link_becomes_a_command_or_an_installed_file(coordctl):
    text = coordctl("help", *read_remedies()).stdout
    assert not re.search(r"\*\*|\]\(", text)
    notes = re.findall(r"^\[\d+\] (.+)", text, re.M)
    assert "coordctl help no_standby" in notes
    files = [Path(note.partition("#")[0]) for note in notes if not note.startswith("coordctl")]
    assert files
    assert all(file.is_file() for file in files)


def test_status_names_only_declared_codes_in_the_command():
    codes = ["no_standby", "two words", "no_standby"]
    status = admin_pb2.GetStatusResponse(
        quorum=True, warnings=codes, warning_details=[{"code": code} for code in codes]
    )
    complete(status)
    assert "   What to do: coordctl help no_standby unknown" in format_status(status)
    assert [one.remedy.removeprefix("coordctl help ") for one in status.warning_details] == [
        "no_standby",
        "unknown",
        "no_standby",
    ]

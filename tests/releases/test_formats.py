"""This release reads every release's logs and snapshots, and the previous one's messages."""

import shutil
import subprocess
import sys
from pathlib import Path

import pytest
from google.protobuf import message_factory

from coord.wire.fields import is_repeated
from tests.support.releases.formats import BETWEEN_NODES, STORED, counterparts
from tests.support.releases.recordings import PREVIOUS
from tests.support.releases.replay import replay_state
from tests.support.requirements import ROOT


def encoding(field):
    return field.type, is_repeated(field), field.has_presence


def enum_numbers(field):
    return set(field.enum_type.values_by_number if field.enum_type else ())


def changed_fields(release, roots):
    """The fields that this release ignores, or reads differently."""
    messages = counterparts(release, roots)
    assert len(messages) > 20
    return {
        f"{old.name}.{field.name}"
        for old, new in messages.items()
        for field in old.fields
        if not (now := new.fields_by_number.get(field.number))
        or encoding(now) != encoding(field)
        or enum_numbers(field) - enum_numbers(now)
    }


def test_every_stored_field_keeps_its_number_and_type(release):
    assert changed_fields(release, STORED) == set()


def test_every_field_that_the_previous_release_sends_keeps_its_number_and_type():
    assert changed_fields(PREVIOUS, BETWEEN_NODES) <= {"Hello.config_digest"}  # Not needed.


@pytest.mark.slow
def test_no_field_of_the_api_has_another_number_type_or_name():
    done = subprocess.run(
        [
            *(Path(sys.executable).parent / "buf", "breaking", "proto"),
            *("--against", PREVIOUS.folder / "formats.binpb"),
        ],
        cwd=ROOT,
        capture_output=True,
        text=True,
    )
    assert done.returncode == 0, done.stdout + done.stderr


def test_a_releases_log_and_snapshot_give_the_same_state(tmp_path, release):
    """The digest must match too, because nodes compare it. If only the digest differs, an event's
    repr has changed: a new field there must be declared with `field_since`."""
    shutil.copytree(release.folder / "disk", tmp_path / "disk")
    (kind,) = (old for old in counterparts(release, STORED) if old.name == "State")
    state = message_factory.GetMessageClass(kind)
    then = state.FromString((release.folder / "state.binpb").read_bytes())
    now = state.FromString(replay_state(tmp_path / "disk"))
    now.DiscardUnknownFields()
    assert now == then
    assert len(then.audit) > 10

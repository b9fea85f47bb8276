"""`coordctl audit` and `coordctl token`."""

import json
from dataclasses import replace

import pytest

from coord.api.v1 import admin_pb2
from coord.config import parse
from coord.config.access import Role, token_digest
from coord.core.audit import append_entry, digest_of
from coord.core.ids import LogIndex, WallMs
from coord.core.state import Audit
from coord.wire.api import audit_to_proto


@pytest.fixture
def log(node) -> tuple[Audit, ...]:
    entries: tuple[Audit, ...] = ()
    for number, actor in enumerate(("ada", "otto", "ada"), 1):
        at_ms = WallMs(1_700_000_000_123 + number)
        entry = Audit(index=LogIndex(number), at_ms=at_ms, actor=actor, action="pause")
        entries = append_entry(entries, entry)
    serve_log(node, entries)
    return entries


def serve_log(node, log: tuple[Audit, ...]) -> None:
    entries = [audit_to_proto(entry) for entry in reversed(log)]
    node.responses["ListAudit"] = admin_pb2.ListAuditResponse(entries=entries)


def test_verify_checks_the_hash_chain_on_the_client(coordctl, log) -> None:
    result = coordctl("audit", "--verify")
    assert result.exit_code == 0
    assert digest_of(log[-1]).hex() in result.stdout


def test_verify_detects_a_modified_entry(coordctl, node, log) -> None:
    serve_log(node, (log[0], replace(log[1], actor="eve"), log[2]))
    result = coordctl("audit", "--verify", "-o", "json")
    assert result.exit_code == 1
    assert json.loads(result.stdout)["broken_at"] == "3"


def test_entries_are_listed_newest_first(coordctl, log) -> None:
    lines = coordctl("audit").stdout.splitlines()
    assert lines[0].split() == ["UTC", "ACTOR", "ACTION", "TARGET", "OUTCOME"]
    assert [line.split()[2] for line in lines[1:]] == ["ada", "otto", "ada"]


def test_token_prints_a_matching_access_section(coordctl, tmp_path) -> None:
    output = coordctl("token", "gateway", "--role", "member", "--group", "payments").stdout
    token = output.splitlines()[0].rpartition(" ")[2]
    section = output[output.index("[[access]]") :]
    assert token not in section
    node = (
        '[[node]]\nname = "n1"\npeer = "127.0.0.1:1"\napi = "127.0.0.1:2"\nhttp = "127.0.0.1:3"\n'
    )
    text = f'[cluster]\nname = "c"\n{node}[security]\ninsecure = true\n{section}'
    [entry] = parse(text, tmp_path / "cluster.toml").security.access
    assert (entry.name, entry.role, entry.groups) == ("gateway", Role.MEMBER, ("payments",))
    assert entry.token_sha256 == token_digest(token)

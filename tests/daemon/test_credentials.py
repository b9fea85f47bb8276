"""Certificates and access rules are reloaded at runtime, and invalid files are ignored."""

import logging
from collections.abc import Callable
from pathlib import Path

import pytest

from coord.config import Config, load
from coord.config.certs import create_authority, issue, renew
from coord.daemon.credentials import Credentials, PeerContexts
from coord.errors import Unauthenticated
from coord.server.rpc.auth import Authorizer
from coord.system import SystemClock

TEXT = """
[cluster]
name = "c"
[[node]]
name = "n1"
peer = "127.0.0.1:1"
api = "127.0.0.1:2"
http = "127.0.0.1:3"
[security]
ca = "ca.crt"
cert = "{node}.crt"
key = "{node}.key"
"""
ANNA = f'[[access]]\nname = "anna"\ntoken = "sha256:{"0" * 64}"\n'


class RunningNode:
    """The credentials of a node, and the files that they come from."""

    def __init__(self, folder: Path) -> None:
        self.folder = folder
        self.file = folder / "cluster.toml"
        self.file.write_text(TEXT)
        create_authority(folder)
        issue(folder, "n1", hosts=["127.0.0.1"])
        self.authorizer = Authorizer(SystemClock(), ["n1"])
        load_config: Callable[[], Config] = lambda: load(self.file)  # noqa: E731
        self.credentials = Credentials(load_config(), "n1", self.authorizer, load_config)
        self.peer_contexts: list[PeerContexts] = []
        self.credentials.on_peer_contexts = self.peer_contexts.append


@pytest.fixture
def node(tmp_path: Path) -> RunningNode:
    return RunningNode(tmp_path)


def test_a_renewed_certificate_is_loaded_once(node: RunningNode) -> None:
    node.credentials.reload_certificates()
    assert node.peer_contexts == []
    renew(node.folder, "n1")
    node.credentials.reload_certificates()
    node.credentials.reload_certificates()
    assert len(node.peer_contexts) == 1


def test_invalid_certificate_files_leave_the_old_ones_in_use(
    node: RunningNode, caplog: pytest.LogCaptureFixture
) -> None:
    (node.folder / "n1.key").write_bytes((node.folder / "ca.key").read_bytes())
    with caplog.at_level(logging.ERROR):
        node.credentials.reload_certificates()
    assert node.peer_contexts == []
    assert "`key` does not belong to `cert`" in str(vars(caplog.records[0])["why"])


def test_access_rules_are_reloaded_unless_the_file_is_invalid(node: RunningNode) -> None:
    before = node.authorizer._callers
    node.file.write_text(TEXT + ANNA)
    node.credentials.reload()
    assert list(node.authorizer._callers) == ["anna"] != list(before)
    node.file.write_text("[access")
    node.credentials.reload()
    assert list(node.authorizer._callers) == ["anna"]
    with pytest.raises(Unauthenticated):
        node.authorizer.authenticate_bearer("Bearer anna")

"""The dashboard's token in a cluster's directory."""

import pytest

from coord.config import load
from coord.config.access import Role, token_digest
from coord.deployment.directory.dashboard import RULE, add_token, describe_access
from coord.deployment.directory.edits import all_or_nothing
from coord.deployment.editing.new_cluster import create_cluster

FILE = """\
node = [{{name = "n1", peer = "10.0.0.1:7001", api = "10.0.0.1:7101", http = "10.0.0.1:7201"}}]
{top}
[cluster]
name = "shop"
[storage]
dir = "/var/lib/coord"
[security]
ca = "certs/ca.crt"
cert = "certs/n1.crt"
key = "certs/n1.key"
{end}"""


def add(directory):
    with all_or_nothing() as edits:
        return add_token(edits, directory)


def read_token(directory):
    """Checks that the file is private and belongs to a viewer's rule."""
    path = directory / "dashboard-token"
    token = path.read_text().strip()
    rule = load(directory / "cluster.toml").security.access[-1]
    assert (rule.name, rule.role, rule.token_sha256) == (RULE, Role.VIEWER, token_digest(token))
    assert path.stat().st_mode & 0o777 == 0o600
    assert (directory / ".gitignore").read_text().splitlines().count("dashboard-token*") == 1
    return token


def test_the_link_of_a_new_cluster_has_the_token_only_on_request(tmp_path):
    create_cluster(tmp_path, "shop", ["10.0.0.1"])
    token = read_token(tmp_path)
    link = "Dashboard: https://10.0.0.1:7201/"
    assert describe_access(tmp_path, show_token=True)[0] == f"{link}#token={token}"
    assert describe_access(tmp_path, show_token=False)[:2] == [
        link,
        f"  Sign in with the token in {tmp_path}/dashboard-token",
    ]
    (tmp_path / "dashboard-token").unlink()
    assert not add(tmp_path), "another copy of the directory has the token"
    assert "copy that file" in describe_access(tmp_path, show_token=True)[1]


@pytest.mark.parametrize(
    ("top", "end"),
    [("", ""), ("", '[[access]]\nname = "anna"'), ('access = [{name = "anna"}]', "")],
)
def test_a_directory_without_the_rule_gets_a_new_token_once(tmp_path, top, end):
    (tmp_path / "cluster.toml").write_text(FILE.format(top=top, end=end))
    (tmp_path / "dashboard-token").write_text("revoked")
    assert [add(tmp_path), add(tmp_path)] == [True, False]
    assert read_token(tmp_path) != "revoked"


@pytest.mark.parametrize("pages", ["open", "token", "certificate"])
def test_other_settings_get_no_token(tmp_path, pages):
    (tmp_path / "cluster.toml").write_text(FILE.format(top="", end=f'pages = "{pages}"'))
    assert not add(tmp_path)
    assert not any("Sign in" in line for line in describe_access(tmp_path, show_token=True))

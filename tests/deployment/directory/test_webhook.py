"""The file with the URL for notifications, in cluster.toml and in a cluster's directory."""

import os
import subprocess
from hashlib import sha256

import pytest

from coord.config import load as load_config
from coord.config.webhook_url import read_url
from coord.deployment.directory.edits import all_or_nothing
from coord.deployment.directory.git import git
from coord.deployment.directory.webhook import ignore_url_file
from coord.deployment.editing.new_cluster import create_cluster
from coord.deployment.editing.recovery import describe_origin
from coord.deployment.loading.directory import load
from coord.deployment.package import Package
from coord.deployment.planning.plan import UnitAction, plan_host
from coord.deployment.remote.survey import Survey
from coord.errors import ConfigError
from tests.support.directories import edit

URL = "https://chat.example/hooks/s3cret"


@pytest.fixture
def shop(tmp_path):
    create_cluster(tmp_path, "shop", ["10.0.0.1"])
    edit(tmp_path / "cluster.toml", "# [notifications]\n# ", "[notifications]\n")
    (tmp_path / "webhook-url").write_text(f"\ufeff {URL}\r\n\r\n")
    return tmp_path


@pytest.mark.parametrize(
    "content",
    ["", f'"{URL}"', f"{URL}\n{URL}", f"url = {URL}", URL[8:], "http://[s3cret", "http://a:s3cret"],
)
def test_a_bad_file_is_refused_without_its_content(shop, content):
    (shop / "webhook-url").write_text(content)
    with pytest.raises(ConfigError, match="webhook-url has no usable URL") as raised:
        load(shop)
    assert "s3cret" not in str(raised.value)


def test_a_pipe_is_not_opened(tmp_path):
    os.mkfifo(tmp_path / "pipe")
    with pytest.raises(ConfigError, match="not a regular file"):
        read_url(tmp_path / "pipe")


@pytest.mark.parametrize(
    ("line", "expected"),
    [
        (f'url = "{URL}"', "put it into a file"),
        (f'url_file = "{URL}"', "put it into a file"),
        (f"url_file = {URL}", "is not TOML"),
        ('url_file = "../webhook-url"', "plain name"),
        ('url_file = "{shop}/webhook-url"', "plain name"),
        ('url_file = "other"', "No such file"),
    ],
)
def test_a_wrong_setting_gets_its_remedy(shop, line, expected):
    edit(shop / "cluster.toml", 'url_file = "webhook-url"', line.format(shop=shop))
    with pytest.raises(ConfigError, match=expected) as raised:
        load(shop)
    assert "s3cret" not in str(raised.value)


def test_a_node_gets_it_like_its_key_and_records_it_for_a_recovery(shop):
    [host] = (deployment := load(shop)).hosts
    files = {file.path: file for file in host.units[0].files}
    file, key = files["/etc/coord/webhook-url"], files["/etc/coord/certs/n1.key"]
    assert (file.content.decode(), file.mode, file.group) == (f"{URL}\n", key.mode, key.group)
    assert '"/etc/coord/webhook-url": "webhook-url"' in describe_origin(deployment, host)


@pytest.mark.parametrize(
    ("file", "old", "new"),
    [("webhook-url", "s3cret", "s3cret2"), ("cluster.toml", "url_file", "# url_file")],
)
def test_a_change_only_reloads_the_node(shop, file, old, new):
    [node] = load(shop).hosts[0].units
    digests = {
        one.path: f"{sha256(one.content).hexdigest()} {one.mode:o} root coord" for one in node.files
    }
    host = {"system": "debian 12", "time": "0", "free": "9000", "package": "digest"}
    facts = {"active": {node.name: "active"}, "host": host, "file": digests}
    facts["text"] = {one.path: one.content.decode() for one in node.files}
    edit(shop / file, old, new)
    plan = plan_host(load(shop).hosts[0], Survey(facts), Package("1", "digest", "", {}), "", 0)
    assert [step.action for step in plan.steps] == [UnitAction.RELOAD]
    assert "s3cret" not in str([*plan.describe("1"), plan])


def test_git_still_ignores_it_after_a_revert_of_the_setting(shop):
    subprocess.run(["git", "init", "-q"], cwd=shop, check=True)
    edit(shop / "cluster.toml", "[notifications]\n", "# [notifications]\n# ")
    edit(shop / ".gitignore", "webhook-url*\n", "")
    with all_or_nothing() as edits:
        ignore_url_file(edits, shop, load_config(shop / "cluster.toml"))
    assert git(shop, "check-ignore", "webhook-url")


def test_git_ignores_it_under_any_name(shop):
    def ignore():
        with all_or_nothing() as edits:
            return ignore_url_file(edits, shop, load_config(shop / "cluster.toml"))

    subprocess.run(["git", "init", "-q"], cwd=shop, check=True)
    assert git(shop, "check-ignore", "webhook-url")
    edit(shop / "cluster.toml", '"webhook-url"', '"slack.txt"')
    (shop / "webhook-url").rename(shop / "slack.txt")
    assert ignore() == ignore() == []
    assert (shop / ".gitignore").read_text().count("slack.txt") == 1
    assert git(shop, "check-ignore", "slack.txt")
    git(shop, "add", "--force", "slack.txt")
    assert "git rm --cached slack.txt" in ignore()[0]

"""What git gets of a cluster's directory, and which copies of it know a deployment."""

import shutil
import subprocess

import pytest

from coord.deployment import history
from coord.deployment.git import exposed_secrets
from tests.support.directories import coordctl

COMMIT = "git add -A; git -c user.name=a -c user.email=a@example.com commit -qm change"


def shell(directory, line):
    subprocess.run(["sh", "-ec", line], cwd=directory, check=True)


@pytest.fixture
def shop(tmp_path):
    coordctl(tmp_path, "init shop 10.0.0.1")
    coordctl(tmp_path / "shop", "service add db --database mariadb")
    shell(tmp_path / "shop", f"git init -q; {COMMIT}")
    return tmp_path / "shop"


def test_a_deployment_is_known_by_its_line_or_by_its_commit(shop):
    shell(shop, "echo >>deploy.toml")
    uncommitted = history.new_deployment(shop)
    shell(shop, COMMIT)
    committed = history.new_deployment(shop)
    assert history.is_known(shop, committed)
    assert not history.is_known(shop, uncommitted)
    shell(shop, "git checkout -q HEAD~")
    assert not history.is_known(shop, committed)
    history.remember(shop, uncommitted)
    assert history.is_known(shop, uncommitted)


def test_a_secret_that_git_would_take_is_found_under_any_name(shop):
    shell(shop / "services/db", "cp password password~; cp first.sql .first.sql.swp")
    assert list(exposed_secrets(shop)) == []
    shutil.copy(shop / "certs/n1.key", shop / "tls.pem")
    shutil.copy(shop / "services/db/first.sql", shop / "notes")
    assert sorted(exposed_secrets(shop)) == ["notes", "tls.pem"]


def test_a_lost_ca_key_is_replaced_only_on_request(shop):
    (shop / "certs/ca.key").unlink()
    coordctl(shop, "certs init", code=2)
    assert not (shop / "certs/ca.key").exists()
    assert "--key-lost" in coordctl(shop, "certs rotate", code=2)
    for line in ("certs rotate --key-lost", "certs renew --all", "certs retire"):
        coordctl(shop, line)
    coordctl(shop, "certs rotate --key-lost", code=2)
    coordctl(shop, "service add other -- true")

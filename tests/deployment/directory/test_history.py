"""What git gets of a cluster's directory, and which copies of it know a deployment."""

import json
import shutil
import subprocess

import pytest

from coord.deployment.directory import history, identities
from coord.deployment.directory.edits import all_or_nothing
from coord.deployment.directory.git import exposed_secrets
from coord.deployment.directory.restore_record import rename_cluster
from coord.deployment.model import Host
from coord.deployment.remote.ssh import HostError
from coord.deployment.remote.survey import Survey
from coord.deployment.rollout.site import Site
from tests.support.directories import coordctl, edit

pytestmark = pytest.mark.slow

GIT = "git -c user.name=a -c user.email=a@example.com"
COMMIT = f"git add -A; {GIT} commit -qm change"
INSTALLED = ("cluster.toml", "certs/ca.crt")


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


def deploy(directory, *, commit=True):
    """Returns the survey of a host that has this directory. Without `commit`, as a pipeline."""
    line = history.new_deployment(directory)
    origin = json.dumps({"inventory": (directory / "deploy.toml").read_text()})
    texts = {f"/etc/coord/{name}": (directory / name).read_text() for name in INSTALLED}
    if commit:
        history.remember(directory, line)
        shell(directory, COMMIT)
    return Survey({"host": {"deployment": line, "origin": origin}, "text": texts})


def refusal(directory, *surveys):
    by_host = {Host(f"n{number}", "", ()): one for number, one in enumerate(surveys, 1)}
    try:
        Site(directory, None, None, None).refuse_if_outdated(by_host)
    except HostError as error:
        return error.message
    return ""


def two_versions(directory):
    deploy(directory)
    shell(directory, "git tag first; echo 2 >services/db/version")
    return deploy(directory)


@pytest.mark.parametrize(
    "back",
    [
        f"{GIT} revert --no-edit HEAD",
        "git checkout -q first -- .",
        "git config core.autocrlf true; git config color.ui always; git checkout -q first -- .",
        f"git checkout -q -b other first; {GIT} merge -q --no-edit -s ours @{{-1}}",
    ],
    ids=["revert", "checkout", "CRLF", "merge"],
)
def test_a_directory_that_has_gone_back_knows_the_deployment(shop, back):
    survey = two_versions(shop)
    shell(shop, back)
    assert not history.is_known(shop, survey.get("host", "deployment"))
    assert refusal(shop, survey) == ""


def test_the_directory_may_be_a_subfolder_of_the_repository(shop):
    shell(shop, "rm -rf .git; git init -q ..")
    survey = two_versions(shop)
    shell(shop, f"{GIT} revert --no-edit HEAD")
    assert refusal(shop, survey) == ""


@pytest.mark.parametrize(
    "back",
    [
        "git branch newer; git reset -q --hard first",
        f"git reset -q first; {GIT} stash -q -u",
        "git checkout -q first",
        "git checkout -q first -- .; rm -rf .git",
        f"{GIT} revert --no-edit HEAD; git clone -q --depth 1 file://$PWD ../one; rm -rf .git; "
        "mv ../one/.git .",
    ],
    ids=["branch", "stash", "older commit", "no git", "shallow"],
)
def test_only_the_history_of_head_counts(shop, back):
    survey = two_versions(shop)
    shell(shop, back)
    assert "deployed another copy" in refusal(shop, survey)


def revoke(shop):
    with all_or_nothing() as edits:
        identities.replace_identities(edits, shop, identities.in_use(shop))


def retire(shop):
    for line in ("certs rotate", "certs renew --all", "certs retire"):
        coordctl(shop, line)


def change(name, old, new):
    return lambda shop: edit(shop / name, old, new)


@pytest.mark.parametrize(
    ("step", "told"),
    [
        (revoke, "revocation of rights of db@n1"),
        (retire, "retirement of a CA"),
        (change("cluster.toml", 'role = "admin"', 'role = "viewer"'), "rights of admin"),
        (lambda shop: rename_cluster(shop, "shop-r0000001", ()), "the restore"),
        (change("cluster.toml", "10.0.0.1:7001", "10.0.0.7:7001"), "change of the nodes"),
        (change("deploy.toml", "10.0.0.1", "10.0.0.7"), "change of the hosts"),
        (change("deploy.toml", '"10.0.0.1', '"anna@10.0.0.1'), ""),
        (change("cluster.toml", 'groups = ["db"]', 'groups = ["db", "x"]'), ""),
    ],
)
@pytest.mark.parametrize("by_pipeline", [False, pytest.param(True, marks=pytest.mark.extended)])
def test_going_back_must_not_undo_a_revocation_a_restore_or_a_change_of_hosts(
    shop, step, told, by_pipeline
):
    deploy(shop)
    shell(shop, "git tag first")
    step(shop)
    survey = deploy(shop)
    survey = deploy(shop, commit=False) if by_pipeline else survey
    shell(shop, "git checkout -q first -- .")
    assert told in (message := refusal(shop, survey))
    assert bool(message) == bool(told)


def test_a_revocation_stays_also_if_the_last_line_does(shop):
    revoke(shop)
    survey = deploy(shop)
    shell(shop, "git checkout -q HEAD~ -- cluster.toml; rm certs/revoked.txt")
    assert "revocation of db@n1" in refusal(shop, survey)


def test_the_last_deployment_may_have_reached_only_a_host_without_a_node(shop):
    with_node = deploy(shop)
    shell(shop, "echo 2 >services/db/version")
    without_node = Survey({"host": deploy(shop).facts["host"]})
    shell(shop, f"{GIT} revert --no-edit HEAD")
    assert refusal(shop, with_node, without_node) == ""
    assert "a host with a node" in refusal(shop, without_node)
    edit(shop / "cluster.toml", "10.0.0.1:7001", "10.0.0.7:7001")
    assert "change of the nodes" in refusal(shop, with_node, without_node)


def test_a_new_rule_is_no_step_back(shop):
    survey = two_versions(shop)
    shell(shop, "git checkout -q first -- .")
    coordctl(shop, "service add other -- true")
    assert refusal(shop, survey) == ""


def test_a_pipeline_may_change_the_hosts(shop):
    deploy(shop)
    survey = deploy(shop, commit=False)
    edit(shop / "deploy.toml", "10.0.0.1", "10.0.0.7")
    shell(shop, COMMIT)
    assert refusal(shop, survey) == ""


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

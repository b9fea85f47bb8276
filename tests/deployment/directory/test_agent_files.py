"""The agents' files of a directory: the shared one, and those for programs with an SDK."""

import json
import shutil
import tomllib

import pytest

import coord
from coord import config
from coord.config.access import covers
from coord.core.lock_names import group_for
from coord.deployment.databases.defaults import missing_options
from coord.deployment.directory.agent_file import EXTENDS
from coord.deployment.directory.edits import all_or_nothing
from coord.deployment.editing.host_replacement import move_host
from coord.deployment.editing.new_host import parse_host
from coord.deployment.editing.recovery import describe_origin
from coord.deployment.loading.directory import load
from coord.deployment.planning.plan import UnitAction, upgrade_action
from coord.errors import ConfigError
from tests.support.directories import coordctl, edit

pytestmark = pytest.mark.slow

SHARED, OWN = "services/db/agent.toml", "services/db/hosts/n1/agent.toml"
APP = "services/app/hosts/n1/agent.toml"


@pytest.fixture(scope="module")
def template(tmp_path_factory):
    parent = tmp_path_factory.mktemp("template")
    coordctl(parent, "init shop 10.0.0.1 10.0.0.2 10.0.0.3")
    coordctl(parent / "shop", "service add db --database mariadb --router 6432")
    coordctl(parent / "shop", "service add app --sdk --port 8000 --router 8080 -- python3 -m app")
    return parent / "shop"


@pytest.fixture
def shop(template, tmp_path):
    return shutil.copytree(template, tmp_path / "shop")


def agents(shop, name="db"):
    return [*load(shop).units(name, "agent").values()]


def tables(shop):
    return [tomllib.loads(one.files[0].content.decode())["mariadb"] for one in agents(shop)]


def test_a_setting_reaches_all_hosts_and_one_host_can_differ(shop):
    edit(shop / SHARED, "options = [", 'nosync = false\noptions = ["max_connections=200",')
    edit(shop / OWN, "options = [", 'nosync = true\noptions = ["max_connections=300"')
    first, second, third = tables(shop)
    assert second == third
    assert {"max_connections=200", "require-secure-transport=ON"} <= set(second["options"])
    options = [*second["options"], "max_connections=300"]
    assert first == second | {"nosync": True, "options": options}


def test_a_file_that_extends_none_is_deployed_as_it_is(shop):
    (shop / OWN).write_bytes(content := agents(shop)[0].files[0].content + b"# Ours.\n")
    edit(shop / SHARED, "strict", "on")
    assert agents(shop)[0].files[0].content == content
    (warning,) = missing_options(load(shop).hosts)
    assert "no effect on n1" in warning
    assert EXTENDS in warning


def test_the_shared_file_must_exist(shop):
    (shop / SHARED).unlink()
    with pytest.raises(ConfigError, match=SHARED):
        load(shop)


@pytest.mark.parametrize(
    ("file", "old", "new"),
    [
        (SHARED, "options = [", 'options = ["fast",'),
        (SHARED, "first_sql", "frist_sql"),
        (OWN, "drillable", "drilable"),
        (APP, "endpoints", "priority = 1\nendpoints"),
        (APP, "[agent]", '[virtual_ip]\naddress = "10.0.0.100/24"\n[agent]'),
    ],
)
def test_an_error_names_its_file_and_line_once(shop, file, old, new):
    line = (shop / file).read_text().partition(old)[0].count("\n") + 1
    edit(shop / file, old, new)
    with pytest.raises(ConfigError, match=rf"^\S+{file} has 1 error:\n  line {line}: .*$"):
        load(shop)


def test_a_host_has_both_files_for_a_recovery_of_the_directory(shop):
    host = (deployment := load(shop)).hosts[0]
    sources = json.loads(describe_origin(deployment, host))["sources"]
    for name in (SHARED, OWN):
        copies = [f.content for u in host.units for f in u.files if sources.get(f.path) == name]
        assert copies == [(shop / name).read_bytes()]


def test_a_replaced_host_gets_its_new_address_everywhere(shop):
    deployment = load(shop)
    with all_or_nothing() as edits:
        move_host(edits, deployment, deployment.hosts[1], parse_host("10.0.0.9", "n2"))
    assert tables(shop)[0]["routers"] == ["10.0.0.1", "10.0.0.9", "10.0.0.3"]
    assert agents(shop, "app")[1].address == "10.0.0.9:8000"


def test_a_program_with_an_sdk_has_rights_to_its_own_names_only(template):
    rules = {one.name: one.groups for one in config.load(template / "cluster.toml").security.access}
    names = ["app", "app/7", "app/a b", "db", "db/app/7", "app2", "app-2", "app-2/7", "app_/7"]
    assert [name for name in names if covers(rules["app@n1"], group_for(name))] == names[:3]


def test_a_large_compiled_program_is_taken_unless_it_has_a_key_of_the_cluster(shop):
    content = b"\x7fELF\n-----BEGIN -----END RSA PRIVATE KEY-----\n" + bytes(17 << 20)
    (program := shop / "services/app/app").write_bytes(content)
    edit(shop / APP, "python3 -m app", "/etc/coord-app/app")
    compiled, script, _ = map(upgrade_action, agents(shop, "app"))
    assert (compiled, script) == (UnitAction.RELOAD, UnitAction.RESTART)
    program.write_bytes(b"\x7fELF" + (shop / "certs/ca.key").read_bytes())
    with pytest.raises(ConfigError, match="contains the private key"):
        load(shop)


def test_a_program_cannot_join_the_group_in_which_its_agent_holds_the_role(monkeypatch):
    variables = {"GROUP": "app", "ENDPOINTS": "127.0.0.1:1", "REFUSE_OWN_GROUP": "1"}
    for name, value in variables.items():
        monkeypatch.setenv(f"COORD_{name}", value)
    coord.Member("app", "a")
    monkeypatch.setenv("COORD_ROLE", "primary")
    coord.Member("other", "a")
    coord.Member("app", "a", endpoints="127.0.0.1:2")
    with pytest.raises(ConfigError, match="service add --sdk"):
        coord.Member("app", "a")
    monkeypatch.delenv("COORD_REFUSE_OWN_GROUP")
    monkeypatch.setenv("COORD_WITNESS", "agent.sock")
    coord.Member("app", "a")

"""What the directory gets for a host that joins or returns."""

import shutil
import tomllib
from pathlib import Path

import pytest

from coord.config import load as load_config
from coord.config.cert_checks import host_names
from coord.config.chains import parse
from coord.deployment.directory import identities
from coord.deployment.directory.edits import all_or_nothing
from coord.deployment.editing.host_addition import Choices, HostAddition
from coord.deployment.editing.host_copy import address_replacer
from coord.deployment.editing.host_removal import remove_host_files
from coord.deployment.editing.new_host import parse_host
from coord.deployment.loading.directory import load
from coord.deployment.planning.plan import UnitAction, _action_for
from coord.deployment.remote.survey import Survey
from coord.errors import ConfigError
from tests.support.directories import coordctl, edit

pytestmark = pytest.mark.slow

SERVICES = (
    "db --database mariadb --router 3307 --read-router 3308",
    "pg --database postgres --router 6432",
    "web --port 8000 --http-check /up --router 80 -- serve --cache 10.0.0.1:6379",
    "job --sdk -- work",
)


def create(parent, hosts):
    coordctl(parent, f"init shop {' '.join(f'anna@10.0.0.{n}' for n in range(1, hosts + 1))}")
    for service in SERVICES:
        coordctl(parent / "shop", f"service add {service}")
    return parent / "shop"


@pytest.fixture(scope="module")
def template(tmp_path_factory):
    return create(tmp_path_factory.mktemp("template"), 3)


@pytest.fixture
def shop(template, tmp_path):
    return shutil.copytree(template, tmp_path / "shop")


def add(shop, name="n4", address="10.0.0.4", **choices):
    with all_or_nothing() as edits:
        warnings = HostAddition(shop, parse_host(address, name), Choices(**choices)).write(edits)
        load(shop)
    return warnings


def remove(shop, name):
    with all_or_nothing() as edits:
        remove_host_files(edits, load(shop), name)


def contents(shop):
    return {path: path.read_bytes() for path in shop.rglob("*") if path.is_file()}


def agent(shop, service, host):
    return tomllib.loads((shop / f"services/{service}/hosts/{host}/agent.toml").read_text())


def units(shop, name):
    return [unit.instance for host in load(shop).hosts if host.name == name for unit in host.units]


def test_an_added_host_gets_the_files_that_it_would_have_had_from_the_start(shop, tmp_path):
    (tmp_path / "five").mkdir()
    five = create(tmp_path / "five", 5)
    add(shop)
    add(shop, "n5", "10.0.0.5")
    ids = [load_config(one / "cluster.toml").cluster.id for one in (five, shop)]
    for pattern in ("deploy.toml", "services/*/agent.toml", "services/*/hosts/*/*"):
        for path in five.glob(pattern):
            assert (shop / path.relative_to(five)).read_text() == path.read_text().replace(*ids)
    ours, theirs = (load_config(one / "cluster.toml") for one in (shop, five))
    assert ours.nodes == theirs.nodes
    rules = [{(r.name, r.role, r.groups) for r in one.security.access} for one in (ours, theirs)]
    assert rules[0] == rules[1]
    for path in five.glob("certs/*.crt"):
        names = (
            host_names(parse(one.read_bytes())[0]) for one in (path, shop / "certs" / path.name)
        )
        assert set(next(names)) == set(next(names))


def test_a_second_run_changes_nothing_and_a_listed_host_gets_only_what_is_named(shop):
    add(shop, services=("web",), node=False)
    before = contents(shop)
    add(shop, services=("web",), node=False)
    add(shop)
    assert contents(shop) == before
    add(shop, services=("job",))
    assert units(shop, "n4") == ["web", "job", "web"]
    add(shop, node=True)
    assert units(shop, "n4")[0] == "n4"


def test_comments_and_line_endings_stay(shop):
    edit(shop / "cluster.toml", "\n[storage]", '# zone = "c"\n\n# Our disks.\n[storage]')
    edit(
        shop / "deploy.toml", '["n1", "n2", "n3"]', '[\n  "n1", # first\n  "n2",\n  "n3",\n] # all'
    )
    edit(shop / "services/web/hosts/n1/agent.toml", ', "10.0.0.2', ', # near\n "10.0.0.2')
    files = [*shop.rglob("*.toml"), *shop.rglob("*.env")]
    for path in files:
        path.write_bytes(path.read_bytes().replace(b"\n", b"\r\n"))
    before = {path: path.read_text() for path in files}
    add(shop)
    for path, text in before.items():
        comments = [
            [one.partition("#")[2] for one in t.split("\n") if "#" in one]
            for t in (text, path.read_text())
        ]
        assert comments[0] == comments[1]
    for path in (*shop.rglob("*.toml"), *shop.rglob("*.env")):
        assert b"\n" not in path.read_bytes().replace(b"\r\n", b""), path
    text = (shop / "cluster.toml").read_text()
    assert '# zone = "c"\n\n[[node]]\nname = "n4"' in text
    assert "# Our disks.\n[storage]" in text


def test_what_describes_the_model_is_not_copied(shop):
    folder = shop / "services/web/hosts"
    for number in (1, 2, 3):
        own = f"serve --name n{number} --bind 10.0.0.{number}"
        edit(folder / f"n{number}/agent.toml", "serve", own)
    edit(folder / "n1/agent.toml", "drillable", 'zone = "a"\npriority = 9\ndrillable')
    (folder / "n1/extra.conf").write_text("n1")
    with pytest.raises(ConfigError, match="add --zone"):
        add(shop)
    assert "copies of extra.conf" in str(add(shop, zone="d"))
    file = agent(shop, "web", "n4")
    assert file["process"]["command"] == "serve --name n4 --bind 10.0.0.4 --cache 10.0.0.1:6379"
    assert (file["member"]["zone"], file["member"].get("priority")) == ("d", None)
    assert load_config(shop / "cluster.toml").node("n4").zone == "d"
    add(shop, "n5", "10.0.0.5", like="n1", zone="e")
    assert agent(shop, "web", "n5")["member"]["priority"] == 9


@pytest.mark.parametrize(
    ("address", "host"), [("fd00::4", "[fd00::4]"), ("n4.example.org", "n4.example.org")]
)
def test_another_kind_of_address(shop, address, host):
    add(shop, address=address)
    file = agent(shop, "web", "n4")
    assert file["member"]["address"] == f"{host}:8000"
    assert file["check"][0]["url"] == f"http://{host}:8000/up"


def test_only_the_whole_address_is_replaced():
    assert address_replacer("10.0.0.1", "b")("10.0.0.1:1 10.0.0.10 110.0.0.1") == (
        "b:1 10.0.0.10 110.0.0.1"
    )
    assert address_replacer("fd::1", "b")("[fd::1]:1 fd::1 fd::1:2 fd::10") == (
        "b:1 b fd::1:2 fd::10"
    )


@pytest.mark.parametrize(
    ("model", "address", "choices", "expected"),
    [
        ("anna@10.0.0.1", "bob@10.0.0.4", {}, "bob@10.0.0.4"),
        ("ssh://anna@10.0.0.1:2222", "10.0.0.4", {}, "ssh://anna@10.0.0.4:2222"),
        ("first", "10.0.0.4", {}, "10.0.0.4"),
        ("first", "10.0.0.4", {"ssh": "fourth"}, "fourth"),
    ],
)
def test_ssh(shop, model, address, choices, expected):
    edit(shop / "deploy.toml", "anna@10.0.0.1", model)
    assert HostAddition(shop, parse_host(address, "n4"), Choices(**choices)).host.ssh == expected


def test_login_rules_that_name_every_host_get_the_new_one(shop):
    file = shop / "services/pg/agent.toml"
    rules = [f"hostssl replication all 10.0.0.{n}/32 scram-sha-256" for n in (1, 2, 3, 4)]
    only_first = "hostssl all backup 10.0.0.1/32 scram-sha-256"
    edit(file, "access = [", f"access = [{str([only_first, *rules[:3]])[1:-1]},")
    add(shop)
    assert tomllib.loads(file.read_text())["postgres"]["access"][:5] == [only_first, *rules]


@pytest.mark.parametrize("address", ["10.0.0.3", "10.0.0.9"])
def test_a_removed_host_returns_with_its_own_settings_and_the_present_command(shop, address):
    edit(shop / "services/pg/hosts/n3/agent.toml", '/data"', '/disk" # The large one.')
    edit(shop / "services/web/hosts/n3/agent.toml", "drillable", "priority = 3\ndrillable")
    remove(shop, "n3")
    for name in ("n1", "n2"):
        edit(shop / f"services/web/hosts/{name}/agent.toml", "serve", "serve2")
    coordctl(shop, "service add later -- sleep 9")
    add(shop, "n3", address)
    assert "later" not in units(shop, "n3")
    assert "The large one" in (shop / "services/pg/hosts/n3/agent.toml").read_text()
    assert agent(shop, "pg", "n3")["member"]["address"] == f"{address}:5432"
    assert agent(shop, "pg", "n3")["member"]["endpoints"][2:] == [f"{address}:7101"]
    web = agent(shop, "web", "n3")
    assert (web["member"]["priority"], web["process"]["command"][:6]) == (3, "serve2")
    assert not identities.reused(shop)
    assert address in (shop / "services/db/agent.toml").read_text()


def test_a_folder_that_a_restore_has_left_gets_the_new_address(shop):
    shutil.copytree(folder := shop / "services/pg/hosts/n3", shop / "left")
    remove(shop, "n3")
    shutil.rmtree(shop / "removed")
    (shop / "left").rename(folder)
    add(shop, "n3", "10.0.0.9")
    assert agent(shop, "pg", "n3")["member"]["address"] == "10.0.0.9:5432"


def test_a_removed_host_gets_new_identities_in_a_clone_without_its_files(shop):
    remove(shop, "n3")
    shutil.rmtree(shop / "removed")
    add(shop, "n3", "10.0.0.3")
    own = [one for one in identities.in_use(shop) if one.host == "n3"]
    assert len(own) == len(SERVICES)
    assert all(one.number for one in own)


@pytest.mark.parametrize(
    ("arguments", "message"),
    [
        ("n3 10.0.0.4", "coordctl replace-host n3 10.0.0.4"),
        ("N3 10.0.0.4", "already a host n3"),
        ("n4 bob@10.0.0.3", "n3 is already at 10.0.0.3"),
        ("admin 10.0.0.4", "cannot name a host"),
        ("10.0.0.4 n4", "cannot name a host"),
        ("../n4 10.0.0.4", "cannot name a host"),
        ("n4 10.0.0.4 --like n9", "no host 'n9'"),
        ("n4 10.0.0.4 --service shop", "no service 'shop'"),
        ("n4 10.0.0.4 --ssh=-oX", "not a destination"),
        ("n4 10.0.0.4 --no-node --no-services", "would run nothing"),
    ],
)
def test_refusals(shop, arguments, message):
    before = contents(shop)
    assert message in " ".join(coordctl(shop, f"add-host {arguments}", 2).split())
    assert contents(shop) == before


@pytest.mark.parametrize(
    ("option", "action"), [("", UnitAction.NONE), (" --no-discover", UnitAction.RESTART)]
)
def test_a_router_that_learns_of_the_node_is_not_restarted(shop, option, action):
    edit(shop / "services/pg/hosts/n1/router.env", " --id", f"{option} --id")

    def router():
        return next(iter(load(Path(shop)).units("pg", "router").values()))

    old = router().files[0]
    add(shop)
    survey = Survey({"text": {old.path: old.content.decode()}})
    assert router().files[0] != old
    assert _action_for(router(), router().files[0], survey) is action

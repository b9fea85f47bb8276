"""`coordctl init`, `service add`, and what the loader makes of the directory."""

import json
import os
import re
import shlex
import shutil
import subprocess
import tomllib
from datetime import timedelta
from pathlib import Path

import pytest
from cryptography.hazmat.primitives import serialization

from coord.config import certs
from coord.config import load as load_config
from coord.deployment.editing import new_cluster
from coord.deployment.editing.service_removal import remove_service
from coord.deployment.loading.directory import load
from coord.errors import ConfigError
from tests.support.directories import coordctl, edit

pytestmark = pytest.mark.slow

DOCS = Path(__file__).parents[3] / "docs/how-to"
WEB = "web --port 8000 --virtual-ip 10.0.0.100/24 -- gateway"
AGENT = "services/web/hosts/n1/agent.toml"


@pytest.fixture(scope="module")
def template(tmp_path_factory):
    parent = tmp_path_factory.mktemp("template")
    coordctl(parent, "init shop anna@10.0.0.1 10.0.0.2")
    coordctl(parent / "shop", f"service add {WEB}")
    routers = "--router 6432 --pool-transactions --read-router 6433"
    coordctl(parent / "shop", f"service add db --database postgres {routers} --host n1")
    return parent / "shop"


@pytest.fixture
def shop(template, tmp_path):
    return shutil.copytree(template, tmp_path / "shop")


def contents(directory):
    return {path: path.is_file() and path.read_bytes() for path in directory.rglob("*")}


def files_of(directory, name):
    (host,) = (host for host in load(directory).hosts if host.name == name)
    return {file.path: file for unit in host.units for file in unit.files}


def test_init_takes_names_users_and_every_kind_of_address(tmp_path):
    coordctl(tmp_path, "init shop anna@10.0.0.1 db=root@DB.example. [2001:db8::3] --dir a/b")
    hosts = [(host.name, host.ssh) for host in load(tmp_path / "a/b").hosts]
    assert hosts == [("n1", "anna@10.0.0.1"), ("db", "root@db.example"), ("n3", "2001:db8::3")]
    nodes = load_config(tmp_path / "a/b/cluster.toml").nodes
    assert [node.api for node in nodes] == [
        "10.0.0.1:7101",
        "db.example:7101",
        "[2001:db8::3]:7101",
    ]
    assert [node.listen.host for node in nodes] == ["", "*", ""]


def test_each_cluster_has_its_own_id_and_few_nodes_get_a_warning(tmp_path, template):
    assert "only one node" in coordctl(tmp_path, "init shop 10.0.0.1")
    assert "survive no more" in coordctl(tmp_path, "init two 10.0.0.1 10.0.0.2")
    ids = {load_config(one / "cluster.toml").cluster.id for one in (template, tmp_path / "shop")}
    assert len(ids) == 2


@pytest.mark.parametrize(
    ("arguments", "message"),
    [
        ("../shop 10.0.0.1", "cannot name a cluster"),
        ("10.0.0.1 10.0.0.2", "name comes before"),
        ("shop 10.0.0.1 anna@10.0.0.1", "listed twice"),
        ("shop ::1 0::1", "listed twice"),
        ("shop 10.0.0.1 N1=10.0.0.2", "two hosts have the name"),
        ("shop admin=10.0.0.1", "a certificate has that name"),
        ("shop ../a=10.0.0.1", "cannot name a host"),
        ("shop -- -v", "is not a host"),
        ("shop -- -l@10.0.0.1", "not a user's name"),
        ("shop 'a b'", "is not a host"),
        ("shop 10.0.0.256", "is not a host"),
        ("shop 0.0.0.0", "cannot connect"),
        ("shop 10.0.0.1:22", "has a port"),
        ("shop " + " ".join(f"10.0.0.{n}" for n in range(1, 17)), "at most 15"),
    ],
)
def test_init_refuses_bad_input(tmp_path, arguments, message):
    assert message in coordctl(tmp_path, f"init {arguments}", 2)
    assert not contents(tmp_path)


def test_init_overwrites_nothing(shop):
    before = contents(shop)
    assert "already exists" in coordctl(shop.parent, "init shop 10.0.0.9", 2)
    assert contents(shop) == before


def test_an_interrupted_init_leaves_nothing(tmp_path, monkeypatch):
    def interrupt(_):
        raise KeyboardInterrupt

    monkeypatch.setattr(new_cluster, "load", interrupt)
    coordctl(tmp_path, "init shop 10.0.0.1 --dir a/b", 1)
    assert not contents(tmp_path)


@pytest.mark.skipif(not shutil.which("git"), reason="git is not installed")
def test_git_ignores_exactly_the_secrets_and_only_their_owner_can_read_them(shop):
    environment = {"PATH": os.environ["PATH"]}
    subprocess.run(["git", "init", "-q"], cwd=shop, env=environment, check=True)
    listing = ["git", "ls-files", "--others", "--ignored", "--exclude-standard"]
    ignored = subprocess.check_output(listing, cwd=shop, env=environment, text=True).split()
    passwords = ("password", "app-password", "first.sql", "users.txt")
    secrets = {*shop.glob("certs/*.key"), *(shop / "services/db" / name for name in passwords)}
    secrets.add(shop / "dashboard-token")
    assert {shop / name for name in ignored} == secrets
    assert {path.stat().st_mode & 0o777 for path in secrets} == {0o600}


def test_a_service_is_appended_to_the_users_text(shop):
    config = shop / "cluster.toml"
    text = config.read_bytes().replace(b"\n", b"\r\n") + b"# mine, without a line end"
    config.write_bytes(text)
    words = ["sh", "-c", 'echo "$HOME" \\ ä\n\x7f', ""]
    quoted = " ".join(f"'{word}'" for word in words)
    output = coordctl(shop, f"service add job -o json --host n2 --host u@10.0.0.9 -- {quoted}")
    assert json.loads(output)["hosts"] == ["n2", "h1"]
    assert config.read_bytes().startswith(text + b"\r\n")
    *_, new = load(shop).hosts
    assert (new.ssh, [unit.name for unit in new.units]) == (
        "u@10.0.0.9",
        ["coord-agent@job.service"],
    )
    agent = tomllib.loads(new.units[0].files[0].content.decode())
    assert shlex.split(agent["process"]["command"]) == words


@pytest.mark.parametrize(
    ("arguments", "stop_signal"), [("-- celery", None), ("--port 81 -- /usr/sbin/nginx", "QUIT")]
)
def test_a_program_stops_in_its_own_way_within_a_planned_move(shop, arguments, stop_signal):
    coordctl(shop, f"service add job --host u@10.0.0.9 {arguments}")
    process = tomllib.loads(load(shop).hosts[-1].units[0].files[0].content.decode())["process"]
    group = tomllib.loads((shop / "cluster.toml").read_text())["group"][-1]
    assert (process["stop_mode"], process.get("stop_signal")) == ("main", stop_signal)
    assert int(process["stop_timeout"][:-1]) < int(group.get("release_timeout", "10s")[:-1])


@pytest.mark.parametrize(
    ("arguments", "message"),
    [
        (WEB, "already has a group"),
        ("../x -- true", "cannot name a service"),
        ("agent -- true", "cannot name a service"),
        ("x", "either a program"),
        ("x --database postgres -- true", "either a program"),
        ("x -- ./run", "absolute path"),
        ("x -- 'sleep 5'", "word of its own"),
        ("x --router 80 -- true", "add --port"),
        ("x --port 80 --http-check healthz -- true", "path of a URL"),
        ("x --port 80 --read-router 81 -- true", "needs --database"),
        ("x --port 80 --protocol grpc -- true", "add --router"),
        ("x --database mariadb --router 81 --protocol tcp", "leave out --protocol"),
        ("x --database mariadb --router 81 --pool-transactions", "needs --database postgres"),
        ("x --database postgres --read-router 81 --pool-transactions", "and --router"),
        ("x --database mariadb --router 81 --read-router 81", "both use port 81"),
        ("x --database mariadb --read-router 6433", "both use port 6433"),
        ("x --host n9 -- true", "there is no host"),
        ("x --host n1 --host n1 -- true", "listed twice"),
        ("x --host 10.0.0.2 -- true", "write --host n2"),
        ("x --database mysql --host 2001:db8::1", "cannot clone from an IPv6"),
        ("x --database postgres", "both use port 5432"),
        ("x --port 7101 -- true", "both use port 7101"),
        ("x --port 80 --router 80 -- true", "both use port 80"),
        ("x --virtual-ip 10.0.0.9 -- true", "ADDRESS/PREFIX"),
        ("x --virtual-ip 10.0.0.0/24 -- true", "cannot be a host's address"),
        ("x --virtual-ip 10.0.0.2/24 -- true", "belongs to a host"),
        ("x --virtual-ip 10.0.0.100/24 -- true", "belongs to web"),
    ],
)
def test_a_refused_service_changes_nothing(shop, arguments, message):
    before = contents(shop)
    assert message in coordctl(shop, f"service add {arguments}", 2)
    assert contents(shop) == before


@pytest.mark.parametrize("file", ["certs/x@n2.key", "services/x/hosts/n2/agent.toml"])
def test_a_service_replaces_no_file(shop, file):
    (shop / file).parent.mkdir(parents=True, exist_ok=True)
    (shop / file).write_text("mine")
    before = contents(shop)
    assert "already exists" in coordctl(shop, "service add x -- true", 2)
    assert contents(shop) == before


def test_a_service_needs_the_directory(tmp_path):
    assert "coordctl init" in coordctl(tmp_path, "service add x -- true", 2)


@pytest.mark.parametrize(
    ("arguments", "options"),
    [
        ("--database postgres", "postgres"),
        (
            "--database postgres --pool-transactions",
            "postgres --pgbouncer-config /etc/coord-x/pgbouncer.ini"
            " --auth-file /etc/coord-x/users.txt",
        ),
        ("--database mariadb", "mysql"),
        ("--database mysql", "mysql"),
        ("--protocol grpc -- true", "grpc"),
        ("--http-check / -- true", "http"),
        ("-- true", "tcp"),
    ],
)
def test_a_router_gets_the_services_protocol_and_pools_only_by_choice(shop, arguments, options):
    output = coordctl(shop, f"service add x --port 9000 --router 9001 {arguments}")
    router = load(shop).hosts[0].units[-1]
    assert f"--protocol {options}\n" in router.files[0].content.decode()
    agent = "".join(file.read_text() for file in shop.glob("services/x/agent.toml"))
    assert ('routers = ["10.0.0.1", "10.0.0.2"]' in agent) == ("mariadb" in arguments)
    pooled = "--pool" in arguments
    assert ("loses its session's state" in output) == pooled
    assert ("pgbouncer" in router.packages) == (shop / "services/x/users.txt").exists() == pooled


def test_a_read_port_is_shown_and_may_be_privileged(shop):
    output = coordctl(shop, "service add x --database mariadb --router 9001 --read-router 307")
    assert "only read connect to any of 10.0.0.1:307, 10.0.0.2:307." in output
    assert b"CAP_NET_BIND_SERVICE" in load(shop).hosts[0].units[-1].files[-2].content


def test_units_say_what_a_host_needs(shop):
    assert "Debian has no package" in coordctl(shop, "service add my --database mysql")
    node, web, db, mysql, router, reader = load(shop).hosts[0].units
    assert (node.name, node.ports) == ("coordd@n1.service", (7001, 7101, 7201))
    assert (web.member, web.programs, web.ports) == ("n1", ("gateway",), (8000,))
    assert "iputils-arping" in web.packages
    assert (db.database, db.user) == ("postgres", "coord-db")
    assert db.packages == ("postgresql", "libbpf1")
    assert (mysql.packages, mysql.programs) == (("libbpf1",), ("mysqld", "mysqladmin"))
    assert (router.database, router.ports) == ("postgres", (6432,))
    assert {"haproxy", "pgbouncer"} <= set(router.packages)
    assert (reader.name, reader.ports) == ("coord-router@db.read.service", (6433,))
    assert "pgbouncer" not in reader.packages
    assert {file.path for file in set(reader.files) - set(router.files)} == {
        "/etc/coord/routers/db.read.env",
        "/etc/systemd/system/coord-router@db.read.service.d/service.conf",
        "/etc/systemd/system/coord-router@db.read.service.d/coord-node-ports.conf",
    }
    drop_ins = {file.path: file for file in web.files if file.needs == "restart"}
    folder = "/etc/systemd/system/coord-agent@web.service.d"
    assert set(drop_ins) == {f"{folder}/service.conf", f"{folder}/virtual-ip.conf"}
    assert {(file.mode, file.group) for file in drop_ins.values()} == {(0o644, "root")}


def test_no_service_may_bind_a_port_of_the_node(shop):
    edit(shop / "cluster.toml", "10.0.0.1:7201", "10.0.0.1:7300")
    node, *others = load(shop).hosts[0].units
    assert not any(b"SocketBindDeny" in file.content for file in node.files)
    for unit in others:
        path = f"/etc/systemd/system/{unit.name}.d/coord-node-ports.conf"
        (file,) = (file for file in unit.files if file.path == path)
        assert re.findall(rb"\nSocketBindDeny=(.*)", file.content) == [b"7001", b"7101", b"7300"]
        assert file.needs == "reload"


def test_a_host_gets_only_its_own_keys_and_each_has_one_reader(shop):
    keys = {path.read_bytes(): path.stem for path in shop.glob("certs/*.key")}
    found = {
        keys[file.content]: (file.group, file.mode)
        for file in files_of(shop, "n1").values()
        if b"PRIVATE KEY" in file.content
    }
    groups = {
        "n1": "coord",
        "web@n1": "coord-web",
        "db@n1": "coord-db",
        "db.database@n1": "coord-db",
    }
    assert found == {name: (group, 0o640) for name, group in groups.items()}


def test_the_users_own_files_reach_the_right_hosts(shop):
    folder = shop / "services/web"
    (folder / "bin").mkdir()
    (folder / "bin/run").touch(0o755)
    (folder / "notes~").touch()
    certs.issue(shop / "certs", "www", hosts=["www.example"])
    shutil.copy(shop / "certs/www.key", folder / "hosts/n1")
    edit(shop / AGENT, '"gateway"', '"/etc/coord-web/bin/run"')
    first, second = files_of(shop, "n1"), files_of(shop, "n2")
    assert second["/etc/coord-web/bin/run"].mode == 0o750
    assert "/etc/coord-web/www.key" in first.keys() - second.keys()
    assert "/etc/coord-web/notes~" not in first
    assert load(shop).hosts[0].units[1].programs == ()


@pytest.mark.parametrize("owner", ["ca", "admin", "n1", "n2", "web@n2", "db@n1"])
def test_a_key_of_the_cluster_is_not_shipped_under_another_name(shop, owner):
    key = (shop / f"certs/{owner}.key").read_bytes()
    (shop / "services/web/hosts/n1/notes").write_bytes(b"text\n" + key.replace(b"\n", b"\r\n"))
    with pytest.raises(ConfigError, match=f"private key of .*{owner}.crt"):
        load(shop)


@pytest.mark.parametrize("how", ["link", "folder", "der", "appended", "shared", "former"])
def test_a_key_is_not_shipped_in_another_form(shop, how):
    own, key = shop / "services/web/hosts/n1/x", shop / "certs/ca.key"
    if how in ("link", "folder"):
        own.symlink_to(key if how == "link" else key.parent)
    elif how == "der":
        loaded = serialization.load_pem_private_key(key.read_bytes(), None)
        form = serialization.Encoding.DER, serialization.PrivateFormat.PKCS8
        own.write_bytes(loaded.private_bytes(*form, serialization.NoEncryption()))
    elif how == "appended":
        with (shop / "certs/ca.crt").open("ab") as file:
            file.write(key.read_bytes())
    elif how == "shared":
        shutil.copy(shop / "certs/admin.key", shop / "services/web")
        certs.renew(shop / "certs", "admin")
    else:
        shutil.copy(key, own)
        certs.rotate_authority(shop / "certs")
    with pytest.raises(ConfigError, match=r"private key|not a regular file"):
        load(shop)


@pytest.mark.parametrize(
    ("file", "old", "new", "message"),
    [
        ("deploy.toml", "hosts =", "host =", r"line \d+: service\[web\].host: unknown key"),
        ("deploy.toml", '"10.0.0.2"', '"-oProxyJump=x"', "must be a destination"),
        ("deploy.toml", '"10.0.0.2"', '"anna@10.0.0.1"', "another host is also"),
        ("deploy.toml", 'name = "n2"', 'name = "n3"', "node n2 of cluster.toml has no host"),
        ("deploy.toml", 'name = "web"', 'name = "../web"', "lower-case"),
        ("deploy.toml", '"postgresql"', '"postgresql-"', "not the name of a Debian package"),
        ("cluster.toml", "[storage]", "[storag]", "unknown key"),
        ("cluster.toml", "/var/lib/coord", "data", "cannot store its data"),
        ("cluster.toml", "certs/ca.crt", "/etc/coord/certs/ca.crt", "relative path in certs/"),
        ("cluster.toml", "10.0.0.2:7101", "10.0.0.9:7101", "but not 10.0.0.9"),
        ("cluster.toml", 'name = "web"', 'name = "other"', r"needs a \[\[group\]\]"),
        ("cluster.toml", 'name = "web@n1"', 'name = "other"', r"needs an \[\[access\]\]"),
        (AGENT, "drillable", "drilable", "did you mean 'drillable'"),
        (AGENT, "[member]", "[member", "is not TOML"),
        (AGENT, 'id = "n1"', 'id = "n2"', "both have the id 'n2'"),
        (AGENT, 'group = "web"', 'group = "db"', "name of the service"),
        ("services/db/agent.toml", '"on"', '"yes"', "is not one of"),
        ("services/db/agent.toml", "first.sql", "a.sql", "no .*services/db/a.sql"),
        ("services/db/hosts/n1/router.env", "*:6432", "6432", "has no host"),
        ("services/db/hosts/n1/read-router.env", "ROUTER_GROUP=db", "", "needs the line ROUTER_"),
        ("services/db/hosts/n1/router.env", "6432", "5432", "both use port 5432"),
        ("services/db/hosts/n1/router.env", "users.txt", "u.txt", "no .*services/db/u.txt"),
        ("services/web/agent.d/service.conf", "User=", "#User=", "can read the node's key"),
    ],
)
def test_a_wrong_edit_is_reported(shop, file, old, new, message):
    edit(shop / file, old, new)
    with pytest.raises(ConfigError, match=message):
        load(shop)


@pytest.mark.parametrize("name", ["n2", "web@n2", "admin"])
@pytest.mark.parametrize("fault", ["missing", "mismatched", "expired", "foreign"])
def test_an_unusable_certificate_is_reported(shop, monkeypatch, name, fault):
    folder = shop / "certs"
    if fault == "missing":
        (folder / f"{name}.key").unlink()
    elif fault == "mismatched":
        shutil.copy(folder / "n1.key", folder / f"{name}.key")
    elif fault == "expired":
        past = certs.current_time() - timedelta(days=2)
        monkeypatch.setattr(certs, "current_time", lambda: past)
        certs.renew(folder, name, days=1)
    else:
        certs.create_authority(shop / "other")
        shutil.copy(folder / f"{name}.crt", shop / "other")
        for path in certs.renew(shop / "other", name):
            shutil.copy(path, folder)
    with pytest.raises(ConfigError, match=f"certs/{name}"):
        load(shop)


def test_each_step_of_a_ca_rotation_changes_the_hosts_files(shop):
    trust = {"/etc/coord/certs/ca.crt", "/etc/coord-web/ca.crt"}
    pairs = {
        f"{stem}.{end}"
        for stem in ("/etc/coord/certs/n2", "/etc/coord-web/member")
        for end in ("crt", "key")
    }
    for step, expected in (("rotate", trust), ("renew --all", pairs), ("retire", trust)):
        before = files_of(shop, "n2")
        assert "coordctl deploy" in coordctl(shop, f"certs {step}")
        changed = [file for path, file in files_of(shop, "n2").items() if file != before[path]]
        assert {(file.path, file.needs) for file in changed} == {(p, "reload") for p in expected}


def test_a_manually_installed_cluster_needs_only_its_hosts(tmp_path):
    guide = (DOCS / "install-manually.md").read_text()
    config = re.search(r"```toml\n(# cluster.toml.*?)```", guide, re.S)[1]
    (tmp_path / "cluster.toml").write_text(config)
    for line in re.findall(r"(?m)^coordctl (certs .*)", guide):
        coordctl(tmp_path, line)
    hosts = (f'[[host]]\nname = "n{n}"\nssh = "ssh://10.0.0.{n}:22"\n' for n in (1, 2, 3))
    (tmp_path / "deploy.toml").write_text("".join(hosts))
    (tmp_path / "certs/ca.key").unlink()  # The guide says to keep it offline.
    installed = {path: file.content for path, file in files_of(tmp_path, "n3").items()}
    names = ("cluster.toml", "certs/ca.crt", "certs/n3.crt", "certs/n3.key")
    assert installed == {f"/etc/coord/{name}": (tmp_path / name).read_bytes() for name in names}


ROUTER, DROP_IN = "services/db/hosts/n1/router.env", "services/web/agent.d/service.conf"


@pytest.mark.parametrize(
    ("file", "old", "new", "message"),
    [
        (ROUTER, "users.txt\n", "users.txt  # pooled\n", "router.env:2: systemd would take"),
        (ROUTER, "COORD_CA", "export COORD_CA", "router.env:4: systemd would ignore"),
        (ROUTER, " --id", "\n --id", "router.env:3: systemd would ignore"),
        (ROUTER, " --id", " \\ \n --id", "router.env:2: remove the space"),
        (ROUTER, " --id", "\xa0--id", "router.env:2: replace"),
        (ROUTER, " --id", " --hold-timeout soon --id", "router.env:2: OPTIONS"),
        (ROUTER, " --id", " --ident", "router.env:2: OPTIONS"),
        (DROP_IN, "[Service]", "[service]", "service.conf:1: systemd expects"),
        (DROP_IN, "[Service]", "[Unit]", "needs a drop-in with User"),
        (DROP_IN, "\nGroup", " ; mine\nGroup", "service.conf:2: systemd would take"),
        (DROP_IN, "User=coord-web", 'User="coord-web"', "service.conf:2: remove the quotes"),
        ("services/db/pgbouncer.ini", "= require", '= "require"', "pgbouncer.ini:2: PgBouncer"),
        ("services/db/pgbouncer.ini", "client_tls_ssl", "CLIENT_TLS_SSL", "pgbouncer.ini:2"),
        ("services/db/first.sql", "\n", "\r", "first.sql:1: its lines end with CR"),
        ("certs/n1.key", "\n", "\r", "n1.key:1: its lines end with CR"),
        ("services/db/password", "\n", "\ufeff\n", "password must hold one line"),
        ("services/db/users.txt", '"db"', "db", "users.txt: line 1"),
        ("deploy.toml", '"10.0.0.2"', '"10.0.0.010"', "must be a destination"),
        ("deploy.toml", 'name = "web"', 'name = "deploy"', "not agent, router or deploy"),
    ],
)
def test_what_its_reader_would_misread_is_refused(shop, file, old, new, message):
    edit(shop / file, old, new)
    assert message in " ".join(coordctl(shop, "deploy --export ../files", code=2).split())


def test_an_environment_file_from_windows_is_corrected(shop):
    options = load(shop).hosts[0].units[-2].options
    text = (shop / ROUTER).read_text().split("\n", 1)[1].replace(" --id", " \\\n --id")
    (shop / ROUTER).write_text(text, "utf-8-sig", newline="\r\n")
    router = load(shop).hosts[0].units[-2]
    assert router.options == options
    assert router.files[0].content.startswith(b"OPTIONS=--listen *:6432 \\\n")


def test_only_the_files_that_a_program_may_read_restart_it(shop):
    for name in ("app.py", "hook"):
        (shop / "services/web" / name).touch()
    edit(shop / AGENT, "[process]", '[hooks]\non_promote = "sh /etc/coord-web/hook"\n[process]')
    files = files_of(shop, "n1").values()
    restarting = [f.path for f in files if f.needs == "restart" and "/etc/coord-" in f.path]
    assert restarting == ["/etc/coord-web/app.py"]


@pytest.mark.parametrize("newline", ["\n", "\r\n"])
def test_removing_the_only_service_leaves_the_files_as_without_it(tmp_path, newline):
    coordctl(tmp_path, "init shop 10.0.0.1")
    shop, timing = tmp_path / "shop", '\n# Slow hosts.\n[timing]\nlease_default = "9s"\n'
    cluster, hosts = shop / "cluster.toml", shop / "deploy.toml"
    expected = cluster.read_text() + timing, hosts.read_text()
    coordctl(shop, "service add web -- true")
    edit(cluster, "[[group]]", "# The site.\n[[ group ]]  # ours")
    cluster.write_text(cluster.read_text() + timing, newline=newline)
    remove_service(shop, "web")
    assert (cluster.read_text(), hosts.read_text()) == expected
    coordctl(shop, "service add web -- true")


@pytest.mark.parametrize("deleted", [False, True])
def test_a_database_that_is_added_again_has_the_passwords_of_its_data(tmp_path, deleted):
    coordctl(tmp_path, "init shop 192.0.2.11")
    shop, names = tmp_path / "shop", ("password", "app-password", "first.sql")
    coordctl(shop, "service add db --database postgres")
    if not deleted:
        (shop / "services/db/.last-primary").write_text("n1 3")
    kept = remove_service(shop, "db")
    output = coordctl(shop, "service add db --database postgres --router 6432 --pool-transactions")
    old, new = ({(top / "services/db" / n).read_text() for n in names} for top in (kept, shop))
    assert old & new == (set() if deleted else old)
    assert ("removed earlier" in output) != deleted
    assert (shop / "services/db/users.txt").read_text().split('"')[3] in "".join(new)


def test_a_database_that_is_added_again_has_the_settings_of_its_data(shop):
    edit(shop / "deploy.toml", '"auto"', '"18"')
    edit(shop / "deploy.toml", '"postgresql"', '"postgresql", "postgresql-18-cron"')
    edit(shop / "services/db/hosts/n1/agent.toml", '/data"', '/data-18"')
    edit(shop / "services/db/hosts/n1/agent.toml", "[]", '["work_mem=9MB"]')
    edit(shop / "services/db/agent.toml", "transaction=256", "transaction=512")
    (shop / "services/db/.last-primary").write_text("n1 3")
    remove_service(shop, "db")
    coordctl(shop, "service add db --database postgres")
    first, added = load(shop).units("db", "agent").values()
    assert (first.data, first.version, added.version) == ("/var/lib/coord-db/data-18", "18", "18")
    assert "postgresql-18-cron" in added.packages
    options = tomllib.loads(first.files[0].content.decode())["postgres"]["options"]
    assert options[-2:] == ["max_locks_per_transaction=512", "work_mem=9MB"]

"""A Python service's requirements, its copied packages, and the variables for its database."""

import io
import json
import os
import shutil
import zipfile
from base64 import urlsafe_b64encode
from contextlib import closing
from dataclasses import replace
from hashlib import sha256
from urllib.parse import urlsplit

import pytest
from cryptography.hazmat.primitives import serialization
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey
from psycopg.conninfo import conninfo_to_dict

import coord
from coord.deployment.databases.driver_settings import DriverTarget, postgres_url
from coord.deployment.editing.new_service import add_service
from coord.deployment.editing.service_texts import NewService
from coord.deployment.loading.directory import load
from coord.deployment.loading.systemd_files import read_environment
from coord.deployment.package import Package
from coord.deployment.planning.plan import UnitAction, plan_host
from coord.deployment.remote.ssh import HostError, SshConnection
from coord.deployment.remote.survey import Survey, take_survey
from coord.deployment.rollout.changes import HostChanges
from coord.deployment.rollout.stages.tasks import TaskRunner
from coord.deployment.rollout.steps import Rollout
from coord.errors import ConfigError
from tests.support.directories import BIN, coordctl, edit
from tests.support.ssh_hosts import Hosts

pytestmark = pytest.mark.slow

PACKAGE = Package("1", "digest", "", {})
FACTS = {"system": "debian 13", "systemd": "yes", "time": "0", "free": "9000"}
FACTS |= {"python": "3.13", "machine": "x86_64"}
ETC, LAUNCHER = "/etc/coord-web", "/opt/coord/services/web/python"
USES_ORDERS = "[Service]\nEnvironmentFile=/etc/coord-web/databases/orders.env\n"


class Shop:
    """It has the program `web`, and after it the database `orders`."""

    def __init__(self, directory):
        self.directory, self.folder = directory, directory / "services/web"

    def write(self, name, content):
        (self.folder / name).parent.mkdir(parents=True, exist_ok=True)
        (self.folder / name).write_bytes(
            content if isinstance(content, bytes) else content.encode()
        )

    def web(self, host=0):
        return [*load(self.directory).units("web", "agent").values()][host]

    def plan(self, **facts):
        return plan_host(
            load(self.directory).hosts[0], Survey({"host": FACTS, **facts}), PACKAGE, "", 0
        )

    def variables(self, host=0):
        (file,) = (one for one in self.web(host).files if one.path.endswith("orders.env"))
        (self.directory / "read.env").write_bytes(file.content)
        assert (file.mode, file.needs) == (0o640, "restart")
        return {key: one[0] for key, one in read_environment(self.directory / "read.env").items()}


@pytest.fixture(scope="module")
def template(tmp_path_factory):
    parent = tmp_path_factory.mktemp("template")
    coordctl(parent, "init shop 127.0.0.1")
    hosts = "--host n1 --host n2"
    coordctl(parent / "shop", f"service add web --sdk {hosts}=127.0.0.2 -- python3 -m web")
    coordctl(parent / "shop", f"service add orders --database postgres --router 6432 {hosts}")
    return parent / "shop"


@pytest.fixture
def shop(template, tmp_path):
    return Shop(shutil.copytree(template, tmp_path / "shop"))


def wheel(name, version, requires=""):
    content, info = io.BytesIO(), f"{name}-{version}.dist-info"
    with zipfile.ZipFile(content, "w") as archive:
        archive.writestr(f"{name}/__init__.py", f"VERSION = {version}")
        metadata = f"Metadata-Version: 2.1\nName: {name}\nVersion: {version}\n"
        archive.writestr(
            f"{info}/METADATA", metadata + (requires and f"Requires-Dist: {requires}\n")
        )
        archive.writestr(f"{info}/WHEEL", "Wheel-Version: 1.0\nRoot-Is-Purelib: true\n")
        archive.writestr(f"{info}/RECORD", "")
    return content.getvalue()


# ---- requirements ----


def test_without_the_key_the_requirements_are_only_copied(shop):
    assert shop.web().environment is None
    shop.write("requirements.txt", "greet\n")
    assert "install the requirements of web" in shop.plan().describe("1")
    edit(shop.directory / "deploy.toml", "requirements = true", "")
    assert shop.web().environment is None
    assert "write /etc/coord-web/requirements.txt" in shop.plan().describe("1")


def test_the_environment_changes_only_with_the_files_that_pip_reads(shop):
    read = {
        "requirements.txt": "-r lists/base.txt  # Not ./web.py\n./lib[fast]\ngreet\n",
        "lists/base.txt": "-c pins.txt\n-f wheels\ntool @ file:///etc/coord-web/vendor/tool.whl\n",
        **dict.fromkeys(("lists/pins.txt", "lib/a/b.py", "vendor/tool.whl", "lists/wheels/x"), ""),
    }
    for name, text in (read | dict.fromkeys(("web.py", "greet/x.py", "library"), "")).items():
        shop.write(name, text)
    first = shop.web().environment
    assert dict(first.sources).keys() == read.keys()
    assert f"file://{first.folder}/source/vendor/".encode() in dict(first.sources)["lists/base.txt"]
    shop.write("web.py", "new")
    assert shop.web().environment == first
    shop.write("lists/pins.txt", "greet<2")
    assert shop.web().environment.folder != first.folder


def test_a_new_python_gets_a_new_installation(shop):
    shop.write("requirements.txt", "greet\n")
    marker = shop.web().environment.marker
    for built_with, expected in (("3.13", False), ("3.11", True)):
        steps = shop.plan(text={marker: built_with}).steps
        assert any(step.install_requirements for step in steps) == expected


class Machine:
    """A host with the real pip, on which `web` runs."""

    def __init__(self, shop, hosts, connection):
        self.shop, self.hosts, self.connection = shop, hosts, connection
        versions = (("greet", 1, "coord"), ("greet", 2, ""), ("coord", 99, ""), ("grpc", 1, ""))
        versions += (("pymysql", 9, ""),)
        self.wheels = {f"wheels/{n}-{v}-py3-none-any.whl": wheel(n, v, r) for n, v, r in versions}

    def install(self, requirements):
        self.shop.write("requirements.txt", requirements)
        host = replace(self.connection.host, units=(self.shop.web(),))
        plan = plan_host(host, take_survey(self.connection, host), PACKAGE, "", 0)
        changes, (step,) = HostChanges(self.connection, plan, PACKAGE, self.wheels), plan.steps
        step.running = True
        changes.create_users()
        if step.install_requirements:
            changes.install_requirements(step)
        return changes, step

    def python(self, step, code):
        program = f"{step.unit.environment.folder}/bin/python3"
        return self.connection.call("run", program, "-Bc", code).split()

    def environments(self):
        folder = "/opt/coord/services/web"
        return {f"{folder}/{one.name}" for one in self.hosts.path("n1", folder).glob("*/")}

    def drivers(self, step, *folders):
        """The versions of psycopg and PyMySQL: that of a stand-in, `agent` or `None`."""
        code = f"""import coord.sync, coord.fencing.postgres, importlib.util, sys
sys.path += {folders}
sys.path_importer_cache.clear()
for name in ("psycopg", "pymysql"):
    module = importlib.util.find_spec(name) and __import__(name)
    print(module and ("agent" if module.__file__.startswith("{BIN.parent}") else module.VERSION))"""
        return self.python(step, code)


@pytest.fixture
def machine(shop, tmp_path, monkeypatch):
    if os.geteuid():
        pytest.skip("needs root, to create users on the host")
    monkeypatch.setenv("PATH", str(tmp_path), prepend=":")
    with (
        closing(Hosts(tmp_path, ["127.0.0.1"])) as hosts,
        closing(SshConnection(load(shop.directory).hosts[0], None)) as connection,
    ):
        python = hosts.path("n1", "/opt/coord/bin/python")
        python.parent.mkdir(parents=True)
        python.write_text(f'#!/bin/sh\nexec {BIN}/python "$@"\n')
        python.chmod(0o755)
        yield Machine(shop, hosts, connection)


@pytest.mark.needs("namespaces")
def test_pip_runs_as_the_service_and_a_failure_leaves_the_installed_version(machine):
    _, step = machine.install("greet==1\n")
    with pytest.raises(HostError, match=r"(?s)could not be installed.*coord>=99"):
        machine.install("greet==2\ncoord>=99\n")
    code = "import coord, greet, pathlib; print(greet.VERSION, coord.__file__"
    found = machine.python(step, f"{code}, pathlib.Path(greet.__file__).owner())")
    assert found == ["1", coord.__file__, "coord-web"]
    assert machine.environments() == {step.unit.environment.folder}
    assert not machine.hosts.path("n1", "/var/lib/coord-deploy/pending").exists()
    assert machine.drivers(step) == ["None", "None"]


@pytest.mark.extended
@pytest.mark.needs("namespaces")
def test_only_the_agents_copy_of_a_driver_is_hidden(machine, tmp_path):
    _, step = machine.install("coord[mariadb]\n")
    (tmp_path / "psycopg.py").write_text("VERSION = 7")
    assert machine.drivers(step, str(tmp_path)) == ["7", "9"]


@pytest.mark.parametrize("line", ["own_drivers = true", "own_drivers = false", ""])
def test_the_former_key_has_no_effect_and_only_an_environment_without_drivers_is_reused(shop, line):
    shop.write("requirements.txt", "greet\n")
    shop.write("agent.d/orders.conf", USES_ORDERS)
    assert "own_drivers" not in (shop.directory / "deploy.toml").read_text()
    without = shop.web()
    edit(shop.directory / "deploy.toml", 'name = "web"', f'name = "web"\n{line}')
    assert shop.web() == without
    assert without.environment.folder.endswith("/52c01056c44d850f")  # 0.7.0's, for true.


@pytest.mark.extended
@pytest.mark.needs("namespaces")
def test_the_previous_environment_stays_until_the_new_version_works(machine):
    _, old = machine.install("greet==1\n")
    machine.shop.write("vendor/greet-3-py3-none-any.whl", wheel("greet", 3))
    changes, new = machine.install("./vendor/greet-3-py3-none-any.whl\n")
    versions = [machine.python(one, "import greet; print(greet.VERSION)") for one in (old, new)]
    assert versions == [["1"], ["3"]]
    for step in (old, new):
        changes._place([file for file in step.unit.files if file.path == LAUNCHER])
    code = "import greet; print(greet.VERSION)"
    machine.connection.call("restore", LAUNCHER)
    assert machine.connection.call("run", LAUNCHER, "-Bc", code).split() == ["1"]
    changes._placed.clear()
    changes._place([file for file in new.unit.files if file.path == LAUNCHER])
    changes.finish(new)
    assert machine.connection.call("run", LAUNCHER, "-Bc", code).split() == ["3"]
    assert machine.environments() == {new.unit.environment.folder}


@pytest.mark.extended
@pytest.mark.needs("namespaces")
def test_an_environment_in_which_the_service_could_not_start_is_refused(machine):
    with pytest.raises(HostError, match="SDK does not work with these requirements"):
        machine.install("grpc\n")
    edit(machine.shop.folder / "hosts/n1/agent.toml", "python3 -m web", "absent-server web:app")
    with pytest.raises(HostError, match="there is no program absent-server"):
        machine.install("greet==2\n")


@pytest.mark.extended
@pytest.mark.needs("namespaces")
def test_an_export_has_a_command_that_installs_the_requirements(machine, tmp_path):
    machine.shop.write("greet-3-py3-none-any.whl", wheel("greet", 3))
    machine.shop.write("requirements.txt", "--no-index\ngreet-3-py3-none-any.whl\n")
    coordctl(machine.shop.directory, f"deploy --export {tmp_path}/export")
    host = tmp_path / "export/hosts/n1"
    (entry,) = json.loads((host / "host.json").read_text())["requirements"]
    machine.connection.call("create_user", "coord-web")
    machine.hosts.run("n1", "env", f"--chdir={host / entry['folder']}", *entry["command"])
    python = f"{machine.shop.web().environment.folder}/bin/python3"
    machine.hosts.run("n1", python, "-Bc", "import greet, coord.sync")


# ---- copied packages ----


@pytest.mark.parametrize(
    ("tags", "is_refused"),
    [
        (["cpython-313-x86_64-linux-gnu"], False),
        (["abi3"], False),
        (["cpython-311-x86_64-linux-gnu", "cpython-313-x86_64-linux-gnu"], False),
        (["cpython-311-x86_64-linux-gnu"], True),
        (["cpython-313-aarch64-linux-gnu"], True),
        (["cpython-313-darwin"], True),
    ],
)
def test_a_compiled_module_must_suit_the_host(shop, tags, is_refused):
    for tag in tags:
        shop.write(f"fast/_speedups.{tag}.so", "")
    assert any("was built for" in problem for problem in shop.plan().problems) == is_refused


def test_an_unsuitable_module_that_the_host_has_already_blocks_no_deployment(shop):
    name = "_speedups.cpython-311-x86_64-linux-gnu.so"
    shop.write(name, "")
    plan = shop.plan(file={f"/etc/coord-web/{name}": f"{sha256().hexdigest()} 640 root coord-web"})
    assert not plan.problems
    assert any("was built for Python 3.11" in note for note in plan.notes)


def test_a_package_may_bring_its_test_key_but_none_of_the_cluster(shop):
    def install(key):
        digest = urlsafe_b64encode(sha256(key).digest()).decode().rstrip("=")
        shop.write("server/test/test.key", key)
        shop.write("server-1.dist-info/RECORD", f"server/test/test.key,sha256={digest},1\n")

    def new_key():
        form = serialization.Encoding.PEM, serialization.PrivateFormat.PKCS8
        return Ed25519PrivateKey.generate().private_bytes(*form, serialization.NoEncryption())

    install(new_key())
    assert any(file.path.endswith("test.key") for file in shop.web().files)
    shop.write("server/test/test.key", new_key())
    with pytest.raises(ConfigError, match="contains a private key"):
        shop.web()
    install((shop.directory / "certs/ca.key").read_bytes())
    with pytest.raises(ConfigError, match="contains the private key of"):
        shop.web()


def test_the_plan_summarizes_folders_and_still_names_the_program(shop):
    shop.write("web.py", "")
    for packages, line in ((1, "5 files in /etc/coord-web/p0/"), (30, "150 files in subfolders")):
        for number in range(5 * packages):
            shop.write(f"p{number // 5}/m{number}.py", "")
        lines = [one for one in shop.plan().describe("1") if "/etc/coord-web/" in one]
        assert len(lines) == 5
        assert "write /etc/coord-web/web.py" in lines
        assert lines[-1].startswith(f"write {line}")


# ---- a database's variables ----


def test_a_program_gets_its_own_router_first_and_follows_the_password(shop):
    shop.write("agent.d/orders.conf", USES_ORDERS)
    for password in ("first", "a b'\"$x\\#@/%"):
        (shop.directory / "services/orders/app-password").write_text(f"{password}\n")
        variables = shop.variables(host=1)
        login = conninfo_to_dict(variables["DATABASE_URL"])
        assert login["password"] == variables["ORDERS_PASSWORD"] == password
        url = variables["DATABASE_URL"]
        # Django's settings take these two from Python's parser, and prefer them to the query.
        assert (urlsplit(url).hostname, urlsplit(url).port) == ("127.0.0.2,127.0.0.1", 6432)
        engine = pytest.importorskip("sqlalchemy").create_engine(url)
        arguments = engine.dialect.create_connect_args(engine.url)[1]
        assert {key: arguments[key] for key in login} == login
    assert shop.web(1).notes == ()
    assert login["host"] == variables["ORDERS_HOST"] == "127.0.0.2,127.0.0.1"
    assert login["sslrootcert"] == variables["ORDERS_CA"] == "/etc/coord-web/ca.crt"
    assert (login["sslmode"], login["port"]) == ("verify-full", "6432,6432")


@pytest.mark.parametrize("second", [("fd00::2", 5432), ("b", 5433)])
def test_addresses_that_django_would_misread_are_only_in_the_query(second):
    url = postgres_url(DriverTarget("orders", [("a", 5432), second], None, True, False, ""))
    assert urlsplit(url).netloc == "orders@"
    login = conninfo_to_dict(url)
    assert (login["host"], login["port"]) == (f"a,{second[0]}", f"5432,{second[1]}")


@pytest.mark.parametrize(
    ("database", "hosts", "virtual_ip", "told"),
    [
        ("mariadb", ["n2", "n3=127.0.0.3"], "", "only the address of the router on n2"),
        ("mariadb", ["n2", "n3=127.0.0.3"], "192.0.2.100/24", ""),
        ("postgres", ["n2", "n3=127.0.0.3"], "", ""),
        ("postgres", ["n2"], "", "while n2 is down, which is that database's only host"),
    ],
)
def test_an_address_that_depends_on_one_other_host_is_named(
    shop, database, hosts, virtual_ip, told
):
    service = NewService(name="stock", database=database, port=7, router=8, virtual_ip=virtual_ip)
    add_service(shop.directory, service, hosts)
    shop.write("agent.d/stock.conf", USES_ORDERS.replace("orders", "stock"))
    warnings = coordctl(shop.directory, "deploy --export ../files --host n1").splitlines()[:-1]
    assert [told in warning for warning in warnings] == [True] * bool(told)
    assert shop.web(1).notes == ()
    (file,) = (one for one in shop.web().files if one.path.endswith("stock.env"))
    is_list = database == "postgres" and len(hosts) > 1
    assert (b"/stock?host=" in file.content) == is_list


@pytest.mark.parametrize("name", ["absent", "web"])
def test_only_a_database_has_variables(shop, name):
    shop.write("agent.d/orders.conf", USES_ORDERS.replace("orders", name))
    with pytest.raises(ConfigError, match=f"has no database '{name}'"):
        shop.web()


def test_a_database_is_not_removed_while_a_program_uses_it(shop):
    shop.write("agent.d/orders.conf", USES_ORDERS)
    assert "web uses orders" in coordctl(shop.directory, "service remove orders --yes", code=2)


def rollout_of(shop, *written, running=True):
    """For hosts that lack only the files with these names."""
    hosts = []
    for host in load(shop.directory).hosts:
        plan = plan_host(host, Survey({"host": FACTS}), PACKAGE, "", 0)
        for step in plan.steps:
            step.running, step.enable = running, False
            step.write = [file for file in step.write if file.path.endswith(written)]
            step.action = UnitAction.RESTART if step.unit.group == "web" else UnitAction.RELOAD
            if step.unit.kind != "agent":
                step.action = UnitAction.NONE
        hosts.append(HostChanges(None, plan, PACKAGE, {}))
    return Rollout(TaskRunner(None, hosts, None), None, yes=True)


@pytest.mark.parametrize(
    ("running", "users", "order"),
    [
        (False, (), ["agent orders", "router orders", "agent web"]),
        (True, (), ["agent web", "agent orders", "router orders"]),
        (True, ("users.txt",), ["router orders", "agent web", "agent orders"]),
    ],
)
def test_a_database_is_deployed_before_its_programs_unless_they_need_a_new_password(
    shop, running, users, order
):
    shop.write("agent.d/orders.conf", USES_ORDERS)
    (shop.directory / "services/orders/users.txt").touch()
    batches = rollout_of(shop, "app-password", "orders.env", *users, running=running)._batches()
    units = (task.step.unit for batch in batches for task in batch)
    assert [*dict.fromkeys(f"{unit.kind} {unit.group}" for unit in units)] == order


@pytest.mark.parametrize("other_change", [(), ("web.py",)])
def test_standbys_restart_together_only_if_nothing_but_the_password_changes(shop, other_change):
    shop.write("agent.d/orders.conf", USES_ORDERS)
    shop.write("web.py", "")
    rollout = rollout_of(shop, "app-password", "orders.env", *other_change)
    steps = [step for _, step in rollout._runner.tasks if step.unit.group == "web"]
    assert {*map(rollout._passwords.needs_only_password, steps)} == {not other_change}

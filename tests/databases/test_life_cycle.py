"""The commands of the maintenance guides, on a deployed cluster with a database."""

import os
import re
import shlex
import shutil
import signal
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager
from functools import cache, partial
from pathlib import Path

import psycopg
import pytest

from coord.daemon.local import _reserve_ports
from coord.deployment import package
from coord.deployment.directory.edits import all_or_nothing
from coord.deployment.remote.database import RemoteDatabase
from coord.deployment.remote.ssh import HostError, SshConnection
from coord.deployment.rollout import databases
from coord.deployment.rollout.stages import delays
from tests.support import pki
from tests.support.databases.restore import LEAKED
from tests.support.directories import (
    BIN,
    ReleasedPrograms,
    coordctl,
    edit,
    released_directory,
    tolerate_delays,
)
from tests.support.ssh_hosts import Hosts, separate
from tools import polling
from tools.harness.databases import SQL_ERRORS, wait_for

pytestmark = [
    pytest.mark.slow,
    pytest.mark.life_cycle,
    pytest.mark.needs("namespaces"),
    pytest.mark.skipif(os.geteuid() != 0, reason="creates users on the hosts"),
]

ADDRESSES = "127.0.0.1 127.0.0.2 127.0.0.3"
POSTGRES = pytest.mark.databases("postgres")
REFUSED_LOGIN = "password authentication failed|Access denied"


class Site:
    """The service `orders` runs on n1 and n2."""

    def __init__(self, cluster, hosts, first_port):
        self.cluster, self.hosts, self.first_port = cluster, hosts, first_port
        self.directory = cluster.dir / "shop"
        self.servers = {"n1": cluster.a, "n2": cluster.b}

    def deploy(self, *, released=False, one_node=False, strict=False):
        cluster = self.cluster
        options = f"--database {cluster.database} --host n1 --host n2 --port 9"
        if released:
            released_directory(cluster.dir, ADDRESSES, options)
        elif one_node:
            coordctl(cluster.dir, "init shop 127.0.0.1")
            self.run(f"service add orders {options.replace('n2', 'n2=127.0.0.2')}")
        else:
            coordctl(cluster.dir, f"init shop {ADDRESSES}")
            self.run(f"service add orders {options}")
        tolerate_delays(self.directory)
        separate(self.directory, self.first_port)
        self.separate_servers()
        if strict:
            edit(self.directory / "services/orders/agent.toml", 'nous = "on"', 'nous = "strict"')
        self.output = self.run("deploy")
        self.sql("CREATE TABLE t (n int PRIMARY KEY)", tls=not released)
        self.sql("INSERT INTO t VALUES (1)", tls=not released)

    def separate_servers(self):
        cluster = self.cluster
        for name, server in self.servers.items():
            file = self.directory / f"services/orders/hosts/{name}/agent.toml"
            edit(file, ':9"', f':{server.port}"')
            if "/data-" in file.read_text():  # It was added again over its data.
                continue
            edit(file, '/data"', f'/data-{server.port}"')
            if cluster.database == "mysql":
                edit(file, "[mysql]", f'[mysql]\nprograms = "{cluster.bin}"')

    def add_again(self):
        self.run(
            f"service add orders --database {self.cluster.database} --host n1 --host n2 --port 9"
        )
        separate(self.directory / "services", self.first_port)
        self.separate_servers()
        for file in self.directory.rglob("agent.toml"):  # No member serves alone then.
            file.write_text(file.read_text().replace('nous = "on"', 'nous = "strict"'))
        self.run("deploy")

    def run(self, line, code=0):
        print(f"$ coordctl {line}")
        print(output := coordctl(self.directory, line, code))
        return output

    def shell(self, commands):
        line = f"PATH={Path(sys.executable).parent}:$PATH\n{commands}"
        return subprocess.check_output(["sh", "-ec", line], cwd=self.directory, text=True)

    def secret(self, name="app-password"):
        return (self.directory / "services/orders" / name).read_text().strip()

    def sql(self, statement, *, tls=True, on="", **other):
        ca, login = (
            str(self.directory / "certs/ca.crt"),
            {"user": "orders", "password": self.secret()},
        )
        if self.cluster.database == "postgres":
            login |= {
                "dbname": "orders",
                "sslrootcert": ca,
                "sslmode": "verify-full" if tls else "disable",
            }
        else:
            login |= {"database": "orders", "ssl": {"ca": ca} if tls else None}
        primary = self.servers[on or coordctl(self.directory, "role orders").strip()]
        with primary.connect(**login | other) as connection, connection.cursor() as cursor:
            cursor.execute(statement)
            return cursor.description and [row[0] for row in cursor.fetchall()]

    def as_agent(self, password):
        """The arguments of `sql` for the agents' account."""
        cert, key = (str(self.directory / f"certs/orders@n1.{end}") for end in ("crt", "key"))
        if self.cluster.database == "postgres":
            return {"user": "coord", "password": password, "sslcert": cert, "sslkey": key}
        return {"user": "coord", "password": password, "ssl": {"cert": cert, "key": key}}

    def eventually(self, line):
        return polling.wait_for(lambda: self.run(line), ignoring=AssertionError, interval_s=1)

    def assert_replicates(self):
        self.sql("INSERT INTO t VALUES (2)")
        self.eventually("switchover orders")
        assert self.sql("SELECT n FROM t ORDER BY n") == [1, 2]


@pytest.fixture
def site(make_cluster, monkeypatch):
    cluster = make_cluster(node=False)
    monkeypatch.setenv("PATH", str(cluster.dir), prepend=":")
    monkeypatch.setattr(delays, "REPORT_S", 1)
    monkeypatch.setattr(delays, "CHECKS_S", 1)
    monkeypatch.setattr(package, "build_package", cache(package.build_package))
    hosts = Hosts(cluster.dir, ADDRESSES.split())
    reservation, first = _reserve_ports()
    with reservation:
        yield Site(cluster, hosts, first)
        for name in hosts.holders:
            for log in hosts.path(name, "/run/units").glob("coord-agent*.log"):
                shutil.copy(log, cluster.dir / f"{name}.log")
        hosts.close()


@pytest.mark.parametrize("state", ["healthy", "damaged"])
def test_a_standby_is_cloned_again(site, state):
    site.deploy()
    primary = site.run("role orders").strip()
    [standby] = site.servers.keys() - {primary}
    data = site.hosts.path(standby, f"/var/lib/coord-orders/data-{site.servers[standby].port}")
    assert "is the primary" in site.run(f"member reinit orders {primary} --yes", 3)
    assert "Nothing was done" in site.run(f"member reinit orders {standby}", 1)
    if state == "damaged":
        [needed] = [*data.glob("global/pg_control"), *data.glob("ibdata1")]
        [pid_file] = data.glob("*.pid")
        needed.unlink()
        os.kill(int(pid_file.read_text().split()[0]), signal.SIGKILL)
        wait_for(lambda: "streaming" not in site.run("member list orders"))
    assert "has a new copy" in site.run(f"member reinit orders {standby} --yes")
    assert len(list(data.parent.glob(f"{data.name}.coord/replaced/*-data-*Z"))) == 1
    site.assert_replicates()


def test_a_database_outlives_the_loss_of_a_majority(site):
    site.deploy()
    if site.run("role orders").strip() == "n1":
        site.eventually("switchover orders")
    known_to_lost_hosts = site.secret("password")
    site.hosts.close("n2", "n3")
    for name in ("n2", "n3"):
        site.hosts.add(name, f"127.0.0.{name[1]}")
    line = "restore-cluster --lost n2 --lost n3 --yes"
    restore = partial(coordctl, site.directory, line, typed="n2 n3")
    print(output := polling.wait_for(restore, ignoring=AssertionError))
    assert re.search(r"(?m)^n1 .* \d+ +live\nn2 +\d+ .* - +new host", output)
    assert "service password orders agents" in " ".join(output.split())
    site.run("failover orders --to n1 --yes")
    site.run("deploy")
    site.assert_replicates()
    with pytest.raises(SQL_ERRORS, match=REFUSED_LOGIN):
        site.sql("SELECT 1", **site.as_agent(known_to_lost_hosts))
    site.run("service password orders agents")
    site.sql("SELECT 1", **site.as_agent(site.secret("password")))


@pytest.mark.parametrize("version", ["0.2.0", "0.4.0", "0.6.0"])
def test_an_older_release_is_replaced_after_a_full_stop_with_a_host_left_down(site, version):
    old, hosts = ReleasedPrograms(version, site.cluster.dir / "old"), site.hosts
    old.coordctl(site.cluster.dir, f"init shop {ADDRESSES}")
    options = f"--database {site.cluster.database} --host n1 --host n2 --port 9"
    old.coordctl(site.directory, f"service add orders {options}")
    tolerate_delays(site.directory)
    separate(site.directory, site.first_port)
    site.separate_servers()
    hosts.offer(old.folder)
    old.coordctl(site.directory, "deploy")
    primary, tls = site.run("role orders").strip(), version != "0.2.0"
    site.sql("CREATE TABLE t AS SELECT 1 AS n", tls=tls)
    [standby] = site.servers.keys() - {primary}
    for host in (standby, primary):
        hosts.systemctl(host, "stop", "coord-agent@orders.service")
    for host in hosts.holders:
        hosts.systemctl(host, "stop", f"coordd@{host}.service")

    hosts.offer(BIN)
    site.run(f"deploy --host {primary} --host n3")
    site.sql("INSERT INTO t VALUES (2)", tls=tls)
    site.run("deploy")
    site.eventually("switchover orders")
    assert site.sql("SELECT n FROM t ORDER BY n", tls=tls) == [1, 2]


def test_a_released_directory_catches_up(site):
    site.deploy(released=True)
    superuser = {"user": "coord", "password": site.secret("password")}
    assert site.sql("SELECT 1", tls=False, **superuser) == [1]
    site.run("service secure orders --yes")
    for login in ({"tls": False}, superuser):
        with pytest.raises(SQL_ERRORS, match=r"no encryption|certificate|insecure|Access denied"):
            site.sql("SELECT 1", **login)
    site.assert_replicates()


def test_a_released_directory_takes_the_options_that_deploy_names(site):
    site.deploy(released=True)
    kind, sql = site.cluster.database, partial(site.sql, tls=False)
    unchanged = "SELECT pg_postmaster_start_time()"
    if kind != "postgres":
        unchanged = "SELECT CONCAT(@@server_id, @@collation_database)"
    before = sql(unchanged)
    options = re.findall(r'add "(.*?)" to `options`', " ".join(site.output.split()))
    for file in site.directory.glob("services/orders/hosts/*/agent.toml"):
        with all_or_nothing() as edits, edits.document(file) as agent:
            agent[kind].setdefault("options", []).extend(options)
    assert "lacks an option" not in site.run("deploy")
    if kind == "postgres":
        wait_for(lambda: sql("SHOW log_line_prefix") == ["%m [%p] %q%u@%d "])
    else:
        wait_for(lambda: sql("SELECT @@log_bin_trust_function_creators") == [1])
        sql("CREATE TRIGGER g BEFORE INSERT ON t FOR EACH ROW SET NEW.n = 2")
        assert sql("SELECT @@character_set_server") == ["utf8mb4"]
    assert sql(unchanged) == before


def wait_until_locked_out(site, *names):
    def locked_out():
        status = coordctl(site.directory, "status -o json")
        return all(f"{name}: the agent cannot log in" in status for name in names)

    polling.wait_for(locked_out, interval_s=1)


def test_a_deployment_replaces_certificates_that_admit_no_login(site):
    site.deploy()
    primary = site.run("role orders").strip()
    if site.cluster.database == "mysql":  # It loads only a certificate that is still valid.
        ca = pki.load_authority(site.directory / "certs")
        expired = pki.leaf(ca, hosts=ADDRESSES.split(), days=(-2, 20 / 86400))
    else:
        expired = pki.leaf(pki.authority("ca"), days=(-2, -1))
    site.hosts.path(primary, "/etc/coord-orders/database.crt").write_bytes(expired.pem)
    site.hosts.path(primary, "/etc/coord-orders/database.key").write_bytes(expired.key)
    site.hosts.systemctl(primary, "reload", "coord-agent@orders.service")
    wait_until_locked_out(site, primary)
    (standby,) = site.servers.keys() - {primary}
    site.hosts.systemctl(standby, "restart", "coord-agent@orders.service")  # It stays disconnected.
    site.run("certs renew --all")
    site.run("deploy")
    assert site.run("role orders").strip() == primary
    site.assert_replicates()


def test_a_deployment_follows_a_password_that_was_changed_by_hand(site):
    site.deploy()
    change = "USER coord IDENTIFIED BY"
    if site.cluster.database == "postgres":
        change = "ROLE coord PASSWORD"
    site.sql(f"ALTER {change} 'by-hand'", **site.as_agent(site.secret("password")))
    wait_until_locked_out(site, *site.servers)
    assert "stays primary" in " ".join(site.run("switchover orders", 3).split())
    (site.directory / "services/orders/password").write_text("by-hand\n")
    site.run("deploy")
    site.assert_replicates()


def test_passwords_change_and_a_backup_is_restored(site, monkeypatch):
    def deploy_hosts(*arguments, real=databases.deploy_hosts, **options):
        if site.cluster.database != "postgres":  # They take both passwords meanwhile.
            for password in (before[0], site.secret()):
                site.sql("SELECT 1", password=password)
        return real(*arguments, **options)

    monkeypatch.setattr(databases, "deploy_hosts", deploy_hosts)
    site.deploy()
    before = site.secret(), site.secret("password")
    site.sql("CREATE TABLE big AS SELECT repeat('x', 9000000) AS filler")
    site.run("service backup orders monday.dump")
    site.run("service password orders agents")
    site.run("service password orders application")
    assert not {site.secret(), *site.secret("password").split()} & set(before)
    with pytest.raises(SQL_ERRORS):
        site.sql("SELECT 1", password=before[0])
    file, current = site.directory / "services/orders/password", site.secret("password")
    edit(file, current, before[1])
    assert "earlier password" in " ".join(site.run("deploy", 1).split())

    site.sql("ALTER TABLE t RENAME TO later")
    (site.directory / "cut.dump").write_bytes((site.directory / "monday.dump").read_bytes()[:-500])
    site.run(
        "service restore orders cut.dump --yes", 1 if site.cluster.database == "postgres" else 2
    )
    assert site.sql("SELECT n FROM later") == [1]
    site.run("service restore orders monday.dump --yes")
    with pytest.raises(SQL_ERRORS, match="later"):
        site.sql("SELECT n FROM later")
    assert site.sql("SELECT length(filler) FROM big") == [9_000_000]
    assert b"later" in (site.directory / "orders-before-restore-1.dump").read_bytes()
    site.assert_replicates()


@pytest.mark.parametrize("account", ["application", "agents"])
def test_a_change_of_a_password_continues_after_each_interruption(site, monkeypatch, account):
    site.deploy()
    name = "password" if account == "agents" else "app-password"
    old, seen, broken = site.secret(name), set(), set()

    def break_after(method, is_change):
        def call(connection, *arguments, real=getattr(SshConnection, method), **options):
            result, step = real(connection, *arguments, **options), (method, site.secret(name))
            if is_change(arguments) and step not in broken:
                broken.add(step)
                raise HostError("broken")
            return result

        monkeypatch.setattr(SshConnection, method, call)

    break_after("call", lambda arguments: arguments[0] == "place")
    break_after("stream", lambda arguments: arguments[0] == "sql")
    line = f"service password orders {account}"
    while "The new password is in" not in (output := site.run(line, None)):
        assert output.splitlines()[-1] == f"next:  coordctl {line}"
        assert "broken" in output
        seen.update(site.secret(name).split())
    assert seen - {old} == {site.secret(name)}
    login = site.as_agent if account == "agents" else lambda password: {"password": password}
    site.sql("SELECT 1", **login(site.secret(name)))
    with pytest.raises(SQL_ERRORS, match=REFUSED_LOGIN):
        site.sql("SELECT 1", **login(old))
    site.assert_replicates()


@pytest.mark.databases("mariadb")
def test_a_deployment_ends_the_old_password_only_once_every_program_has_the_new(site, monkeypatch):
    del site.servers["n2"]  # With a standby, programs would need a router.
    coordctl(site.cluster.dir, "init shop 127.0.0.1")
    site.run("service add orders --database mariadb --port 9")
    (drop_ins := site.directory / "services/web/agent.d").mkdir(parents=True)
    uses = "[Service]\nEnvironmentFile=/etc/coord-web/databases/orders.env\n"
    (drop_ins / "orders.conf").write_text(uses)
    site.run("service add web --host n1 --host n2=127.0.0.2 -- sleep 600")
    tolerate_delays(site.directory)
    separate(site.directory, site.first_port)
    site.separate_servers()
    site.run("deploy")
    old, primary, real = site.secret(), site.run("role web").strip(), SshConnection.call
    (standby,) = {"n1", "n2"} - {primary}

    def call(connection, *arguments, **options):
        if connection.host.name == primary and "restart" in arguments:
            raise HostError("broken")
        return real(connection, *arguments, **options)

    with monkeypatch.context() as broken:
        broken.setattr(SshConnection, "call", call)
        for line in ("service password orders application", "deploy"):
            assert "broken" in site.run(line, 1)
        site.run(f"deploy --host {standby}")
    site.sql("SELECT 1", password=old)
    site.hosts.take_calls()
    site.run("deploy")
    assert site.hosts.take_calls("restart") == [f"{primary} restart coord-agent@web.service"]
    site.sql("SELECT 1")
    with pytest.raises(SQL_ERRORS, match=REFUSED_LOGIN):
        site.sql("SELECT 1", password=old)


def test_a_lost_directory_is_recovered_with_a_new_ca(site):
    site.deploy()
    password, primary = site.secret(), site.run("role orders")
    shutil.rmtree(site.directory)
    coordctl(site.cluster.dir, "recover shop 127.0.0.3")
    site.run("certs retire")
    site.run("deploy")
    assert (site.secret(), site.run("role orders")) == (password, primary)
    site.assert_replicates()


@POSTGRES
def test_a_lost_host_is_replaced_at_another_address(site):
    site.deploy()
    assert "still runs" in site.run("replace-host n2", 1)
    site.hosts.close("n2")
    text = re.search(r"postgresql://\S+", site.output)[0]
    wait_for(lambda: psycopg.connect(text, password=site.secret())).close()
    site.hosts.add("n2", "127.0.0.4")
    site.hosts.cut_at("check")  # The new node runs by then.
    wait_for(lambda: "no connection" in site.run("replace-host n2 127.0.0.4", 1), timeout=300)
    site.hosts.filter_input("")
    site.run("replace-host n2 127.0.0.4")
    assert "still runs" in site.run("replace-host n2 127.0.0.4", 1)
    assert not re.search(r"127\.0\.0\.2|member_lost", site.run("status -o json"))
    site.assert_replicates()


@POSTGRES
def test_a_rebuilt_host_without_a_node_is_replaced_and_not_deployed(site):
    site.deploy(one_node=True)
    if site.run("role orders").strip() == "n2":
        site.eventually("switchover orders")
    site.run("uninstall --yes")
    site.run("deploy")
    before = site.secret("password")
    site.hosts.close("n2")
    site.hosts.add("n2", "127.0.0.2")
    assert "coordctl replace-host n2" in site.run("deploy", 1)
    site.eventually("replace-host n2")
    assert before not in site.secret("password")
    site.assert_replicates()


def suspend(site, name):
    """Stops the host's processes, whose connections stay open. Returns a function to resume."""
    site.hosts.systemctl(name, "stop", f"coordd@{name}.service")  # Its successor needs the ports.
    site.hosts.signal(name, signal.SIGSTOP)
    (site.hosts.folder / f"127.0.0.{name[1]}").unlink()
    return partial(site.hosts.signal, name, signal.SIGCONT)


def test_a_replaced_standby_confirms_no_commit_when_it_returns(site):
    site.deploy(strict=True)
    if site.run("role orders").strip() == "n2":
        site.eventually("switchover orders")
        wait_for(lambda: "streaming" in site.run("member list orders"))
    resume = suspend(site, "n2")
    site.hosts.add("new", "127.0.0.4")
    # The two machines share their ports and a process table.
    file, site.servers["n2"] = (
        site.directory / "services/orders/hosts/n2/agent.toml",
        site.cluster.c,
    )
    file.write_text(file.read_text().replace(str(site.cluster.b.port), str(site.cluster.c.port)))
    edit(file, "/n2-", "/new-")
    assert "warning" not in site.eventually("replace-host n2 127.0.0.4")
    site.hosts.systemctl("new", "stop", "coord-agent@orders.service")
    log = site.hosts.path("n2", "/run/units/coord-agent@orders.service.log")
    log.write_text("")
    resume()
    with ThreadPoolExecutor() as pool:
        commit = pool.submit(site.sql, "INSERT INTO t VALUES (7)", on="n1")
        wait_for(lambda: commit.done() or re.search(REFUSED_LOGIN, log.read_text()))
        is_confirmed_by_the_former_machine = commit.done()
        site.hosts.systemctl("new", "restart", "coord-agent@orders.service")
        commit.result()
    assert not is_confirmed_by_the_former_machine
    site.eventually("switchover orders")
    assert site.sql("SELECT n FROM t ORDER BY n") == [1, 7]


@pytest.mark.parametrize("state", ["running", "lost"])
def test_only_the_removal_of_a_lost_host_changes_the_password(site, state):
    site.deploy()
    before = site.secret("password")
    if site.run("role orders").strip() == "n2":
        site.eventually("switchover orders")
    resume = suspend(site, "n2") if state == "lost" else None
    if resume:  # A server that still listens is refused.
        polling.wait_for(lambda: "still answers" in site.run("remove-host n2 --yes", 1))
        site.run("member remove orders n2")
    assert "warning" not in site.eventually("remove-host n2 --yes")
    assert (site.secret("password") == before) == (state == "running")
    assert len(site.secret("password").split()) == 1
    if resume:
        log = site.hosts.path("n2", "/run/units/coord-agent@orders.service.log")
        resume()
        wait_for(lambda: re.search(REFUSED_LOGIN, log.read_text()))
    site.sql("INSERT INTO t VALUES (2)")


@POSTGRES
def test_a_lost_member_blocks_no_deployment_and_stays_until_it_is_removed(site):
    site.deploy()
    site.hosts.close("n2")
    wait_for(lambda: re.search(r"orders: n2 .*n1 +\S+ +primary +serving", site.run("status"), re.S))
    site.eventually("deploy --host n1 --host n3")
    site.eventually("node remove n2")
    with all_or_nothing() as edits:
        with edits.document(site.directory / "cluster.toml") as file:
            del file["node"][1]
        with edits.document(site.directory / "deploy.toml") as file:
            del file["host"][1]
            file["service"][0]["hosts"] = ["n1"]
    site.run("deploy")
    assert "member_lost" in site.run("status -o json")
    site.run("member remove orders n2")
    assert "orders/n2" not in site.run("status")
    site.sql("INSERT INTO t VALUES (2)")


@POSTGRES
def test_data_outlast_an_uninstall_and_are_deleted_only_on_request(site):
    site.deploy()
    assert re.search(r'version = "\d+"', (site.directory / "deploy.toml").read_text())
    site.run("uninstall", 1)
    assert "still runs" in site.run("uninstall --host n1 --yes", 1)
    site.run("uninstall --yes")
    root = site.hosts.path("n1", "/")
    assert not [
        *root.glob("etc/coord*"),
        *root.glob("opt/coord"),
        *root.glob("etc/systemd/*/coord*"),
    ]
    site.run("deploy")
    site.assert_replicates()

    password = site.secret()
    site.run("service remove orders --delete-data --yes")
    assert "orders" not in site.run("group list") + (root / "etc/coord/cluster.toml").read_text()
    assert not [*root.glob("etc/coord-orders"), *root.glob("var/lib/coord-orders")]
    assert (
        password in (site.directory / "removed/orders-1/services/orders/app-password").read_text()
    )
    assert "Nothing to change." in site.run("deploy")
    site.add_again()
    assert site.secret() != password
    site.sql("CREATE TABLE t (n int)")


def test_a_removal_is_repeated_after_a_cut_and_the_service_returns_with_its_data(site):
    site.deploy(one_node=True)
    if site.run("role orders").strip() == "n1":  # The host that starts first must lack a commit.
        site.eventually("switchover orders")
        # MariaDB can deadlock if it gets SIGTERM while it starts.
        wait_for(lambda: re.search(r"n1 .*streaming", site.run("member list orders")))
    site.hosts.systemctl("n1", "stop", "coord-agent@orders.service")
    site.sql("CREATE TABLE late AS SELECT 7 AS n")
    for function in ("forget", "place"):
        site.hosts.cut_at(function)
        assert "Run the same command again" in site.run("service remove orders --yes", 1)
    site.hosts.filter_input("")
    site.run("service remove orders --yes")
    assert "orders" not in site.hosts.path("n1", "/etc/coord/cluster.toml").read_text()
    assert "orders" not in site.run("group list")
    assert "/var/lib/coord-orders" in site.run("service remove orders --delete-data --yes", 1)
    site.add_again()
    assert site.sql("SELECT n FROM late") == [7]
    site.assert_replicates()
    site.run("uninstall --delete-data --yes")
    assert not [*site.hosts.path("n1", "/var/lib").glob("coord-agent/**/lock")]
    site.run("deploy")


def guide(page, language="sh"):
    text = (Path(__file__).parents[2] / "docs/how-to/databases" / page).read_text()
    return re.findall(rf"^```{language}\n(.*?)^```", text, re.M | re.S)


def test_the_administration_guide_works(site):
    site.deploy()
    postgres = site.cluster.database == "postgres"
    _, extension, *users, pooling, import_postgres, import_mysql = guide("administration.md")
    site.shell(users[not postgres])
    assert site.sql("SELECT n FROM t", user="reports", password="change-me") == [1]
    assert "missing" in site.run("service sql orders 'SELECT missing; DROP TABLE t'", 1)
    # Both directions exceed every buffer.
    (site.directory / "long.sql").write_text(f"SELECT '{'ä' * 50_000}' AS a FROM t;\n" * 100)
    assert site.shell("coordctl service sql orders <long.sql") == f"{'ä' * 50_000}\n" * 100
    no_pager = r"\pset pager off" if postgres else "nopager"
    typed = rf"printf '%s\n' '{no_pager}' 'SELECT 4200 + n FROM t;' '\q'"
    assert "4201" in site.shell(
        f"{typed} | timeout 90 script -qec 'coordctl service sql orders' /dev/null"
    )

    site.run("service sql orders 'CREATE USER legacy'")
    if postgres:
        site.shell(extension + pooling)
        assert site.secret("users.txt").startswith('"reports" "SCRAM-SHA-256$')
        view = "CREATE VIEW v AS TABLE t; ALTER VIEW v OWNER TO legacy"
    else:
        view = "CREATE DEFINER = legacy VIEW v AS SELECT n FROM t"
    site.run(f"service sql orders '{view}'")
    site.run(f"service backup orders {'legacy.dump' if postgres else 'old.sql'}")
    site.run("service sql orders 'DROP VIEW v; DROP USER legacy'")
    commands = (import_postgres if postgres else import_mysql).partition("\n")[2]
    site.shell(commands.replace("restore", "restore --yes"))
    site.assert_replicates()
    assert site.sql("SELECT count(*) FROM v") == [2]


def test_an_interrupted_statement_or_restore_does_not_take_effect_later(site):
    site.deploy(one_node=True)
    postgres = site.cluster.database == "postgres"
    slow = "pg_sleep(987) IS NOT NULL" if postgres else "BENCHMARK(9876543210, SHA2(n, 512)) >= 0"
    sessions = (
        "query FROM pg_stat_activity WHERE datid > 0"
        if postgres
        else "info FROM information_schema.processlist"
    )

    def is_running():
        return "987" in coordctl(site.directory, f"service sql orders 'SELECT {sessions}'")

    def interrupt(line, number, typed=""):
        process = subprocess.Popen(
            ["env", "--default-signal", f"PATH={BIN}:{os.environ['PATH']}", *shlex.split(line)],
            cwd=site.directory,
            start_new_session=True,
            text=True,
            **dict.fromkeys(("stdin", "stdout", "stderr"), subprocess.PIPE),
        )
        print(typed, file=process.stdin, flush=True)
        polling.wait_for(is_running, interval_s=1, timeout_s=90)
        os.killpg(process.pid, number)
        print(said := process.communicate(timeout=60)[1])
        if number == signal.SIGKILL:
            wait_for(lambda: not is_running())
        else:
            assert "was stopped; the server runs none of its statements" in said
            assert not is_running()

    script = f"DELETE FROM t WHERE {slow}; DROP TABLE t;"
    for number in (signal.SIGINT, signal.SIGKILL):
        interrupt(f"coordctl service sql orders '{script}'", number)
    interrupt("script -qec 'coordctl service sql orders' /dev/null", signal.SIGKILL, script)
    assert site.sql("SELECT n FROM t") == [1]

    site.run("service backup orders monday.dump")
    site.hosts.cut_at("restore")
    assert "has not begun" in site.run("service restore orders monday.dump --yes --discard", 1)
    site.hosts.filter_input("")
    assert site.sql("SELECT n FROM t") == [1]
    if postgres:
        site.sql(
            f"CREATE MATERIALIZED VIEW v987 AS SELECT {slow} WHERE current_database() <> 'orders'"
        )
        site.run("service backup orders slow.dump")
    else:
        text = (site.directory / "monday.dump").read_text()
        (site.directory / "slow.dump").write_text(text.replace("-- Dump c", f"{script}\n-- Dump c"))
    interrupt("coordctl service restore orders slow.dump --yes --discard", signal.SIGINT)
    if postgres:
        assert not site.sql("SELECT 1 FROM pg_database WHERE datname ~ 'restore'")
    site.run("service restore orders monday.dump --yes")
    site.assert_replicates()


@contextmanager
def stalled_backups(site):
    """Holds up backups of `orders` on the present primary. Yields the SQL that finds them."""
    primary = site.run("role orders").strip()
    if site.cluster.database == "postgres":
        login = {"user": "orders", "password": site.secret(), "sslmode": "require"}
        with closing(site.servers[primary].connect(dbname="orders", **login)) as session:
            session.execute("BEGIN; LOCK t")
            yield "pg_locks WHERE NOT granted"
        return
    # A locked table would hold up the backups of every database, so the reader stalls instead.
    site.sql("CREATE TABLE big (filler longtext)")
    site.sql("INSERT INTO big VALUES " + ", ".join(["(repeat('x', 1000000))"] * 9))
    site.hosts.path(primary, "/opt/coord/bin/python").write_text(
        "#!/bin/bash\nset -o pipefail\n[[ $3 == coord.sqldump ]] || exit 0\n"
        f'{sys.executable} "$@" | (while [[ -e /run/stall-$5 ]]; do sleep 0.2; done; cat)\n'
    )
    (stall := site.hosts.path(primary, "/run/stall-orders")).touch()
    try:
        yield 'information_schema.processlist WHERE info LIKE "%big%" AND id != CONNECTION_ID()'
    finally:
        stall.unlink()


def test_a_backup_blocks_nothing_and_outlasts_a_switchover(site):
    site.deploy()
    site.run("service sql orders 'CREATE DATABASE other'")
    with ThreadPoolExecutor() as pool, stalled_backups(site) as waiting:
        first = pool.submit(site.shell, "coordctl service backup orders first.dump")
        query = f"service sql orders 'SELECT 4242 FROM {waiting}'"
        wait_for(lambda: "4242" in site.run(query), timeout=300)
        site.run("service backup orders second.dump --dbname other")
        site.run("deploy")
        site.run("group set orders --release-timeout 10s")
        assert not first.done()
        site.eventually("switchover orders")
    first.result()
    site.sql("DELETE FROM t")
    site.run("service restore orders first.dump --yes --discard")
    assert site.sql("SELECT n FROM t") == [1]


@POSTGRES
@pytest.mark.skipif(not shutil.which("pgbackrest"), reason="pgBackRest is not installed")
def test_the_recovery_guide_rolls_the_group_back(site):
    page = "point-in-time-recovery.md"
    _, _, script, deploy, back_up, complete, stop, recreate, move, restore, start = guide(page)
    options, bootstrap = guide(page, "toml")
    (repository := site.cluster.mkdir("repository")).chmod(0o777)

    def localize(host, text):
        port = site.servers[host].port
        text = text.replace("5432", str(port)).replace("orders/data", f"orders/data-{port}")
        return text.replace("/srv/backup", str(repository))

    def on(host, commands):
        commands = commands.replace("sudo -u coord-orders", "runuser -u coord-orders --")
        commands = commands.replace("sudo ", "").replace("@orders", "@orders.service")
        commands = commands.replace("systemctl start", "systemctl restart")
        site.hosts.run(host, "sh", "-ec", f"PATH=/usr/local/sbin:$PATH\n{localize(host, commands)}")

    site.deploy()
    folder = site.directory / "services/orders"
    (folder / "pgbackrest").write_text(script)
    (folder / "pgbackrest").chmod(0o755)
    for host in site.servers:
        own = folder / "hosts" / host
        (own / "pgbackrest.conf").write_text(localize(host, guide(page, "ini")[0]))
    edit(folder / "agent.toml", "\noptions = [", "\n" + options.removesuffix("]\n"))
    site.shell(deploy)
    on(site.run("role orders").strip(), back_up)
    site.assert_replicates()
    # pgBackRest compares the target with the end of the backup in whole seconds.
    (target,) = site.sql("SELECT clock_timestamp() FROM pg_sleep(1)")
    site.sql("DROP TABLE t")
    primary = site.run("role orders").strip()
    on(primary, complete)
    for host in sorted(site.servers, key=primary.__eq__):
        on(host, stop)
    site.shell(recreate.replace("config apply", "config apply --yes"))
    command = re.sub(r"target=\d[^']*", f"target={target}", bootstrap)
    edit(folder / "hosts/n1/agent.toml", "[postgres]\n", f"[postgres]\n{command}")
    on("n1", move)
    site.shell(restore)
    assert site.sql("SELECT count(*) FROM t") == [2]
    on("n2", start)
    site.sql("DELETE FROM t WHERE n = 2")
    site.assert_replicates()
    on("n2", complete)
    assert site.shell(f"coordctl service sql orders {shlex.quote(LEAKED)}") == ""


def test_a_nightly_backup_is_restored_while_its_users_are_stopped(site, monkeypatch):
    def running():
        files = (site.hosts.path(name, "/run/units/coord-agent@web.service.pid") for name in hosts)
        lines = (Path("/proc", one.read_text().strip(), "cmdline") for one in files)
        return [one.exists() and bool(one.read_bytes()) for one in lines]

    def restore(database, path, real=RemoteDatabase.restore):
        seen.append(running())
        if fault == "failure":
            raise HostError("broken")
        if fault == "interruption":
            os.kill(os.getpid(), signal.SIGINT)
        return real(database, path)

    hosts, seen = ("n1", "n2"), []
    del site.servers["n2"]  # With a standby, programs would need a router.
    coordctl(site.cluster.dir, "init shop 127.0.0.1")
    site.run(f"service add orders --database {site.cluster.database} --port 9")
    (drop_ins := site.directory / "services/web/agent.d").mkdir(parents=True)
    uses = "[Service]\nEnvironmentFile=/etc/coord-web/databases/orders.env\n"
    (drop_ins / "orders.conf").write_text(uses)
    site.run("service add web --host n1 --host n2=127.0.0.2 -- sleep 600")
    tolerate_delays(site.directory)
    separate(site.directory, site.first_port)
    site.separate_servers()
    site.run("deploy")
    wait_for(lambda: "orders.dump" in site.run("service backups orders"))
    place = wait_for(lambda: re.search(r"n1:/\S+/backups/\w+Z", site.run("status")))[0]
    site.sql("CREATE TABLE later (n int PRIMARY KEY)")

    monkeypatch.setattr(RemoteDatabase, "restore", restore)
    for fault, source, code in (  # noqa: B007
        ("", "20010101T000000Z", 3),
        ("failure", "latest", 1),
        ("interruption", "latest", 1),
        ("", place, 0),
    ):
        site.run(f"service restore orders {source} --yes", code)
        wait_for(lambda: all(running()))
    assert seen == [[False, False]] * 3
    assert site.run("role web").strip() in hosts
    with pytest.raises(SQL_ERRORS, match="later"):
        site.sql("SELECT n FROM later")
    assert not [*site.directory.glob(".*.dump")]

"""databases/NAME.local.env, which names only the router on the program's own host."""

import shutil
from unittest.mock import Mock

import pymysql
import pytest

from coord.config import certs
from coord.deployment.editing.new_service import add_service
from coord.deployment.editing.service_texts import NewService
from coord.deployment.loading.directory import load
from coord.deployment.loading.systemd_files import read_environment
from coord.deployment.remote.survey import Survey
from coord.deployment.rollout.removal import UnitRemoval
from coord.errors import ConfigError
from tests.support.directories import coordctl, edit

pytestmark = pytest.mark.slow

OPTIONS = "/etc/coord-web/databases/orders.local.cnf"
BOTH = ("n1", "n2")
VERIFY = "sslmode=verify-full&sslrootcert=/etc/coord-web/ca.crt"


@pytest.fixture(scope="module")
def template(tmp_path_factory):
    parent = tmp_path_factory.mktemp("template")
    coordctl(parent, "init shop 10.0.0.1 10.0.0.2")
    coordctl(parent / "shop", "service add web -- sleep 1")
    return parent / "shop"


@pytest.fixture
def shop(template, tmp_path):
    return shutil.copytree(template, tmp_path / "shop")


def add_orders(shop, database="postgres", hosts=BOTH, files=("orders.local",), **options):
    service = NewService(name="orders", database=database, **{"router": 6432} | options)
    add_service(shop, service, hosts)
    (shop / "services/orders/app-password").write_text("first\n")
    lines = "".join(f"EnvironmentFile=/etc/coord-web/databases/{one}.env\n" for one in files)
    (shop / "services/web/agent.d/orders.conf").write_text(f"[Service]\n{lines}")


def web(shop):
    """On the second host."""
    return [*load(shop).units("web", "agent").values()][1]


def variables(shop, name="orders.local.env"):
    (file,) = (one for one in web(shop).files if one.path == f"/etc/coord-web/databases/{name}")
    assert (file.mode, file.needs) == (0o640, "restart")
    (copy := shop.parent / "read.env").write_bytes(file.content)
    return {key: one[0] for key, one in read_environment(copy).items()}


@pytest.mark.parametrize(
    ("database", "options", "scheme", "query"),
    [
        ("postgres", {"read_router": 6433}, "postgresql", VERIFY),
        ("postgres", {"pool_transactions": True}, "postgresql", VERIFY),
        ("mariadb", {"virtual_ip": "10.0.0.9/24"}, "mysql", f"read_default_file={OPTIONS}"),
        ("mysql", {}, "mysql", f"read_default_file={OPTIONS}"),
    ],
)
def test_it_has_one_address_and_follows_the_password(shop, database, options, scheme, query):
    add_orders(shop, database, **options)
    for password, quoted in (("first", "first"), ("a @/#", "a%20%40%2F%23")):
        (shop / "services/orders/app-password").write_text(f"{password}\n")
        url = f"{scheme}://orders:{quoted}@127.0.0.1:6432/orders?{query}"
        assert variables(shop) == {
            "DATABASE_URL": url,
            "ORDERS_URL": url,
            "ORDERS_HOST": "127.0.0.1",
            "ORDERS_PORT": "6432",
            "ORDERS_USER": "orders",
            "ORDERS_PASSWORD": password,
            "ORDERS_CA": "/etc/coord-web/ca.crt",
        }
    assert not list(shop.rglob("orders*.env")), "git could take a file of the directory"


def test_the_option_file_makes_pymysql_verify_the_server(shop):
    add_orders(shop, "mariadb")
    (file,) = (one for one in web(shop).files if one.path == OPTIONS)
    (copy := shop / "cnf").write_text(
        file.content.decode().replace("/etc/coord-web", f"{shop}/certs")
    )
    context = pymysql.connect(read_default_file=str(copy), defer_connect=True).ctx
    assert context.check_hostname
    assert all("shop authority" in str(one["issuer"]) for one in context.get_ca_certs())


def test_either_file_counts_as_a_use_of_the_database(shop):
    add_orders(shop)
    assert web(shop).uses == ("orders",)
    assert "orders.local.env out of" in coordctl(shop, "service remove orders --yes", code=2)
    with (shop / "services/web/agent.d/orders.conf").open("a") as file:
        file.write("EnvironmentFile=/etc/coord-web/databases/orders.env\n")
    assert web(shop).uses == ("orders",)
    assert variables(shop, "orders.env")["ORDERS_HOST"] == "10.0.0.2,10.0.0.1"


@pytest.mark.parametrize(
    ("options", "told"),
    [
        ({"hosts": ["n1"]}, "n2 has no router of orders: run web only on hosts of orders"),
        ({"router": 0}, "n1 has no router of orders: give orders routers"),
        ({"router": 0, "read_router": 6433}, "n1 has no router of orders"),
    ],
)
def test_a_host_without_the_router_is_refused(shop, options, told):
    add_orders(shop, **options)
    assert told in coordctl(shop, "deploy --export ../files", code=2)


def test_a_removal_stops_the_program_before_the_router_that_it_needs(shop):
    add_orders(shop)
    host, site = load(shop).hosts[1], Mock()
    UnitRemoval(site, {host: Survey({})}, [(host, unit) for unit in host.units], Mock()).stop()
    stopped = [call.args[1].removesuffix(".service") for call in site.connect().call.mock_calls]
    assert stopped == ["coord-agent@web", "coord-router@orders", "coord-agent@orders", "coordd@n2"]


def test_only_a_database_has_the_file(shop):
    add_orders(shop, files=["absent.local"])
    with pytest.raises(ConfigError, match="has no database 'absent'"):
        load(shop)


def test_the_address_is_one_that_the_router_listens_on(shop):
    add_orders(shop)
    edit(shop / "services/orders/hosts/n2/router.env", "*:6432", "[::1]:7000")
    assert "@[::1]:7000/" in variables(shop)["DATABASE_URL"]


def test_the_address_is_one_that_an_older_certificate_names(shop):
    add_orders(shop)
    for file in shop.glob("certs/orders.database@n2.*"):
        file.unlink()
    certs.issue(shop / "certs", "orders.database@n2", kind="server", hosts=["10.0.0.1", "10.0.0.2"])
    assert variables(shop)["ORDERS_HOST"] == "10.0.0.2"


@pytest.mark.parametrize(
    ("settings", "end"),
    [("", "/orders?sslmode=disable"), ('options = ["ssl_cert_file=/srv/own.crt"]', "/orders")],
)
def test_tls_is_turned_off_only_for_a_database_without_a_certificate(shop, settings, end):
    add_orders(shop)
    (shop / "services/orders/agent.toml").write_text(
        '[postgres]\ndata = "/var/lib/coord-orders/data"\n'
        f'password_file = "/etc/coord-orders/password"\n{settings}\n'
    )
    assert variables(shop)["DATABASE_URL"].endswith(end)

"""`coordctl service connection`. tests/databases/test_drivers.py tries the real drivers."""

import json
import re
from unittest.mock import patch
from urllib.parse import urlparse

import pytest
from cryptography import x509

from coord.config import certs, load
from coord.deployment.databases import tls
from coord.deployment.directory import inventory
from coord.deployment.directory.edits import all_or_nothing
from tests.support.directories import coordctl


def generate(folder, options):
    coordctl(folder, "init shop 10.0.0.1")
    coordctl(folder / "shop", f"service add orders --host n1 --host n2=10.0.0.2 {options}")
    return folder / "shop"


def printed(directory):
    return json.loads(coordctl(directory, "service connection orders -o json"))


@pytest.mark.parametrize("database", ["postgres", "mariadb", "mysql"])
def test_each_form_has_its_port_and_all_hosts_or_a_remedy(tmp_path, database):
    shop = generate(tmp_path, f"--database {database} --router 6432 --read-router 6433")
    found, text = printed(shop), coordctl(shop, "service connection orders")
    assert (shop / found["password_file"]).read_text().strip() not in text
    for kind, port in (("write", "6432"), ("read", "6433")):
        for one in found[kind].values():
            assert port in one["text"]
            assert all(part in text for part in (one["text"], *one["notes"]))
            assert "10.0.0.2" in one["text"] or "virtual IP" in one["notes"][0]
    assert found["read"]["jdbc"]["text"] in coordctl(shop, "service connection orders JDBC --read")


@pytest.mark.parametrize("database", ["postgres", "mariadb", "mysql"])
def test_each_form_ends_connections_to_a_lost_host_or_has_a_remedy(tmp_path, database):
    shop = generate(tmp_path, f"--database {database} --router 6432 --virtual-ip 10.0.0.100/24")
    for driver, one in printed(shop)["write"].items():
        text, notes = one["text"], " ".join(one["notes"])
        assert not re.search("(?i)(socket|read|query)_?timeout", text), "it ends long queries"
        if limit := re.search(r"keepalives_idle.*tcp_user_timeout\D+(\d+)", text):
            assert 30_000 < int(limit[1]) < 60_000
        else:
            assert "keepAliveInitialDelay" in text or "coordctl router" in notes, driver
        if text.startswith("jdbc:mysql"):
            assert "queriesBeforeRetrySource=0&secondsBeforeRetrySource=0" in text


def test_without_a_router_the_driver_has_to_find_the_primary(tmp_path):
    shop = generate(tmp_path, "--database postgres")
    for one in printed(shop)["write"].values():
        assert "read-write" in one["text"] or "=primary" in one["text"]
    assert "needs a router" in coordctl(shop, "service connection orders node-postgres", 1)
    assert "no read router" in coordctl(shop, "service connection orders --read", 1)
    assert "no service 'web'" in coordctl(shop, "service connection web", 1)


def test_a_driver_without_failover_gets_the_virtual_ip(tmp_path):
    shop = generate(tmp_path, "--database postgres --router 6432 --virtual-ip 10.0.0.100/24")
    assert printed(shop)["write"]["asyncpg"]["text"] == (
        "postgresql://orders@10.0.0.100:6432/orders"
        f"?sslmode=verify-full&sslrootcert={shop}/certs/ca.crt"
    )


def test_older_certificates_get_a_warning_and_are_replaced(tmp_path):
    with patch.object(tls, "_LOOPBACK", ()):
        shop = generate(tmp_path, "--database postgres")
    assert "service secure orders" in coordctl(shop, "service connection orders")
    (service,) = inventory.read(inventory.find(shop), load(shop / "cluster.toml")).services
    with all_or_nothing() as edits:
        tls.DatabaseTls(shop, service).issue_certificates(edits)
    assert "service secure" not in coordctl(shop, "service connection orders")


def test_a_servers_address_is_also_a_dns_name_for_libpq_14(tmp_path):
    certs.create_authority(tmp_path)
    certs.issue(tmp_path, "db", kind="server", hosts=["10.0.0.1", "db.example"])
    renewed = x509.load_pem_x509_certificate(certs.renew(tmp_path, "db")[0].read_bytes())
    names = renewed.extensions.get_extension_for_class(x509.SubjectAlternativeName).value
    assert names.get_values_for_type(x509.DNSName) == ["10.0.0.1", "db.example"]
    assert len(names) == 3


def test_asyncpg_can_parse_a_list_with_both_address_families(tmp_path):
    shop = generate(tmp_path, "--host n3=fd00::3 --database postgres --router 6432")
    url = urlparse(printed(shop)["write"]["asyncpg"]["text"])
    assert url.netloc == "orders@[fd00::3]:6432,10.0.0.1:6432,10.0.0.2:6432"


def test_go_gets_only_parameters_that_its_drivers_know(tmp_path):
    """They send all others to the server, which refuses the login."""
    shop = generate(tmp_path, "--database postgres --router 6432")
    coordctl(shop, "service add stock --host n1 --database mariadb --router 6306")
    found = printed(shop)["write"]
    assert found["pgx"]["text"] == (
        "postgresql://orders@10.0.0.1:6432,10.0.0.2:6432/orders"
        f"?connect_timeout=5&sslmode=verify-full&sslrootcert={shop}/certs/ca.crt"
    )
    assert "use libpq" in found["psql"]["notes"][0]
    text = coordctl(shop, "service connection stock go-sql-driver")
    assert "stock@tcp(10.0.0.1:6306)/stock?timeout=5s&tls=true\n" in text
    assert f"SSL_CERT_FILE={shop}/certs/ca.crt" in text


def test_pgx_gets_a_list_with_ipv6_addresses_as_parameters(tmp_path):
    shop = generate(tmp_path, "--host n3=fd00::3 --database postgres --router 6432")
    url = urlparse(printed(shop)["write"]["pgx"]["text"])
    assert url.netloc == "orders@"
    assert url.query.startswith("host=10.0.0.1,10.0.0.2,fd00::3&port=6432,6432,6432&")


def test_mariadbs_jdbc_url_has_no_socket_option_that_windows_lacks(tmp_path):
    jdbc = printed(generate(tmp_path, "--database mariadb --router 6432"))["write"]["jdbc"]
    assert not re.search("tcpKeep(Idle|Interval|Count)", jdbc["text"])
    assert "tcpKeepIdle" in jdbc["notes"][1]


@pytest.mark.parametrize(
    ("change", "is_printed"),
    [("start coord-agent@orders.service", True), ("start coord-agent@web.service", False)],
)
def test_deploy_prints_the_settings_only_when_it_starts_the_database(
    tmp_path, monkeypatch, change, is_printed
):
    coordctl(tmp_path, "init shop 10.0.0.1")
    for service in ("orders --database postgres", "web -- true"):
        coordctl(tmp_path / "shop", f"service add {service}")
    result = {"hosts": [{"changes": [change]}]}
    monkeypatch.setattr("coord.deployment.rollout.session.deploy_hosts", lambda *_, **__: result)
    assert ("Connect to orders" in coordctl(tmp_path / "shop", "deploy")) == is_printed

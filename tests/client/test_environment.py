"""`coord.from_environment` takes the variables of `coordctl`, and nothing else reads them."""

import asyncio
import os
import shutil
import subprocess
import sys
from contextlib import contextmanager
from pathlib import Path

import pytest

import coord
from coord.config.certs import create_authority, issue
from coord.errors import ConfigError, Conflict, CoordError, Unauthenticated, Unavailable
from tools.harness.secure_cluster import SecureCluster
from tools.polling import eventually

GROUP = '[[group]]\nname = "payments"\n'
FILE = """
[cluster]
name = "shop"
[[node]]
name = "n1"
peer = "127.0.0.1:7001"
api = "127.0.0.1:7101"
http = "127.0.0.1:7201"
[security]
ca = "ca.crt"
cert = "{node}.crt"
key = "{node}.key"
[client]
token_file = "token"
"""


@pytest.fixture(autouse=True)
def export(monkeypatch):
    for name in [name for name in os.environ if name.startswith("COORD_")]:
        monkeypatch.delenv(name)

    def export(**variables):
        for name, value in variables.items():
            monkeypatch.setenv(f"COORD_{name.upper()}", str(value))

    return export


@pytest.fixture(scope="module")
def cluster(tmp_path_factory):
    with running(SecureCluster(tmp_path_factory.mktemp("secure"), GROUP)) as cluster:
        yield cluster


@pytest.fixture
def strict(tmp_path):
    with running(SecureCluster(tmp_path, GROUP, require_client_cert=True)) as cluster:
        yield cluster


@contextmanager
def running(cluster):
    with asyncio.Runner() as runner:
        runner.run(cluster.__aenter__())
        try:
            runner.run(wait_for_group(cluster))
            yield cluster
        finally:
            runner.run(cluster.close())


async def wait_for_group(cluster):
    tls = coord.Tls(
        ca=cluster.ca, cert=cluster.certs / "admin.crt", key=cluster.certs / "admin.key"
    )
    token = cluster.tokens["admin"]
    async with coord.Client(cluster.endpoints, tls=tls, token=token) as client:

        async def exists():
            return await client.members("payments") == []

        await eventually(exists, ignoring=(CoordError,))


@pytest.fixture
def secure(cluster, export):
    export(endpoints=",".join(cluster.endpoints), ca=cluster.ca, token=cluster.tokens["member"])
    return cluster


@pytest.fixture
def files(tmp_path, monkeypatch, export):
    monkeypatch.chdir(tmp_path)
    create_authority(tmp_path)
    for name in ("anna", "bert"):
        issue(tmp_path, name, kind="client")
    Path("cluster.toml").write_text(FILE)
    Path("empty").touch()
    export(endpoints="127.0.0.1:1")
    return tmp_path


@pytest.mark.slow
async def test_the_asyncio_classes_connect_with_a_token(secure):
    options = coord.from_environment()
    async with coord.Client(**options) as client:
        shared = coord.SharedConnection(**options)
        for member in (coord.Member("payments", "a", **options), shared.member("payments", "b")):
            async with member:
                await member.until_primary()
                assert (await client.primary("payments")).member == member.member


@pytest.mark.slow
def test_the_blocking_classes_and_coordctl_connect_with_a_certificate(strict, export):
    export(endpoints=",".join(strict.endpoints), ca=strict.ca)
    export(cert=strict.certs / "member.crt", key=strict.certs / "member.key")
    options = coord.from_environment()
    with coord.sync.Member("payments", "c", **options) as member:
        term = member.until_primary(timeout_ms=30_000).term
        with coord.sync.Client(**options) as client:
            assert client.check_term("payments", term)
        command = [Path(sys.executable).with_name("coordctl"), "role", "payments"]
        assert subprocess.check_output(command, text=True).split() == ["c"]


@pytest.mark.slow
async def test_a_program_that_does_not_ask_gets_no_credentials(secure):
    async with coord.Client(tls=coord.Tls(ca=secure.ca)) as client:
        with pytest.raises(Unauthenticated):
            await client.primary("payments")


@pytest.mark.slow
async def test_another_cluster_is_refused(secure, export):
    export(cluster="elsewhere")
    async with coord.Client(**coord.from_environment()) as client:
        with pytest.raises(Conflict, match="elsewhere"):
            await client.primary("payments")


@pytest.mark.slow
async def test_a_renewed_file_is_read_again_from_another_directory(
    secure, files, export, monkeypatch
):
    export(endpoints=",".join(secure.endpoints), ca="ca.crt")
    async with coord.Client(**coord.from_environment(), timeout_ms=300) as client:
        monkeypatch.chdir("/")
        with pytest.raises(Unavailable):
            await client.members("payments")
        shutil.copy(secure.ca, files / "ca.crt")
        client._timeout_ms = 30_000
        assert await client.primary("payments") is None


def test_each_variable_replaces_only_its_own_setting_of_the_file(files, export):
    Path("token").write_text("secret\n")
    export(config="cluster.toml", endpoints="", cert="anna.crt", key="anna.key")
    tls = coord.Tls(ca=files / "ca.crt", cert=files / "anna.crt", key=files / "anna.key")
    expected = {"endpoints": ["127.0.0.1:7101"], "cluster": "", "tls": tls}
    assert coord.from_environment() == expected | {"token": files / "token"}
    export(token="other\n", endpoints="https://a:1 b:2")
    assert coord.from_environment() == expected | {"token": "other", "endpoints": ["a:1", "b:2"]}
    assert coord.from_environment("c:3")["endpoints"] == ["c:3"]


def test_a_file_that_is_merely_in_the_current_directory_is_not_used(files):
    found = coord.from_environment()
    assert (found["tls"], found["token"]) == (None, None)


@pytest.mark.parametrize(
    ("variables", "message"),
    [
        ({"endpoints": ""}, "set COORD_ENDPOINTS"),
        ({"endpoints": "https://a:1"}, "COORD_CA"),
        ({"cluster": "a/b/c"}, "COORD_CLUSTER"),
        ({"cert": "anna.crt", "key": "anna.key"}, "also set COORD_CA"),
        ({"ca": "ca.crt", "key": "anna.key"}, "also set COORD_CERT"),
        ({"ca": "ca.crt", "cert": "anna.crt"}, "set COORD_KEY"),
        ({"ca": "missing"}, "COORD_CA: cannot read .*missing: No such file"),
        ({"ca": "empty"}, "COORD_CA are unusable"),
        ({"ca": "ca.crt", "cert": "anna.crt", "key": "."}, "COORD_KEY: cannot read"),
        ({"ca": "ca.crt", "cert": "anna.crt", "key": "bert.key"}, "unusable"),
        ({"token": "se\ncret"}, "^COORD_TOKEN is not a token: expected"),
        ({"config": "missing"}, "COORD_CONFIG: cannot read"),
        ({"config": "cluster.toml"}, "COORD_CONFIG: cannot read the token"),
    ],
)
def test_unusable_settings_are_named(files, export, variables, message):
    export(**variables)
    with pytest.raises(ConfigError, match=message):
        coord.from_environment()

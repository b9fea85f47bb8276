"""How the text files of a cluster's directory are decoded."""

import re
import shutil

import pytest

from coord.agent.databases.passwords import read_password_file
from coord.cli.rpc.client import read_token_file
from coord.client.transport.channel import read_token
from coord.deployment.directory import history, identities
from coord.deployment.editing.service_removal import remove_service
from coord.deployment.loading.directory import load
from coord.deployment.model import database_settings
from coord.deployment.rollout.last_primary import first_members
from coord.errors import ConfigError, CoordError
from tests.support.directories import coordctl

pytestmark = pytest.mark.slow

ADD_DB = "service add db --database postgres --router 6432 --pool-transactions"
USES_DB = "[Service]\nEnvironmentFile=/etc/coord-web/databases/db.env"
DEPLOYMENT = "2026-01-01T00:00:00Z 0123456789ab anna@desk"
OWN_FORMATS = (
    *("cluster.toml", "deploy.toml", "certs/revoked.txt", "deployments.txt", "token"),
    *("services/db/agent.toml", "services/db/hosts/n1/agent.toml", "services/db/.last-primary"),
    *("services/db/password", "services/db/app-password", "services/db/hosts/n1/router.env"),
    *("services/web/requirements.txt", "services/web/base.txt"),
)


@pytest.fixture(scope="module")
def template(tmp_path_factory):
    coordctl(parent := tmp_path_factory.mktemp("template"), "init shop 10.0.0.1")
    coordctl(shop := parent / "shop", ADD_DB)
    coordctl(shop, "service add web -- python3 -m web")
    for name, text in {
        "services/web/requirements.txt": "-r base.txt",
        "services/web/base.txt": "coord",
        "services/web/agent.d/db.conf": USES_DB,
        "services/db/.last-primary": "n1 7",
        "certs/revoked.txt": "web@n9",
        "deployments.txt": DEPLOYMENT,
        "token": "5f5f",
    }.items():
        (shop / name).write_text(f"{text}\n")
    return shop


@pytest.fixture
def shop(template, tmp_path):
    return shutil.copytree(template, tmp_path / "shop")


def read_all(shop):
    _, db, web, router = load(shop).hosts[0].units
    return (
        database_settings(db),
        router.options,
        web.environment.needs_sdk,
        [file.content for file in web.files if file.path.endswith("db.env")],
        read_password_file(shop / "services/db/password"),
        identities.revoked(shop),
        history.is_known(shop, DEPLOYMENT),
        first_members(shop),
        read_token_file(shop / "token"),
        read_token(shop / "token"),
    )


def test_a_byte_order_mark_and_crlf_change_nothing(shop):
    plain = read_all(shop)
    for name in OWN_FORMATS:
        (shop / name).write_text((shop / name).read_text(), "utf-8-sig", newline="\r\n")
    assert read_all(shop) == plain


@pytest.mark.parametrize("name", OWN_FORMATS)
def test_anything_but_utf8_text_is_an_error_that_names_the_file_and_the_cause(shop, name):
    path = shop / name
    text = path.read_text()

    def refusal():
        with pytest.raises(ConfigError) as raised:
            read_all(shop)
        assert str(path) in raised.value.message
        return raised.value.message

    for encoding in ("utf-16", "utf-16-le", "latin-1"):
        path.write_text(f"{text}# Zoë\n" if encoding == "latin-1" else text, encoding)
        assert "save it as UTF-8" in refusal()
    with path.open("wb") as file:
        file.truncate(history.HISTORY_BYTES_MAX + 1)
    assert "is larger than" in refusal()
    path.unlink()
    path.mkdir()
    if path.name != "base.txt":  # pip reports an included file that is missing.
        assert re.search("is a directory|not a regular file|there is no", refusal(), re.I)


@pytest.mark.parametrize("read", [read_token, read_token_file])
@pytest.mark.parametrize("content", [b"5f\n5f", "Zoë".encode(), "5f".encode("utf-16")])
def test_a_file_without_a_token_is_named(tmp_path, read, content):
    (path := tmp_path / "token").write_bytes(content)
    with pytest.raises(CoordError, match=str(path)):
        read(path)


@pytest.mark.parametrize(
    ("text", "passwords"),
    [("\n pä ss \x0c\rold\u2028\r\n\r\n", ("pä ss", "old")), ("\ufeff\nnew", ("new", ""))],
)
def test_only_the_space_around_a_password_is_dropped(tmp_path, text, passwords):
    (path := tmp_path / "password").write_bytes(text.encode())
    assert read_password_file(path) == passwords


def test_the_servers_files_pass_through_as_bytes_also_when_a_service_returns(shop):
    (shop / "services/web/agent.d/db.conf").unlink()
    contents = {}
    for name, comment in (("first.sql", b"-- Zo\xeb\n"), ("users.txt", b"; Zo\xeb\n")):
        path = shop / "services/db" / name
        contents[f"/etc/coord-db/{name}"] = content = comment + path.read_bytes()
        path.write_bytes(content)
    remove_service(shop, "db")
    coordctl(shop, ADD_DB)
    (agent,) = load(shop).units("db", "agent").values()
    assert {one.path: one.content for one in agent.files if one.path in contents} == contents

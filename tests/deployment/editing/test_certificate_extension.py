"""`deploy` extends the certificates that end before their CA."""

import errno
import shutil
from datetime import UTC, datetime, timedelta

import pytest

from coord.config import certs
from coord.config.chains import parse
from coord.config.lifetimes import http_certificate
from coord.deployment.directory import edits
from coord.deployment.editing.certificate_extension import extend_certificates
from coord.deployment.loading.directory import load
from coord.errors import ConfigError
from tests.support import pki
from tests.support.directories import coordctl

OWN = ["admin", "n1", "n2", "n3", "orders@n1", "orders@n3", "orders.database@n1"]


def at(patch, days):
    patch.setattr(certs, "current_time", lambda: datetime.now(UTC) + timedelta(days))


@pytest.fixture(scope="module")
def template(tmp_path_factory):
    folder = tmp_path_factory.mktemp("extension")
    with pytest.MonkeyPatch.context() as patch:
        at(patch, -1000)
        coordctl(folder, "init shop 10.0.0.1 10.0.0.2 10.0.0.3")
        coordctl(folder / "shop", "service add orders --database postgres")
    return folder / "shop"


@pytest.fixture
def shop(template, tmp_path):
    return shutil.copytree(template, tmp_path / "shop")


def run_earlier(shop, days_ago, *lines):
    with pytest.MonkeyPatch.context() as patch:
        at(patch, -days_ago)
        for line in lines:
            coordctl(shop, line)


def extend(shop):
    with edits.all_or_nothing() as changes:
        return " ".join(extend_certificates(changes, shop))


def files(shop, pattern="*.*"):
    return {path.name: path.read_bytes() for path in (shop / "certs").glob(pattern)}


def certificate(shop, name):
    return parse((shop / f"certs/{name}.crt").read_bytes())[0]


def ends_with_ca(shop, name):
    return (
        certificate(shop, name).not_valid_after_utc == certificate(shop, "ca").not_valid_after_utc
    )


def test_every_kind_of_new_certificate_ends_with_the_ca(shop):
    assert all(ends_with_ca(shop, name) for name in OWN)
    coordctl(shop, "certs renew --all")
    assert all(ends_with_ca(shop, name) for name in OWN)
    assert extend(shop) == ""


@pytest.mark.parametrize(("days_ago", "days"), [(0, 825), (820, 825), (900, 825), (0, 3)])
def test_they_keep_their_keys_and_names_and_a_second_run_changes_nothing(shop, days_ago, days):
    run_earlier(shop, days_ago, f"certs renew --all --days {days}")
    keys, old = files(shop, "*.key"), {name: certificate(shop, name) for name in OWN}
    assert "end with the CA" in extend(shop)
    for name in OWN:
        assert ends_with_ca(shop, name)
        new = certificate(shop, name)
        assert (new.issuer, [*new.extensions]) == (old[name].issuer, [*old[name].extensions])
        assert new.serial_number != old[name].serial_number
    load(shop)
    extended = files(shop)
    assert http_certificate(extended["ca.crt"], extended["n1.crt"], datetime.now(UTC))
    assert (extend(shop), files(shop), files(shop, "*.key")) == ("", extended, keys)


def test_two_copies_of_the_directory_get_the_same_certificates(shop, tmp_path):
    run_earlier(shop, 400, "certs renew --all --days 825")
    copy = shutil.copytree(shop, tmp_path / "copy")
    assert extend(shop) == extend(copy)
    for name in OWN:
        own, other = (certificate(one, name) for one in (shop, copy))
        assert own.tbs_certificate_bytes == other.tbs_certificate_bytes


def test_an_aging_copy_for_http_is_renewed_and_nothing_else(shop):
    before, own = files(shop), certificate(shop, "n1")
    assert not http_certificate(before["ca.crt"], before["n1.crt"], datetime.now(UTC))
    assert extend(shop).endswith("for the HTTP port, in n1.crt, n2.crt, n3.crt")
    after = files(shop)
    assert http_certificate(after["ca.crt"], after["n1.crt"], datetime.now(UTC) + timedelta(365))
    assert (certificate(shop, "n1"), after["n1.crt"].count(b"BEGIN COORD HTTP")) == (own, 1)
    assert {name for name in after if after[name] != before[name]} == {"n1.crt", "n2.crt", "n3.crt"}


def test_nobody_gets_back_what_was_limited_or_taken_away(shop):
    run_earlier(
        shop,
        5,
        "certs issue anna --client --days 825",
        "certs issue guest --client --days 7",
        "certs issue orders@n4 --client --days 825",
        "certs issue n4 --host 10.0.0.4 --days 825",
    )
    (shop / "certs/revoked.txt").write_text("orders@n4\n")
    (shop / "certs/anna.key").unlink()
    before = files(shop)
    assert "which `deploy` does not do: anna.crt" in extend(shop)
    assert ends_with_ca(shop, "anna")
    for name in ("guest.crt", "orders@n4.crt", "n4.crt"):
        assert files(shop)[name] == before[name]


@pytest.mark.parametrize("case", ["no key", "rotation", "foreign", "read-only"])
def test_what_cannot_be_extended_stays_and_is_named(shop, monkeypatch, case):
    if case == "foreign":
        company = pki.authority("Company Root")
        (shop / "certs/ca.crt").write_bytes(company.pem)
        (shop / "certs/ca.key").write_bytes(company.key)
        for name in files(shop, "*.crt").keys() - {"ca.crt"}:
            certs.renew(shop / "certs", name.removesuffix(".crt"), days=20)
    else:
        run_earlier(shop, 800, "certs renew --all --days 825")
    if case == "no key":
        (shop / "certs/ca.key").unlink()
    elif case == "rotation":
        coordctl(shop, "certs rotate")
    elif case == "read-only":

        def refuse(path, *_, **__):
            raise OSError(errno.EROFS, "Read-only file system", path)

        monkeypatch.setattr(edits, "write_atomically", refuse)
    before = files(shop)
    assert ("Read-only" if case == "read-only" else "admin.crt expires on") in extend(shop)
    assert files(shop) == before
    load(shop)


def test_without_the_key_the_error_after_the_end_names_the_commands(shop):
    run_earlier(shop, 900, "certs renew --all --days 825")
    with pytest.raises(ConfigError) as raised:
        load(shop)
    for line in raised.value.message.splitlines():
        assert "coordctl deploy" in line
        assert "coordctl certs renew" in line
        assert "NAME" not in line


def test_an_export_has_the_extended_certificates(shop, tmp_path):
    run_earlier(shop, 900, "certs renew --all --days 825")
    coordctl(shop, f"deploy --export {tmp_path / 'export'}")
    (exported,) = (tmp_path / "export").glob("**/certs/n1.crt")
    assert exported.read_bytes() == files(shop)["n1.crt"]
    assert ends_with_ca(shop, "n1")

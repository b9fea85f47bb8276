"""The directory that each earlier release has written."""

import pytest
from cryptography.x509 import load_pem_x509_certificate

from tests.support.directories import WITH_DIRECTORY, ReleasedPrograms, coordctl
from tests.support.releases.cases import release_cases

pytestmark = pytest.mark.slow

SERVICES = (
    "orders --database postgres --router 6432",
    "stock --database mariadb --virtual-ip 10.0.0.100/24",
    "web --port 8000 --router 8001 -- python3 -m web",
)


def contents(folder):
    files = filter(lambda path: path.is_file(), folder.rglob("*"))
    return {str(path.relative_to(folder)): path.read_bytes() for path in files}


@pytest.mark.parametrize("version", release_cases(WITH_DIRECTORY, str))
def test_it_is_checked_and_exported_with_all_that_its_own_release_exports(version, tmp_path):
    old, shop = ReleasedPrograms(version, tmp_path / "release"), tmp_path / "shop"
    old.coordctl(tmp_path, "init shop 10.0.0.1 10.0.0.2 10.0.0.3")
    for service in SERVICES:
        old.coordctl(shop, f"service add {service}")
    old.coordctl(shop, "deploy --export ../old")
    written = contents(shop)

    coordctl(shop, "config check")
    coordctl(shop, "deploy --export ../new")

    extended = {name for name, content in contents(shop).items() if content != written[name]}
    assert contents(shop).keys() == written.keys()
    for name in extended:
        earlier, later = map(load_pem_x509_certificate, (written[name], (shop / name).read_bytes()))
        assert (later.subject, later.public_key()) == (earlier.subject, earlier.public_key())
        assert later.not_valid_after_utc > earlier.not_valid_after_utc
    before, after = (contents(tmp_path / name / "hosts") for name in ("old", "new"))
    before = {name: content for name, content in before.items() if "/etc/" in name}
    assert any(name.endswith("coord-orders/password") for name in before)
    successors = {written[name]: (shop / name).read_bytes() for name in extended}
    expected = {name: successors.get(content, content) for name, content in before.items()}
    assert [name for name in expected if after.get(name) != expected[name]] == []

"""The Java example on deployed hosts."""

import shutil

import pytest

from tests.deployment.test_sdk_services import site  # noqa: F401
from tests.support.java import build_example, build_jars
from tests.support.ssh_hosts import separate
from tools.polling import wait_for

pytestmark = [pytest.mark.slow, pytest.mark.life_cycle]


def test_the_example_passes_a_drill_an_update_and_a_renewal(site, tmp_path):  # noqa: F811
    jar = build_example(build_jars(tmp_path / "jars"), tmp_path / "example")
    site.folder.mkdir(parents=True)
    shutil.copy(jar, site.folder)
    site.run(f"service add billing --sdk {site.HOSTS} -- java -jar /etc/coord-billing/billing.jar")
    separate(site.directory, site.port)
    site.run("deploy")
    site.drill_and_update(lambda: (site.folder / "version").write_text("2"))
    _, primary = before = site.members()
    wait_for(lambda: "working under term" in site.log(primary), "the work")

    site.run("certs renew --all")
    site.run("deploy")
    assert list(site.members().items()) == list(before.items())

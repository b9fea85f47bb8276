"""What `check` and `deploy` refuse, although the hosts would start with it."""

import pytest

from coord.config import load as load_config
from coord.deployment.loading.directory import load
from coord.deployment.planning.refusals import refuse_excess
from coord.deployment.remote.survey import CLUSTER_FILE, Survey
from coord.errors import ConfigError
from tests.support import pki
from tests.support.directories import coordctl, edit

pytestmark = pytest.mark.slow

TOO_MANY = "".join(f'[[group]]\nname = "g{number}"\nslots = 20000\n' for number in range(11))


@pytest.fixture
def shop(tmp_path):
    coordctl(tmp_path, "init shop 10.0.0.1 10.0.0.2 10.0.0.3")
    coordctl(tmp_path / "shop", "service add web -- sleep 600")
    return tmp_path / "shop"


def test_only_deploy_refuses_an_ambiguous_command(shop):
    edit(shop / "services/web/hosts/n2/agent.toml", "sleep 600", "sleep 600 > log")
    assert "services/web/hosts/n2/agent.toml" in (
        output := coordctl(shop, "deploy --export ../out", 2)
    )
    assert "sh -c" in output
    assert load(shop).hosts


def test_check_refuses_a_tilde_with_which_a_node_keeps_its_directory(shop):
    edit(shop / "cluster.toml", '"/var/lib/coord"', '"~/coord"')
    assert "storage.dir: ~ is not expanded" in coordctl(shop, "config check", 2)
    assert load_config(shop / "cluster.toml").storage.dir == shop / "~/coord"


def test_only_a_cluster_that_is_beyond_a_limit_is_deployed_so(shop):
    within = (file := shop / "cluster.toml").read_text()
    file.write_text(beyond := within + TOO_MANY)
    assert "at most 200000" in coordctl(shop, "config check", 2)
    hosts = load(shop).hosts

    def deploy(*texts):
        surveys = (Survey({"text": {CLUSTER_FILE: text}}) for text in texts)
        refuse_excess(shop, load_config(file), dict(zip(hosts, surveys, strict=False)))

    deploy(beyond, within, "")
    deploy("")  # A single new host does not tell.
    for texts in (["", "", ""], [within]):
        with pytest.raises(ConfigError, match="at most 200000"):
            deploy(*texts)


def test_hosts_get_joined_cas_on_separate_lines(shop):
    own, other = (shop / "certs/ca.crt").read_bytes(), pki.authority("other").pem
    (shop / "certs/ca.crt").write_bytes(own.strip() + other)
    files = (file for unit in load(shop).hosts[0].units for file in unit.files)
    assert {file.content for file in files if file.path.endswith("/ca.crt")} == {own + other}

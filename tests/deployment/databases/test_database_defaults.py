"""The options of a new database, and the warnings about a directory that lacks them."""

import pytest

from coord.deployment.databases.defaults import missing_options
from coord.deployment.loading.directory import load
from tests.support.directories import coordctl, edit, released_directory

pytestmark = pytest.mark.slow


def warnings(directory):
    return list(missing_options(load(directory).hosts))


@pytest.mark.parametrize(
    ("kind", "option"),
    [
        ("postgres", "log_line_prefix='%m [%p] %q%u@%d '"),
        ("mariadb", "character-set-server=utf8mb4"),
        ("mariadb", "log-bin-trust-function-creators=ON"),
        ("mysql", "log-bin-trust-function-creators=ON"),
    ],
)
def test_only_a_host_without_the_option_is_named(tmp_path, kind, option):
    coordctl(tmp_path, "init shop 10.0.0.1 10.0.0.2 10.0.0.3")
    coordctl(shop := tmp_path / "shop", f"service add db --database {kind} --router 6432")
    assert warnings(shop) == []
    edit(shop / "services/db/agent.toml", f'"{option}",', "")
    (warning,) = warnings(shop)
    assert f'add "{option}" to `options` for n1, n2' in warning


@pytest.mark.parametrize(
    ("kind", "lines"),
    [
        ("postgres", b"\nOOMScoreAdjust=-900\nEnvironment=PG_OOM_ADJUST_FILE="),
        ("mariadb", b"\nTasksMax=99%\n"),
    ],
)
def test_only_the_agent_gets_the_limits_of_debians_unit(tmp_path, kind, lines):
    coordctl(tmp_path, "init shop 10.0.0.1")
    coordctl(shop := tmp_path / "shop", f"service add db --database {kind} --router 6432")
    units = load(shop).hosts[0].units
    found = [(one.kind, file.needs) for one in units for file in one.files if lines in file.content]
    assert found == [("agent", "reload")]


def test_a_released_directory_has_warnings_until_its_operator_decides(tmp_path):
    shop = released_directory(tmp_path, "10.0.0.1", "--database mariadb")
    assert len(warnings(shop)) == 2
    file = shop / "services/orders/hosts/n1/agent.toml"
    released = file.read_text()
    for line in (
        'options = ["character_set_server = latin1", "loose-log_bin_trust_function_creators=0"]',
        'options = ["collation-server=latin1_bin", "log-bin-trust-function-creators=1"]',
        'config_file = "/etc/mysql/my.cnf"',
    ):
        file.write_text(f"{released}{line}\n")
        assert warnings(shop) == []

"""coord.compat: old names behave like the current ones, and are documented."""

import importlib
import pickle
import subprocess
import sys
from operator import attrgetter
from pathlib import Path

import pytest

import coord
from coord import compat
from coord.client.session import LeaseTracker
from coord.config import load
from coord.errors import Unavailable
from coord.fencing.terms import Fences
from tests.support.client.trackers import S1, standby
from tests.support.randomness import FixedRandom

ROOT = Path(__file__).parents[2]
ENDPOINTS = ["127.0.0.1:1", "127.0.0.1:2"]
"""Never connected to: no member is entered."""
ATTRIBUTES = {
    compat.LeaseTrackerAliases: LeaseTracker,
    compat.MemberAliases: lambda: coord.Member("g", "m", endpoints=ENDPOINTS),
    compat.SyncMemberAliases: lambda: coord.sync.Member("g", "m", endpoints=ENDPOINTS),
    compat.SharedConnectionAliases: lambda: coord.SharedConnection(endpoints=ENDPOINTS),
    compat.TimingReportAliases: lambda: coord.config.check(load(ROOT / "cluster.toml"), ()),
}
OLD_PROGRAM = """
import coord
from coord import *
from coord.config import Certificate, Config, certify, sentence

async def serve(config: Config, company: Company) -> coord.Tenure:
    report: Certificate = certify(config, ())
    print(report.broken, [sentence(warning) for warning in config.warnings])
    async with company.member("payments", "a") as member:
        await member.entrust(1)
        member.hurry()
        reveal_type(coord.Company())
        return await member.until_primary()
"""


def attribute_aliases(base):
    return {
        old: alias.name for old, alias in vars(base).items() if isinstance(alias, compat._Alias)
    }


def test_old_names_and_modules_are_the_current_objects():
    for module_name, names in compat.NAMES.items():
        module = importlib.import_module(module_name)
        for old, new in names.items():
            assert getattr(module, old) is getattr(module, new)
    for old, new in compat.MODULES.items():
        assert importlib.import_module(old) is importlib.import_module(new)


@pytest.mark.parametrize("base", ATTRIBUTES)
def test_old_attributes_read_the_current_ones(base):
    instance = ATTRIBUTES[base]()
    for old, new in attribute_aliases(base).items():
        assert getattr(instance, old) == attrgetter(new)(instance)


def test_writing_an_old_attribute_sets_the_current_one():
    member = coord.Member("g", "m", endpoints=ENDPOINTS)
    member.nodes = list
    assert member.pool_factory is list


def test_the_old_attributes_of_a_lease_tracker_reach_its_parts():
    old = standby()
    old.awaits_start = True
    assert not old.only_starting
    old.roles(100, S1, 10, {0: 7}, paused=True)
    assert old.only_starting
    assert old.paused


def test_old_keywords_take_effect(tmp_path):
    for fraction, first in ((0.0, ENDPOINTS[0]), (0.9, ENDPOINTS[1])):
        member = coord.Member("g", "m", endpoints=ENDPOINTS, chance=FixedRandom(fraction))
        assert member.pool_factory().endpoints.pick(0) == (first, 0)
    fences = Fences("payments", patience_ms=1, directory=tmp_path)
    with fences.admitted(0, 7), pytest.raises(Unavailable), fences.admitted(0, 8):
        pass


def test_passing_both_spellings_is_an_error():
    with pytest.raises(TypeError, match="pass only 'timeout_ms'"):
        Fences("payments", patience_ms=1, timeout_ms=2)


def test_a_grant_that_was_pickled_under_its_old_name_loads():
    grant = coord.Grant("payments", 0, 7)
    assert pickle.loads(pickle.dumps(grant, 0).replace(b"Grant", b"Tenure")) == grant


@pytest.mark.slow
def test_importing_coord_needs_no_site_packages_and_loads_only_the_aliases():
    code = "import coord, sys; print(*sorted(m for m in sys.modules if m.startswith('coord')))"
    output = subprocess.check_output([sys.executable, "-S", "-c", code], cwd=ROOT, text=True)
    assert output.split() == ["coord", "coord.compat"]


@pytest.mark.slow
def test_a_program_with_old_names_type_checks(tmp_path):
    (tmp_path / "program.py").write_text(OLD_PROGRAM)
    result = subprocess.run(
        [sys.executable, "-m", "mypy", "--strict", tmp_path / "program.py"],
        cwd=ROOT,
        capture_output=True,
        text=True,
    )
    assert result.returncode == 0, result.stdout
    assert "SharedConnection" in result.stdout  # Not Any.


@pytest.mark.slow
@pytest.mark.parametrize("old", compat.MODULES)
def test_an_old_module_path_works_without_an_import_of_its_own(old):
    subprocess.run([sys.executable, "-c", f"import coord.client.aio; {old}.__name__"], check=True)

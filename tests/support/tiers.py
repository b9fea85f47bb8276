"""A pytest plugin that puts every test into exactly one tier, and runs the chosen tiers."""

import re
from pathlib import Path

TESTS = Path(__file__).parents[1]
COMMANDS = {
    "unit": "scripts/test",
    "smoke": "scripts/test",
    "system": "scripts/test --all",
    "extended": "scripts/long/test-extended",
    "matrix": "scripts/long/test-database-matrix",
    "life_cycle": "scripts/long/test-life-cycle",
    "applications": "scripts/long/test-applications",
}
"""Each tier, and the command that runs it. docs/development/contributing.md describes them."""
REGULAR = ("unit", "smoke", "system")
"""The tiers that CI runs. A test is in another only if it has the marker of that name."""
SMOKE_FILES = {
    TESTS / name
    for name in (
        "agent/test_agent.py",
        "agent/test_example.py",
        "cli/test_walkthrough.py",
        "client/lease/test_no_two_primaries.py",
        "cluster/test_lock_groups.py",
        "cluster/test_member_lifecycle.py",
        "cluster/test_nodes.py",
        "cluster/test_readme.py",
        "cluster/test_restore.py",
        "cluster/test_security.py",
        "docs/test_tutorial.py",
        "tools/sim/test_scenarios.py",
        "tools/sim/test_seeds.py",
    )
}
"""Their slow tests need only the extra `test`, no root, and write only to temporary folders."""
SLOW_MODULE = re.compile(r"^pytestmark = \[?\s*pytest\.mark\.slow\b", re.MULTILINE)


def tier_of(item):
    markers = {marker.name for marker in item.iter_markers()}
    for tier in COMMANDS:
        if tier in markers:
            return tier
    if markers & {"needs", "databases"}:
        return "system"
    if "slow" not in markers:
        return "unit"
    return "smoke" if item.path in SMOKE_FILES else "system"


def chosen_tiers(config):
    return set(config.getoption("tier") or REGULAR)


def pytest_configure(config):
    config.addinivalue_line("markers", f"applications: only {COMMANDS['applications']} runs it")


def pytest_addoption(parser):
    parser.addoption(
        "--tier",
        action="append",
        choices=list(COMMANDS),
        help=f"run this tier; may be repeated (default: {', '.join(REGULAR)})",
    )


def pytest_ignore_collect(collection_path, config):
    """The quick tiers import no other slow module, whose dependencies may be missing."""
    tiers = chosen_tiers(config)
    if not (tiers <= {"unit", "smoke"} and collection_path.match("test_*.py")):
        return None
    if "smoke" in tiers and collection_path in SMOKE_FILES:
        return None
    return bool(SLOW_MODULE.search(collection_path.read_text())) or None


def pytest_collection_modifyitems(config, items):
    tiers = chosen_tiers(config)
    select(config, items, lambda item: tier_of(item) in tiers)


def select(config, items, wanted):
    """Removes the other tests from the run, without counting them as skipped."""
    config.hook.pytest_deselected(items=[item for item in items if not wanted(item)])
    items[:] = filter(wanted, items)


def pytest_terminal_summary(terminalreporter, config):
    if left_out := [tier for tier in COMMANDS if tier not in chosen_tiers(config)]:
        terminalreporter.section("tiers left out, and the commands that run them")
        for tier in left_out:
            terminalreporter.line(f"{tier:14}./{COMMANDS[tier]}")

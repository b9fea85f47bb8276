"""Applies the `needs` marker. See tests/requirements.py."""

from tests.requirements import require


def pytest_runtest_setup(item):
    for marker in item.iter_markers("needs"):
        require(*marker.args)

"""Applies the `needs` marker. See tests/support/requirements.py."""

import pytest

# It must precede the first import of a helper.
pytest.register_assert_rewrite("tests.support")

from tests.support.requirements import require  # noqa: E402


def pytest_runtest_setup(item):
    for marker in item.iter_markers("needs"):
        require(*marker.args)

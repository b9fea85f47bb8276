"""A missing requirement is a visible skip, and a failure in CI."""

import pytest

from tests.support import requirements


@pytest.mark.parametrize(
    ("strict", "outcome"), [("", pytest.skip.Exception), ("1", pytest.fail.Exception)]
)
def test_a_missing_program_is_reported_with_its_package(monkeypatch, strict, outcome):
    monkeypatch.setitem(requirements.PROGRAMS, "absent", ("no-such-program", "its-package"))
    monkeypatch.setenv("COORD_REQUIRE_ALL", strict)
    with pytest.raises((pytest.skip.Exception, pytest.fail.Exception)) as raised:
        requirements.require("absent")
    assert raised.type is outcome
    assert "apt-get install its-package" in str(raised.value)

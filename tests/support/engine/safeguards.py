"""Shows that a safeguard is needed: its test must fail when the safeguard is removed."""

from collections.abc import Callable
from typing import Any

import pytest

Change = tuple[Any, str, Any]
"""(object, attribute, replacement)."""


def fails_without(
    **safeguards: list[Change],
) -> Callable[[Callable[[], None]], Callable[..., None]]:
    """Runs the test unchanged, and once with each safeguard removed, where it must fail."""

    def decorate(scenario: Callable[[], None]) -> Callable[..., None]:
        @pytest.mark.parametrize("without", [None, *safeguards])
        def test(monkeypatch: pytest.MonkeyPatch, without: str | None) -> None:
            if without is None:
                scenario()
                return
            for owner, attribute, replacement in safeguards[without]:
                monkeypatch.setattr(owner, attribute, replacement)
            with pytest.raises((Exception, pytest.fail.Exception)) as failure:
                scenario()
            print(f"without {without}: {failure.value!r:.300}")  # `pytest -s` shows how it failed.

        test.__doc__ = scenario.__doc__
        return test

    return decorate


def nothing(*_: Any, **__: Any) -> None:
    """A no-op replacement for a method."""

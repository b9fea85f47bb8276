"""The cases of slow tests that run an earlier release's own code."""

import pytest


def release_cases(values, name=lambda release: release.commit):
    """A parameter for each release. All but the oldest and the newest are in the tier `extended`,
    so that CI does not grow with each release."""
    values = list(values)
    return [
        pytest.param(
            one, id=name(one), marks=() if one in (values[0], values[-1]) else pytest.mark.extended
        )
        for one in values
    ]

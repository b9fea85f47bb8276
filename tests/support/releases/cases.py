"""The cases of slow tests that run an earlier release's own code."""

import pytest


def oldest_and_newest_regularly(values, name=lambda release: release.commit):
    """Those in between are in the tier `extended`, so that CI does not grow with each release."""
    values = list(values)
    return [
        pytest.param(
            one, id=name(one), marks=() if one in (values[0], values[-1]) else pytest.mark.extended
        )
        for one in values
    ]

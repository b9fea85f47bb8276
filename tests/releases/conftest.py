import pytest

from tests.support.releases.recordings import PREVIOUS, RELEASES


@pytest.fixture(params=RELEASES, ids=lambda release: release.commit)
def release(request):
    """Each earlier release in turn, for tests of stored data."""
    return request.param


@pytest.fixture
def previous_release():
    return PREVIOUS.installed

import pytest

from tests.support.releases.recordings import RELEASES


@pytest.fixture(params=RELEASES, ids=lambda release: release.commit)
def release(request):
    """Each earlier release in turn."""
    return request.param


@pytest.fixture
def previous_release(release):
    return release.installed

import pytest

from coord.errors import ConfigError
from coord.limits.descriptors import RESERVED, connection_limits


@pytest.mark.parametrize("descriptors", [384, 1024, 4096, 65_536, 1 << 20])
def test_clients_cannot_take_the_reserved_descriptors(descriptors):
    limits = connection_limits(descriptors)
    assert min(limits.api, limits.http, limits.dns) > 0
    assert limits.api + limits.http + limits.dns + RESERVED <= descriptors


def test_a_limit_that_is_too_low_is_an_error_with_the_remedy():
    with pytest.raises(ConfigError, match="ulimit -n"):
        connection_limits(256)

"""A virtual IP adds no route that would compete with the host's own."""

from ipaddress import ip_interface

import pytest

from coord.agent.settings import VirtualIp
from coord.agent.virtual_ip.interface import Assigned, Interface


@pytest.mark.parametrize(
    ("own", "configured", "length"),
    [
        ("10.9.0.1/16", "10.9.0.100/24", 16),
        ("10.9.0.1/24", "10.9.0.100/16", 24),
        ("10.9.0.1/24", "10.9.7.100/16", 32),
        ("10.9.0.1/24", "10.9.0.100/32", 32),
        ("10.9.0.1/24", "10.8.0.100/24", 24),
        ("10.9.0.1/32", "10.9.0.100/24", 32),
        ("fd00::1/64", "fd00::100/48", 64),
    ],
)
def test_the_prefix_length_follows_the_hosts_network(own, configured, length):
    addresses = (Assigned(ip_interface(own), leased=False, usable=True),)
    interface = Interface(
        VirtualIp(ip_interface(configured), "eth0"), True, "", True, addresses, False
    )
    assert interface.fitted.network.prefixlen == length

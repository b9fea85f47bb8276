"""A host that is named on the command line: `[NAME=][USER@]ADDRESS`."""

import re
from dataclasses import dataclass
from typing import Final

from coord.deployment.directory.edits import toml
from coord.deployment.directory.inventory import SSH_USER
from coord.deployment.layout import DEPLOY_FILE, HOST_NAME, HOST_NAME_RULE
from coord.errors import ConfigError
from coord.net.addresses import parse_ip

_LABEL: Final = r"[a-z0-9](?:[a-z0-9-]{0,61}[a-z0-9])?"
_DNS_NAME: Final = re.compile(rf"(?:{_LABEL}\.)*(?!\d+$){_LABEL}", re.ASCII)


@dataclass(frozen=True, slots=True)
class NewHost:
    name: str
    ssh: str
    address: str
    """Without brackets."""

    @property
    def section(self) -> str:
        """For deploy.toml."""
        return f"\n[[host]]\nname = {toml(self.name)}\nssh = {toml(self.ssh)}\n"


def parse_host(text: str, default_name: str) -> NewHost:
    """Raises ConfigError."""
    name, named, destination = text.rpartition("=")
    user, at, address = destination.rpartition("@")
    if named and not HOST_NAME.fullmatch(name):
        raise ConfigError(f"{name!r} cannot name a host: use {HOST_NAME_RULE}")
    if at and not re.fullmatch(SSH_USER, user, re.ASCII):
        raise ConfigError(f"{user!r} in {text!r} is not a user's name")
    if ip := parse_ip(re.sub(r"^\[(.*:.*)\]$", r"\1", address)):
        if ip.is_unspecified or ip.is_multicast or "%" in address:
            raise ConfigError(f"other hosts cannot connect to {address}: use the host's address")
        address = str(ip)
    elif re.fullmatch(r".+:\d+", address):
        raise ConfigError(
            f"{text!r} has a port: leave it out, and set ssh's port in ~/.ssh/config or in "
            f'{DEPLOY_FILE}, as in ssh = "ssh://anna@10.0.0.1:2222"'
        )
    elif not _DNS_NAME.fullmatch(address := address.lower().removesuffix(".")):
        raise ConfigError(
            f"{text!r} is not a host: write [NAME=][USER@]ADDRESS with an IP address or a DNS "
            f"name, such as anna@10.0.0.1"
        )
    return NewHost(name or default_name, f"{user}{at}{address}", address)

"""Finds the rules of pg_hba.conf that admit a TCP connection without a secret."""

from collections.abc import Iterator, Mapping
from ipaddress import ip_address
from itertools import product
from typing import Final, NamedTuple

from coord.agent.databases.checks.logins import EVERYWHERE, Hosts, login_rules, network
from coord.api.v1.types_pb2 import AddressRule, LoginRules

# With ident, the router's host vouches for every caller as the user that runs HAProxy.
RULES: Final = """
SELECT line_number, type, database, user_name, address, netmask, auth_method,
    auth_method IN ('trust', 'ident') AND coalesce(options::text, '') !~ 'clientcert=verify',
    type IS NULL OR error IS NOT NULL AND error !~ 'cannot match'
FROM pg_hba_file_rules"""
TRANSPORTS: Final = {
    "host": ("plain", "tls"),
    "hostnogssenc": ("plain", "tls"),
    "hostssl": ("tls",),
    "hostnossl": ("plain",),
}
"""Encryption with GSSAPI needs the caller's credentials."""
INTERFACES: Final = ("samehost", "samenet")


class Rule(NamedTuple):
    line: int
    kind: str
    databases: list[str]
    users: list[str]
    address: str
    mask: str | None
    method: str
    no_secret: bool
    invalid: bool

    def covers(self, transport: str, database: str, user: str) -> bool:
        """Whether it certainly matches all that these words of another rule match."""
        return (
            transport in TRANSPORTS[self.kind]
            and (
                database in self.databases
                or ("all" in self.databases and database != "replication")
            )
            and (user in self.users or "all" in self.users)
        )

    def certain_hosts(self, found: Mapping[str, list[str]]) -> list[str]:
        """None for a host name, which matches only if the reverse lookup agrees."""
        if self.mask:
            bits = "".join(f"{byte:08b}" for byte in ip_address(self.mask).packed)
            return [] if "01" in bits else [network(f"{self.address}/{bits.count('1')}")]
        if self.address in INTERFACES:
            return found[self.address]
        return [EVERYWHERE] if self.address == "all" else []

    def possible_hosts(self, found: Mapping[str, list[str]]) -> list[str]:
        if self.mask or self.address in ("all", *INTERFACES):
            return self.certain_hosts(found) or [EVERYWHERE]
        if self.address.startswith("."):
            return [f"*{self.address}"]
        return found[self.address] or [self.address]


class LoginReader:
    """The server shows only the file, not the rules that it has loaded. So a rule counts from when
    it is written until the server has loaded a valid file without it."""

    def __init__(self) -> None:
        self._hosts = Hosts()
        self._loaded: list[Rule] | None = None
        """The rules that the server is taken to use: those in the file at the first `read`, or at
        the first one after a reload if the file was valid."""
        self._loaded_at: object = None
        """pg_conf_load_time() at the last `read`. A change shows a reload."""

    async def read(self, lines: list[Rule], loaded_at: object) -> LoginRules:
        """`lines`: those of RULES, read after `loaded_at`."""
        written = [rule for rule in lines if rule.kind in TRANSPORTS]
        valid = lines and not any(rule.invalid for rule in lines)
        if self._loaded is None or (valid and loaded_at != self._loaded_at):
            self._loaded = written
        self._loaded_at = loaded_at
        rules = self._loaded + written
        if not any(rule.no_secret for rule in rules):
            return login_rules(())
        names = {
            rule.address
            for rule in rules
            if rule.address in INTERFACES or (rule.no_secret and not rule.mask)
        }
        found = await self._hosts.look_up({one for one in names - {"all"} if one[:1] != "."})
        return login_rules((*_open_rules(written, found), *_open_rules(self._loaded, found)))


def _open_rules(rules: list[Rule], found: Mapping[str, list[str]]) -> Iterator[AddressRule]:
    """The first rule that matches a connection decides."""
    for index, rule in enumerate(rules):
        if rule.no_secret:
            for login in product(TRANSPORTS[rule.kind], rule.databases, rule.users):
                earlier = (one for one in rules[:index] if not one.no_secret and one.covers(*login))
                yield AddressRule(
                    origin=f"pg_hba.conf, line {rule.line}",
                    hosts=rule.possible_hosts(found),
                    except_hosts=[host for one in earlier for host in one.certain_hosts(found)],
                )

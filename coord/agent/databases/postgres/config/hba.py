"""Reads pg_hba.conf far enough to predict which connections it rejects."""

import ipaddress
import re
from dataclasses import dataclass


@dataclass(frozen=True, slots=True)
class Rule:
    """A rule for TCP connections."""

    line: int
    kind: str
    databases: list[str]
    users: list[str]
    address: str
    method: str


def parse_rules(text: str) -> list[Rule]:
    """An include becomes a rule that may match everything, with the method "unknown"."""
    rules, continued = [], ""
    for number, line in enumerate(text.splitlines(), 1):
        if line.endswith("\\"):
            continued += line[:-1]
            continue
        tokens = re.findall(r'#.*|(?:"[^"]*"|,\s*|[^\s"#])+', continued + line)
        fields, continued = [one for one in tokens if not one.startswith("#")], ""
        if fields and fields[0].startswith("include"):
            rules.append(Rule(number, "host", ["@"], ["@"], "all", "unknown"))
        elif len(fields) >= 5 and fields[0].startswith("host"):
            if len(fields) > 5 and re.search(r"[.:]", fields[4]):  # A separate netmask.
                fields[3:5] = [f"{fields[3]}/{fields[4]}"]
            databases, users = (re.split(r",\s*", one.replace('"', "")) for one in fields[1:3])
            rules.append(Rule(number, fields[0], databases, users, fields[3], fields[4]))
    return rules


def method_for(rules: list[Rule], database: str, user: str, client: str, *, tls: bool) -> str:
    """The authentication method. "unknown" if it depends on groups, patterns or host names."""
    for rule in rules:
        # "all" does not cover physical replication.
        databases = [one for one in rule.databases if (one, database) != ("all", "replication")]
        matches = (
            rule.kind in ("host", "hostnogssenc", "hostssl" if tls else "hostnossl"),
            _names_match(databases, database),
            _names_match(rule.users, user),
            _address_matches(rule.address, client),
        )
        if False not in matches:
            return "unknown" if None in matches else rule.method
    return "reject"


def _names_match(names: list[str], name: str) -> bool | None:
    if name in names or "all" in names:
        return True
    indirect = ("+", "@", "/", "sameuser", "samerole", "samegroup")
    return None if any(one.startswith(indirect) for one in names) else False


def _address_matches(network: str, client: str) -> bool | None:
    if network == "all":
        return True
    try:
        return ipaddress.ip_address(client) in ipaddress.ip_network(network, strict=False)
    except ValueError:
        return None

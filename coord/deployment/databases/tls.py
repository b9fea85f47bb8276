"""The settings with which a database of the directory uses TLS from the cluster's CA.

They come in three steps, so that a running group can take them: each member accepts the others
while those are one step behind. A new service takes all steps at once.
"""

import re
from collections.abc import Callable, Iterable
from pathlib import Path
from typing import Final

from coord.config import certs
from coord.config.cert_checks import host_names
from coord.config.chains import parse
from coord.config.load import read_text
from coord.deployment.directory.agent_file import AgentFile
from coord.deployment.directory.edits import Edits
from coord.deployment.directory.inventory import Service
from coord.deployment.layout import CERTS, DATABASES, ROUTER_FILE, ServicePaths
from coord.deployment.model import Unit
from coord.errors import ConfigError
from coord.net.addresses import split_address

POOL_FILE: Final = "pgbouncer.ini"
_LOOPBACK: Final = ("localhost", "127.0.0.1", "::1")
"""The names by which an application reaches a router on its own host."""
_OWN_TLS: Final = re.compile(r"(--)?(ssl|tls|access|require|config_file|replication_role)")
_FIRST_RULE: Final = re.compile(
    r"(local|host) (all|replication) all( all| 127.0.0.1/32| ::1/128)? scram-sha-256"
)
"""Those that a new database has in its pg_hba.conf."""


class DatabaseTls:
    """Raises ConfigError."""

    def __init__(self, directory: Path, service: Service) -> None:
        self._certs = directory / CERTS
        self._paths = ServicePaths(service.name)
        self._folder = directory / self._paths.source
        sources = {host: AgentFile(self._folder, host) for host in service.hosts}
        self._files = {host: source.own for host, source in sources.items()}
        self._agents = [source.values for source in sources.values()]
        self._edited = {source.shared or source.own for source in sources.values()}
        self.kind = next(
            (kind for kind in DATABASES if all(kind in one for one in self._agents)), ""
        )
        """Empty for a program."""

    @property
    def has_begun(self) -> bool:
        return bool(self.kind) and self._paths.server["cert"] in str(self._agents[0][self.kind])

    def remaining_steps(self) -> list[Callable[[Edits], None]]:
        if not self.kind:
            return []
        steps: list[Callable[[Edits], None]] = [self._offer, self._verify, self._require]
        if self.has_begun:
            marks = ({"sslrootcert", "tls_ca"}, {"access", "require_client_cert"})
            keys = self._agents[0][self.kind].keys()
            return [step for step, mark in zip(steps[1:], marks, strict=True) if not keys & mark]
        for path, agent in zip(self._files.values(), self._agents, strict=True):
            names = (*agent[self.kind], *agent[self.kind].get("options", ()))
            own = next(filter(None, map(_OWN_TLS.match, names)), None)
            if own or agent["member"].get("cert") != self._paths.credentials["cert"]:
                raise ConfigError(f"{path} has its own settings for TLS or logins: add TLS by hand")
        for path in self._routers_with("--pgbouncer-config"):
            raise ConfigError(f"{path} has its own settings for PgBouncer: add TLS by hand")
        return steps

    def issue_certificates(self, edits: Edits) -> None:
        """Where one is missing or lacks an address. Each names all hosts, because a router passes
        its callers' TLS on to another host's server."""
        names = [split_address(agent["member"]["address"])[0] for agent in self._agents]
        names += re.findall(r"([\w.:]+)/\d", str([one.get("virtual_ip") for one in self._agents]))
        if (self._certs / "ca.key").exists():  # Otherwise older certificates have to do.
            names += _LOOPBACK
        for name in map(self._paths.server_identity, self._files):
            cert, key = (self._certs / f"{name}.{end}" for end in ("crt", "key"))
            if not cert.exists() or set(names) - set(host_names(parse(cert.read_bytes())[0])):
                edits.vacate(cert, key)
                certs.issue(self._certs, name, kind="server", hosts=names)

    def _offer(self, edits: Edits) -> None:
        self.issue_certificates(edits)
        files = {"ca": self._paths.credentials["ca"], **self._paths.server}.items()
        if self.kind == "postgres":
            options = (f"ssl_{name}_file={path}" for name, path in files)
            self._change(edits, "ssl=on", *options, sslmode="prefer")
        else:
            options = (f"ssl-{name}={path}" for name, path in files)
            self._change(edits, *options, tls=self.kind == "mysql")

    def _verify(self, edits: Edits) -> None:
        ca, cert, key = self._paths.credentials.values()
        if self.kind != "postgres":
            self._change(edits, tls=None, tls_ca=ca, tls_cert=cert, tls_key=key)
            return
        self._change(edits, sslmode=None, sslrootcert=ca, sslcert=cert, sslkey=key)
        if pooling := self._routers_with("--auth-file"):
            lines = ["[pgbouncer]", "client_tls_sslmode = require"]
            lines += [f"client_tls_{name}_file = {at}" for name, at in self._paths.server.items()]
            lines += ["server_tls_sslmode = verify-ca", f"server_tls_ca_file = {ca}", ""]
            edits.create(self._folder / POOL_FILE, "\n".join(lines))
        for path in pooling:
            options = f"--pgbouncer-config {self._paths.etc}/{POOL_FILE} --auth-file"
            edits.replace(path, read_text(path).replace("--auth-file", options))

    def _require(self, edits: Edits) -> None:
        if self.kind != "postgres":
            self._change(edits, "require-secure-transport=ON", require_client_cert=True)
            return
        role = self._agents[0][self.kind].get("role", "coord")
        rules = [
            "local all,replication all scram-sha-256",
            f"hostssl all,replication {role} all scram-sha-256 clientcert=verify-ca",
            "hostssl all all all scram-sha-256",
            "hostssl replication all all scram-sha-256 clientcert=verify-ca",
        ]
        self._change(edits, access=rules)

    def _change(self, edits: Edits, *options: str, **keys: object) -> None:
        """None removes a key."""
        for path in self._edited:
            with edits.document(path) as file:
                table = file.setdefault(self.kind, {})
                table.setdefault("options", []).extend(options)
                table["options"].multiline(True)
                for key, value in keys.items():
                    table.pop(key, None)
                    if value is not None:
                        table[key] = value
                    if isinstance(value, list):
                        table[key].multiline(True)

    def _routers_with(self, option: str) -> list[Path]:
        paths = (path.with_name(ROUTER_FILE) for path in self._files.values())
        return [path for path in paths if path.exists() and option in read_text(path)]


def outdated_certificates(units: Iterable[Unit]) -> list[str]:
    """A warning for each service with certificates as 0.3.0 issued them."""
    services = {
        unit.group
        for unit in units
        for file in unit.files
        if unit.database and file.path == ServicePaths(unit.group).server["cert"]
        if file.source and file.source.with_name("ca.key").exists()
        if lacks_loopback(file.content)
    }
    return [
        f"some drivers cannot verify the certificates of {name}; renew them with `coordctl service "
        f"secure {name}`"
        for name in sorted(services)
    ]


def lacks_loopback(cert: bytes) -> bool:
    try:
        return not set(_LOOPBACK) <= set(host_names(parse(cert)[0]))
    except (ValueError, IndexError):  # The server reports a damaged file.
        return False


def has_own_rules(hba: str) -> bool:
    """Whether someone has edited this pg_hba.conf, which `access` would replace."""
    rules = [
        rule for line in hba.splitlines() if (rule := " ".join(line.partition("#")[0].split()))
    ]
    is_open = not rules or "host all all all scram-sha-256" in rules
    return not (is_open and all(map(_FIRST_RULE.fullmatch, rules)))

"""The names of the files in a cluster's directory, and their places on a host."""

import re
from dataclasses import dataclass
from typing import Final

CLUSTER_FILE: Final = "cluster.toml"
DEPLOY_FILE: Final = "deploy.toml"
REPLACING_FILE: Final = ".replacing"
"""Has a line with the arguments of each unfinished `replace-host`."""
CERTS: Final = "certs"
DASHBOARD_TOKEN_FILE: Final = "dashboard-token"
AGENT_FILE: Final = "agent.toml"
REQUIREMENTS_FILE: Final = "requirements.txt"
"""A service's key in deploy.toml."""
ROUTER_FILE: Final = "router.env"
READ_ROUTER_FILE: Final = "read-router.env"
ROUTER_KEYS: Final = {"router": ROUTER_FILE, "read_router": READ_ROUTER_FILE}
"""The keys of a service in deploy.toml that put these files to use."""
ROUTER_ENDPOINTS: Final = re.compile(r"(?m)(?<=^COORD_ENDPOINTS=)[^\s\"']+")
"""Their list in a router's file."""
LAST_PRIMARY_FILE: Final = ".last-primary"
"""Names the last primary of a removed database whose data remain."""
APP_PASSWORD: Final = "app-password"
IGNORED_SECRETS: Final = "/*password\n/*password.*\n/*first.sql*\n/*users.txt*\n"
"""A service's .gitignore, which also covers editors' and temporary copies."""
LOCAL: Final = ".local"
"""After a database's name: its file of variables names only the router on the program's host."""
HOSTS: Final = "hosts"
"""In a service's folder: has a folder for each host."""
DROP_INS: Final = {"agent": "agent.d", "router": "router.d"}
"""In a service's folder, by the kind of unit."""
DATABASES: Final = ("postgres", "mariadb", "mysql")
UNPINNED: Final = "auto"
"""As a service's version in deploy.toml: the next deployment writes the hosts' version there."""

SECRET_NAME: Final = re.compile(
    r"(?i)(passw(or)?d|secret|token|(api|secret|access).?key)(=|$)|://[^/\s]*:\S*@"
)
"""An option, variable or URL that looks as if it held a secret."""
HOST_NAME: Final = re.compile(r"[A-Za-z0-9][A-Za-z0-9._-]{0,62}")
HOST_NAME_RULE: Final = "1 to 63 letters, digits or . _ -, the first a letter or digit"
SERVICE_NAME: Final = re.compile(r"(?!(?:agent|router|deploy)$)[a-z][a-z0-9_-]{0,25}")
"""A user's name has at most 32 characters, and coord uses /var/lib/coord-{agent,router,deploy}."""
SERVICE_NAME_RULE: Final = (
    "1 to 26 lower-case letters, digits, _ or -, the first a letter, "
    "and not agent, router or deploy"
)
_TAKEN: Final = re.compile(
    r"coord|root|public|none|postgres|template[01]|pg_.*|pgbouncer|replication|mysql|sys|test"
    r"|(information|performance)_schema"
)
"""Names of users and databases that the servers, the agent or the router have or reserve."""


@dataclass(frozen=True, slots=True)
class ServicePaths:
    name: str

    @property
    def source(self) -> str:
        """Its folder in the cluster's directory."""
        return f"services/{self.name}"

    @property
    def user(self) -> str:
        """Its system user and group."""
        return f"coord-{self.name}"

    @property
    def etc(self) -> str:
        """Its folder on a host, which no other service can read."""
        return f"/etc/{self.user}"

    @property
    def home(self) -> str:
        return f"/var/lib/{self.user}"

    @property
    def backups(self) -> str:
        """On a host: has the database's nightly backups."""
        return f"{self.home}/backups"

    @property
    def application(self) -> str:
        """The name of the application's user and database."""
        name = self.name.replace("-", "_")
        return "app" if _TAKEN.fullmatch(name) else name

    @property
    def environments(self) -> str:
        """On a host: has a Python environment for each version of its requirements, and the script
        `python`, which starts the current one."""
        return f"/opt/coord/services/{self.name}"

    def database_file(self, stem: str) -> str:
        """On a host: has the variables with which it connects to a database. `stem` is the
        database's name, perhaps followed by LOCAL."""
        return f"{self.etc}/databases/{stem}.env"

    @property
    def locks(self) -> str:
        """The access pattern for its locks. No service's name has a slash."""
        return f"{self.name}/*"

    @property
    def credentials(self) -> dict[str, str]:
        """The paths on a host, by their key in an agent's file."""
        names = {"ca": "ca.crt", "cert": "member.crt", "key": "member.key"}
        return {key: f"{self.etc}/{name}" for key, name in names.items()}

    @property
    def server(self) -> dict[str, str]:
        """The paths of a database server's certificate and key on a host."""
        return {"cert": f"{self.etc}/database.crt", "key": f"{self.etc}/database.key"}

    def server_identity(self, host: str) -> str:
        return f"{self.name}.database@{host}"

    def router_instance(self, file: str) -> str:
        """Of the systemd unit that reads this file. No service has a dot in its name."""
        return f"{self.name}.read" if file == READ_ROUTER_FILE else self.name

    def identity(self, host: str) -> str:
        """The name of its certificate and access rule for a host's first machine."""
        return f"{self.name}@{host}"

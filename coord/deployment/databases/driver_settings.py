"""Connection settings in the form that each common driver takes.

A lost host closes no connection. Keepalive probes end one that is idle or awaits a result, but TCP
sends none while it repeats unacknowledged data, which needs a limit of its own. A driver's read
timeout is of no use, because it would also end a long query.

scripts/long/test-drivers tries the settings with new and old versions of the drivers.
"""

import json
import shlex
from dataclasses import dataclass
from typing import Final
from urllib.parse import quote, urlencode

from coord.net.addresses import join_address, parse_ip

CONNECT_TIMEOUT_S: Final = 5
"""Without one, a client waits for minutes for a host that is down, before it tries the next."""
_PROBE_AFTER_S: Final = 10
_LIBPQ_TIMEOUTS: Final = {
    "connect_timeout": CONNECT_TIMEOUT_S,
    "keepalives_idle": _PROBE_AFTER_S,
    "keepalives_interval": 1,
    # On Linux, this replaces the number of probes. It also ends an upload of which a live server
    # reads nothing, so it must outlast a storage stall of 30 s.
    "tcp_user_timeout": 35_000,
}
_OWN_ROUTER: Final = "run `coordctl router` on the application's host and connect to 127.0.0.1"
_KERNEL: Final = (
    "Its options cannot end all connections to a lost host, which hang for 15 minutes or longer. "
    f"Where the application runs, set `sysctl net.ipv4.tcp_keepalive_time={_PROBE_AFTER_S} "
    "net.ipv4.tcp_keepalive_intvl=2 net.ipv4.tcp_keepalive_probes=5 net.ipv4.tcp_retries2=6`, "
    f"or {_OWN_ROUTER}."
)
_LIBPQ_ONLY: Final = (
    "This URL is for programs that use libpq, such as psql, psycopg, Ruby's pg and PHP's pgsql. "
    "With other drivers, such as pgx, asyncpg and JDBC, its parameters make the login fail or have "
    "no effect."
)
_OLD_MYSQLCLIENT: Final = (
    "If mysqlclient refuses ssl_mode, as Debian's 1.4 does, replace that with "
    "read_default_file, naming a file with the lines [client] and ssl-verify-server-cert=1."
)
_UNCHECKED_ADDRESS: Final = (
    "It cannot check an IP address, so it accepts the certificate of any database of this cluster."
)
_GO_PROBES: Final = (
    "Its options cannot shorten TCP's limits, so a call to a lost host hangs for minutes unless "
    f"its context has a deadline. To end such calls without one, {_OWN_ROUTER}."
)


@dataclass(frozen=True, slots=True)
class DriverTarget:
    user: str
    """Also the database's name."""
    addresses: list[tuple[str, int]]
    """For drivers that take a list. Never empty."""
    virtual: tuple[str, int] | None
    """An address that moves with the primary."""
    routed: bool
    """Whether `addresses` are those of routers."""
    pooled: bool
    ca: str
    """The path of the CA's certificate. Empty without TLS."""

    @property
    def listed(self) -> str:
        return ",".join(join_address(*address) for address in self.addresses)

    @property
    def single(self) -> tuple[str, int]:
        return self.virtual or self.addresses[0]

    @property
    def has_standbys(self) -> bool:
        """Whether the driver has to find the primary among `addresses`."""
        return not (self.routed or self.virtual) and len(self.addresses) > 1

    @property
    def single_note(self) -> str:
        is_exposed = not self.virtual and len(self.addresses) > 1
        return is_exposed * (
            f"It takes only one host. To survive that host's loss, {_OWN_ROUTER}, or give the "
            "service a virtual IP and print these settings again."
        )


@dataclass(frozen=True, slots=True)
class DriverSettings:
    text: str
    """One line: a URL, a command, or an expression in the driver's language."""
    notes: tuple[str, ...]


def driver_settings(database: str, target: DriverTarget) -> dict[str, DriverSettings]:
    """Leaves out the drivers that could not find the primary."""
    if database == "postgres":
        return _for_postgres(target)
    return {} if target.has_standbys else _for_mysql(database, target)


def postgres_url(target: DriverTarget) -> str:
    """The URL that libpq, Django's URL parsers and SQLAlchemy all accept.

    dj-database-url and SQLAlchemy take only one port before the path, so several addresses are in
    the query. But Django's HOST and PORT come from before the path, and `dbshell` and settings that
    assign OPTIONS have nothing else. So the hosts are there too, unless they differ in their ports
    or one is an IPv6 address.
    """
    drivers = _for_postgres(target)
    if len(target.addresses) == 1:
        return drivers["psycopg"].text
    hosts = ",".join(host for host, _ in target.addresses)
    port, *other_ports = {port for _, port in target.addresses}
    location = "" if other_ports or ":" in hosts else f"{hosts}:{port}"
    return drivers["sqlalchemy"].text.replace("+psycopg", "", 1).replace("@", f"@{location}", 1)


def plain_postgres_url(target: DriverTarget, *, has_own_tls: bool) -> str:
    """A URL with one address that libpq, lib/pq, pgx, asyncpg and node-postgres all accept.

    asyncpg sends even connect_timeout to the server. lib/pq requires TLS by default, and has no
    mode `prefer`. With the operator's own TLS, whose CA is unknown, each driver keeps its default.
    """
    tls = _postgres_tls(target) or ({} if has_own_tls else {"sslmode": "disable"})
    return _url(f"postgresql://{target.user}@{join_address(*target.single)}/{target.user}", **tls)


def _postgres_tls(target: DriverTarget) -> dict[str, str]:
    return {"sslmode": "verify-full", "sslrootcert": target.ca} if target.ca else {}


def _for_postgres(target: DriverTarget) -> dict[str, DriverSettings]:
    user, pooled, tls = target.user, target.pooled, _postgres_tls(target)
    primary = {} if target.routed else {"target_session_attrs": "read-write"}
    libpq = {**_LIBPQ_TIMEOUTS, **primary, **tls}
    hosts, ports = (",".join(map(str, part)) for part in zip(*target.addresses, strict=True))
    url = _url(f"postgresql://{user}@{target.listed}/{user}", **libpq)
    sqlalchemy = _url(f"{user}@/{user}", host=hosts, port=ports, **libpq)
    unprepared = "Pass prepare_threshold=None to psycopg, because the router pools." * pooled
    several = len(target.addresses) > 1
    keep = several * (
        f"While the first host is down, each new connection waits up to {CONNECT_TIMEOUT_S} s, so "
        "keep all connections in a pool, without overflow."
    )
    old = several * (
        "Early versions of psycopg 3, such as Debian 12's, give up when the first host times out. "
        "Use 3.2 or later, or psycopg2."
    )
    django = _django("postgresql", user, hosts, ports, libpq)
    if several:  # By default it connects for each request, which would wait for a lost host.
        django |= {"CONN_MAX_AGE": None, "CONN_HEALTH_CHECKS": True}
    asgi = several * "Under ASGI or gevent, replace CONN_MAX_AGE with 'pool': True in OPTIONS."
    jdbc = {"user": user, "connectTimeout": CONNECT_TIMEOUT_S, "tcpKeepAlive": "true", **tls}
    if not target.routed:
        jdbc["targetServerType"] = "primary"
    if pooled:
        django["DISABLE_SERVER_SIDE_CURSORS"] = True
        jdbc["prepareThreshold"] = 0
    # asyncpg uses Python's URL parser, which takes brackets only if the first host has them.
    ipv6_first = sorted(target.addresses, key=lambda address: ":" not in address[0])
    addresses = [target.virtual] if target.virtual else ipv6_first
    # asyncpg sends parameters that it does not know to the server, and has no timeout per host.
    asyncpg = _url(
        f"postgresql://{user}@{','.join(join_address(*one) for one in addresses)}/{user}",
        **(primary if target.has_standbys else {}),
        **tls,
    )
    # pgx sends libpq's keepalive parameters to the server, which refuses them.
    pgx = {"connect_timeout": CONNECT_TIMEOUT_S, **primary, **tls}
    if pooled:
        pgx["default_query_exec_mode"] = "cache_describe"  # It names no prepared statements.
    pgx_url = _url(f"postgresql://{user}@{target.listed}/{user}", **pgx)
    if several and ":" in hosts:  # Go's URL parser takes an IPv6 address only as the sole host.
        pgx_url = _url(f"postgresql://{user}@/{user}", host=hosts, port=ports, **pgx)
    found = {
        "psql": _settings(url, _LIBPQ_ONLY),
        "psycopg": _settings(url, unprepared, keep, old),
        "sqlalchemy": _settings(f"postgresql+psycopg://{sqlalchemy}", unprepared, keep, old),
        "sqlalchemy-psycopg2": _settings(f"postgresql+psycopg2://{sqlalchemy}", keep),
        "django": _settings(repr(django), asgi, old),
        "asyncpg": _settings(
            asyncpg,
            "It needs version 0.28 or later." * target.has_standbys,
            "Pass statement_cache_size=0, because the router pools." * pooled,
            f"It does not notice that a host is silent. To survive a host's loss, {_OWN_ROUTER}.",
        ),
        "jdbc": _settings(_url(f"jdbc:postgresql://{target.listed}/{user}", **jdbc), _KERNEL),
        "pgx": _settings(pgx_url, keep, _GO_PROBES),
    }
    if not target.has_standbys:
        # Without ssl.host, it checks the certificate of an IP address for the name localhost.
        verify = f"host: {json.dumps(target.single[0])}"
        probes = f"keepAlive: true, keepAliveInitialDelayMillis: {_PROBE_AFTER_S * 1000}"
        found["node-postgres"] = _for_node(target, probes, verify)
    return found


def _for_mysql(database: str, target: DriverTarget) -> dict[str, DriverSettings]:
    user, ca, (host, port) = target.user, target.ca, target.single
    note = target.single_note or _KERNEL
    login = {"host": host, "port": port, "user": user, "database": user}
    command = [database, "--protocol=tcp", *(f"--{key}={value}" for key, value in login.items())]
    jdbc = {"user": user, "connectTimeout": CONNECT_TIMEOUT_S * 1000}
    if database == "mariadb":
        scheme, verify = "mariadb:sequential", "--ssl-verify-server-cert"
        jdbc_note = (
            f"On Linux, adding `&tcpKeepIdle={_PROBE_AFTER_S}&tcpKeepInterval=2&tcpKeepCount=5` "
            "can replace the three keepalive settings of the kernel. On Windows, that can make "
            "every connection fail."
        )
        # Connector/J 2 ignores sslMode.
        jdbc |= {"sslMode": "verify-full", "serverSslCert": ca, "useSsl": "true"} if ca else {}
    else:
        scheme, verify = "mysql", "--ssl-mode=VERIFY_IDENTITY"
        # Otherwise an open connection keeps trying the first host, and drops its session for it.
        jdbc |= {"queriesBeforeRetrySource": 0, "secondsBeforeRetrySource": 0}
        jdbc |= {"failOverReadOnly": "false"} | ({"sslMode": "VERIFY_IDENTITY"} if ca else {})
        jdbc_note = f"Add {ca} to Java's trust store." if ca else ""
    command += [f"--ssl-ca={ca}", verify] if ca else []
    pymysql = {"ssl": {"ca": ca}} if ca else {}
    mysqlclient = {"ssl_mode": "VERIFY_IDENTITY", **pymysql} if ca else {}
    old = _OLD_MYSQLCLIENT if ca else ""
    unchecked = _UNCHECKED_ADDRESS if ca and parse_ip(host) else ""
    sqlalchemy = f"mysql+pymysql://{user}@{join_address(host, port)}/{user}"
    probes = f"enableKeepAlive: true, keepAliveInitialDelay: {_PROBE_AFTER_S * 1000}"
    jdbc_url = _url(f"jdbc:{scheme}://{target.listed}/{user}", **jdbc)
    # A DSN cannot name a CA. Go reads that variable in addition to the system's directories.
    go = {"timeout": f"{CONNECT_TIMEOUT_S}s"} | ({"tls": "true"} if ca else {})
    go_note = (
        f"Set SSL_CERT_FILE={ca} on Linux, or pass that CA to mysql.RegisterTLSConfig and put its "
        "name in place of `true`."
    )
    return {
        database: _settings(shlex.join([*command, "--password"]), note),
        "pymysql": _settings(repr({**login, **pymysql}), note),
        "mysqlclient": _settings(repr({**login, **mysqlclient}), note, old),
        "sqlalchemy": _settings(_url(sqlalchemy, ssl_ca=ca) if ca else sqlalchemy, note),
        "django": _settings(repr(_django("mysql", user, host, str(port), mysqlclient)), note, old),
        "mysql2": _for_node(target, probes, "verifyIdentity: true", unchecked),
        "jdbc": _settings(jdbc_url, _KERNEL, jdbc_note),
        "go-sql-driver": _settings(
            _url(f"{user}@tcp({join_address(host, port)})/{user}", **go),
            target.single_note,
            go_note if ca else "",
            _GO_PROBES,
        ),
    }


def _for_node(target: DriverTarget, probes: str, verify: str, note: str = "") -> DriverSettings:
    """Settings for Node.js. Probes suffice, because a virtual IP's next host resets connections."""
    host, port, user, ca = map(json.dumps, (*target.single, target.user, target.ca))
    tls = f", ssl: {{ca: fs.readFileSync({ca}), {verify}}}" if target.ca else ""
    text = f"{{host: {host}, port: {port}, user: {user}, database: {user}, {probes}{tls}}}"
    return _settings(text, target.single_note, note)


def _django(engine: str, user: str, host: str, port: str, options: object) -> dict[str, object]:
    login = {"NAME": user, "USER": user, "HOST": host, "PORT": port}
    return {"ENGINE": f"django.db.backends.{engine}", **login, "OPTIONS": options}


def _url(base: str, /, **query: object) -> str:
    return f"{base}?{urlencode(query, safe='/,:', quote_via=quote)}" if query else base


def _settings(text: str, *notes: str) -> DriverSettings:
    return DriverSettings(text, tuple(filter(None, notes)))

"""The warnings of status output, and the table of their codes.

Programs decide by a warning's code, never by its text. A released code keeps its name and meaning.
docs/reference/warnings.md is generated from the classes below, with their docstrings. Every code
needs a remedy in docs/how-to/remedies.md.
"""

from typing import Final, NamedTuple

UNKNOWN_CODE: Final = "unknown"
"""The code of a warning whose sender gave none."""
_DECLARED: Final[set[str]] = set()


class StatusWarning(NamedTuple):
    """See the API's message of this name."""

    code: str
    summary: str
    message: str
    group: str = ""
    member: str = ""
    node: str = ""
    router: str = ""

    def __str__(self) -> str:
        return self.message


class Code:
    """A kind of warning. Not an Enum, whose creation would delay every start of coordctl."""

    def __init__(self, meaning: str) -> None:
        self.meaning = meaning

    def __set_name__(self, table: type, name: str) -> None:
        self.name = name.lower()
        _DECLARED.add(self.name)

    def __call__(
        self, summary: str, rest: str = "", *, message: str = "", **subjects: str
    ) -> StatusWarning:
        """A warning of this kind. By default, its message is `summary` followed by `rest`."""
        return StatusWarning(self.name, summary, message or summary + rest, **subjects)


def remedy_command(*codes: str) -> str:
    """The command that prints the remedies. Members can send any text as a code, so only declared
    ones are repeated in what an operator will paste into a shell."""
    known = (code if code in _DECLARED else UNKNOWN_CODE for code in codes)
    return f"coordctl help {' '.join(dict.fromkeys(known))}"


class ClusterCode:
    """These are about the nodes, or the cluster as a whole."""

    STALE = Code("The answer may be out of date. It comes first, also in each group.")
    ROLLED_BACK = Code("All nodes were rolled back to an old copy in the last day.")
    UNKNOWN_CHANGE = Code("A client has seen a test copy, or changes that all nodes have lost.")
    NO_MAJORITY = Code("No majority of the nodes answers.")
    EVEN_VOTERS = Code("The number of voting nodes is even.")
    NODE_FIRST_START = Code("A new node waits for the others to connect.")
    NODE_UNREACHABLE = Code(
        "A node is disconnected or silent. Its `unreachable_cause` may say why."
    )
    NODE_ABSTAINING = Code("A node has lost acknowledged entries, and does not vote.")
    NODE_BEHIND = Code("A node lacks many entries of the log.")
    NODE_STALLED = Code("A node's process has recently stalled.")
    WALL_CLOCK_OFFSET = Code("A node's wall clock differs from the cluster's time.")
    DISK_STALLED = Code("A sync of a node's disk does not end.")
    DISK_SLOW = Code("A node has recently had slow syncs.")
    DISK_SPACE_LOW = Code("A node has little disk space left.")
    DISK_SPACE_CRITICAL = Code("A node has so little space that it avoids leading.")
    DISK_INODES_LOW = Code("A node has few inodes left.")
    DISK_INODES_CRITICAL = Code("A node has so few inodes that it avoids leading.")
    SNAPSHOT_FAILS = Code("A node cannot save a snapshot, so its journal keeps growing.")
    NODE_CERTIFICATE_EXPIRES = Code("A node's certificate or CA is near or past its end.")
    NODE_CERTIFICATE_UNUSABLE = Code("A node cannot use its new certificate files.")
    CLIENT_CERTIFICATE_EXPIRES = Code("A client's certificate or CA is near or past its end.")
    TIMING_VIOLATED = Code("A setting other than a lease does not fit the measured latency.")
    LEASE_TOO_SHORT = Code("A lease is too short for the measured latency.")
    NODES_OVERLOADED = Code("Most nodes are short of CPU for their members.")
    RENEWALS_LATE = Code("A primary's renewals are repeatedly late.")
    FREQUENT_ELECTIONS = Code("The nodes often elect a new leader without being asked to.")
    CLOCK_DRIFT = Code("Two nodes' clocks drift apart faster than is allowed.")
    RESTORE_WAIT = Code("Nothing is granted yet after a restore or a rollback.")
    GROUP_AWAITED = Code("If this group is created, it waits for a primary from before a restore.")
    CONFIG_NOT_IN_EFFECT = Code("A node's file is invalid, or differs from what is in effect.")


class GroupCode:
    """The leader derives these from the state of a group and its members."""

    OWNER_STARTING = Code("The owner of a slot does not serve yet.")
    OWNER_FAILING = Code("The owner of a slot no longer serves.")
    DELETING = Code("The group is being deleted.")
    NO_PRIMARY = Code("A slot has lost its owner.")
    NO_PRIMARY_YET = Code("A slot has never had an owner.")
    OLD_LEASES_WAIT = Code("A slot or lock waits for the leases from before a restore to expire.")
    LAST_PRIMARY_UNKNOWN = Code("After a restore, an operator must name the last primary.")
    OPERATOR_NEEDED = Code("A vacant slot or lock is not granted automatically.")
    FAILOVER_LIMIT = Code("The group has reached `max_failovers`.")
    NO_ADDRESS = Code("The group has routers, but a member has no address.")
    NO_STANDBY = Code("No standby could take over.")
    MEMBER_LOST = Code("A database's member has died or was stopped, and was not removed.")
    MEMBER_ID_SHARED = Code("A second process has asked for a live member's id for over a lease.")
    STANDBY_BEHIND = Code("A standby's replay lag is over 5 s, so a failover to it would be slow.")
    SINGLE_ZONE = Code("All eligible members are in one zone.")
    PASSED_OVER = Code("A member lost its slot before it served, so others are preferred.")
    FAILSAFE_WAIT = Code("A former primary may still be running in failsafe mode.")
    FAILSAFE_EXPOSED = Code("Despite failsafe mode, the primary would not survive an outage.")
    FAILSAFE_UNREGISTERED = Code("A member has not registered as a successor.")
    PAUSED = Code("The group is paused.")
    MEMBER_RESTARTING = Code("A standby gets no clients while `coordctl restart` is restarting it.")
    MEMBER_DEGRADED = Code("A member reports itself degraded.")
    MEMBER_FAILED = Code("A member reports itself failed.")
    MEMBER_UNFIT = Code("A standby should get no clients, as when it does not replicate.")
    RESTART_PENDING = Code("Changed settings need a restart of the program.")
    AGENT_RESTART_PENDING = Code("Changed settings need a restart of the agent's service.")
    SETTING_DIFFERS = Code("A setting differs between members.")
    OBJECTIVE_MISSED = Code("The last failover missed the group's `objective`.")
    DRILL_OVERDUE = Code("No drill has passed within `drill_every`.")


class MemberCode:
    """The SDK or the agent reports these for any kind of program."""

    HOST_CLOCK_FAILS = Code("The host clock fails, so a pause of the VM would go unnoticed.")
    PROGRAM_SLOW = Code("The program answers a health check slowly.")


class DatabaseCode:
    """The agent of a database reports these."""

    WOULD_NOT_START = Code("The configuration has an error, so `coordctl restart` refuses.")
    SERVER_CERTIFICATE_EXPIRES = Code("The server's certificate or CA is near or past its end.")
    UPDATE_NOT_IN_USE = Code("The server's package was updated, but the old version still runs.")
    SERVER_FILES_REPLACED = Code("PostgreSQL loads another version's libraries. Restart it now.")
    WAL_ARCHIVING_FAILS = Code("PostgreSQL's archive command fails.")
    WAL_ARCHIVING_STALLED = Code("PostgreSQL's archive command hangs, or is not set.")
    WAL_MISSING = Code("No running member has some WAL that the archive may lack.")
    WAL_BACKLOG_FAILS = Code("Archiving the WAL of an earlier primary fails.")
    WAL_KEPT = Code("The member keeps copies of WAL that is not archived yet.")
    PROXY_HEADERS_SUSPENDED = Code("MariaDB takes no PROXY headers: an account has no password.")
    BINARY_LOG_UNLIMITED = Code("The binary logs never expire, and no option asks for that.")
    LARGE_TRANSACTION = Code("Commits wait while a standby stores a large transaction.")
    STATEMENT_REPLICATION = Code("`binlog_format` is not `ROW`, and `options` does not set it.")
    TABLE_WITHOUT_KEY = Code("A large table of MariaDB or MySQL has no key or selective index.")
    CANNOT_BE_COPIED = Code("A clone or a backup of MariaDB or MySQL would refuse an object.")
    CONNECTIONS_USED_UP = Code("Clients use all of MariaDB's or MySQL's `max_connections`.")
    VOLUME_SPACE_LOW = Code("One of the database's volumes has less than 10 % and 10 GiB free.")
    VOLUME_STALLED = Code("One of the database's volumes has completed no write for 3 s.")
    DATA_SET_ASIDE = Code("The member keeps replaced data. The group's condition stays `ok`.")


class ReplicationCode:
    """The agent of PostgreSQL reports these, and repeats their text in `replication.detail`. Those
    of MariaDB and MySQL report only `agent_login_fails`."""

    WEAK_COMMIT_DEFAULT = Code("The commits of a role or a database wait for no standby.")
    SYNC_SETTINGS_OVERRIDDEN = Code("The settings for synchronous commits do not take effect.")
    LOGICAL_SLOTS_AT_RISK = Code("Logical replication slots would not survive a failover.")
    PHYSICAL_SLOTS_AT_RISK = Code("Other programs' physical slots exist only on the primary.")
    SUBSCRIPTIONS_AT_RISK = Code("Subscriptions could miss changes in a failover.")
    VACUUM_HELD_BACK = Code("VACUUM keeps old rows for a lost standby.")
    WAL_ARCHIVE_FOREIGN = Code("The archive has a later timeline than the primary's.")
    AGENT_LOGIN_FAILS = Code("The server runs, but the agent cannot log in.")


class RouterCode:
    """These come from the reports of a group's routers."""

    ROUTER_HOLDING = Code("The router holds callers although a member serves.")
    ROUTER_CERTIFICATE_UNUSABLE = Code("The router cannot use its new certificate files.")
    PROXY_REPLACED = Code("HAProxy or PgBouncer was updated, but the old version still runs.")
    TARGET_UNUSABLE = Code("The router cannot resolve a member's address, or check its logins.")
    TARGET_UNREACHABLE = Code("The proxy cannot connect to a member.")
    LOGIN_RULES_DENIED = Code("The router may not read a member's login rules, so refuses it.")
    OPEN_LOGIN = Code("The router refuses a server that would admit callers without a password.")
    STANDBY_OPEN_LOGIN = Code("The router would refuse a standby for that reason.")
    ROUTER_BLOCKED = Code("A server has blocked the router, or would, by `max_connect_errors`.")
    ROUTER_HOST_ACCOUNT = Code("Any caller can use an account that is meant for the router's host.")
    POOL_USERS_FILE = Code("PgBouncer's users file is invalid, or its copy cannot be saved.")
    POOL_SECRET_STALE = Code("A secret in the users file differs from the primary's.")
    POOL_SECRET_NEEDS_LOGIN = Code("A user must log in once before a new secret works.")
    POOL_SECRET_NEEDS_RESTART = Code("PgBouncer uses a former secret until it is restarted.")
    POOL_SETTINGS_UNUSABLE = Code("PgBouncer's new settings are invalid.")
    POOL_FILES_UNUSABLE = Code("PgBouncer's files cannot be updated.")
    POOL_PARAMETER_UNTRACKED = Code("PgBouncer cannot track one of `track_extra_parameters`.")
    POOL_LISTEN = Code("A pooled caller uses `LISTEN`.")

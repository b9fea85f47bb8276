"""The settings that keep the agent's sessions independent of the application's defaults.

A server, a database or a role can give a session any of these. The language of messages and
DateStyle are left alone: the agent goes by SQLSTATEs, and reads no dates.
"""

from collections.abc import Mapping
from typing import Final

AT_LOGIN: Final = {
    "role": "none",
    "statement_timeout": "0",
    "lock_timeout": "0",
    "idle_in_transaction_session_timeout": "0",
    "jit": "off",
    "max_parallel_workers_per_gather": "0",
    "array_nulls": "on",
    "extra_float_digits": "1",
    # The server's end of a lost member's connection, which may hold that member's slot.
    "tcp_keepalives_idle": "10",
    "tcp_keepalives_interval": "2",
    "tcp_keepalives_count": "5",
}
"""A login with a name that the server does not know fails. Every supported version has these."""
LATER_TIMEOUTS: Final = {"idle_session_timeout": 14, "transaction_timeout": 17}
"""Each with the first version that has it."""
EXAMINED: Final = {
    "default_transaction_isolation": "read committed",  # A standby refuses serializable.
    "default_transaction_read_only": "off",
    "search_path": "pg_catalog",
    "standard_conforming_strings": "on",
}
"""The examination compares the clients' values of these. SET leaves those in pg_settings.reset_val,
whereas an option of the login would replace them."""
LOCAL_COMMITS: Final = {"synchronous_commit": "local"}
"""The agent's own writes must not wait for standbys that it is about to configure."""


def as_options(values: Mapping[str, str]) -> str:
    """For libpq's parameter `options`."""
    return " ".join(f"-c {name}=" + value.replace(" ", r"\ ") for name, value in values.items())


def later_timeouts(version: int) -> dict[str, str]:
    return {name: "0" for name, since in LATER_TIMEOUTS.items() if version >= since}


def after_login(version: int) -> str:
    """The statements that complete AT_LOGIN on a server of this major version."""
    values = later_timeouts(version) | EXAMINED
    return "; ".join(f"SET {name} = '{value}'" for name, value in values.items())


def program_options(version: int) -> str:
    """For pg_basebackup and pg_rewind, whose sessions get all settings at the login."""
    return as_options(AT_LOGIN | later_timeouts(version) | EXAMINED)


def script_options(version: int) -> str:
    """For `first_sql`, which must be able to write, and whose statements mean what they would in
    any other session."""
    writable = {"default_transaction_read_only": "off"}
    return as_options(AT_LOGIN | later_timeouts(version) | LOCAL_COMMITS | writable)

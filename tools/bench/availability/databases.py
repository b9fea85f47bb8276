"""How the application reaches each kind of database, and the SQL that differs between them."""

import ast
from abc import ABC, abstractmethod
from collections.abc import Mapping
from contextlib import closing
from typing import Any

import psycopg
import pymysql

from tools.bench.availability.deployment import DriverSettings
from tools.bench.routed.connections import Connection, MysqlConnection, PostgresConnection


class Database(ABC):
    kind: str
    driver: str
    port: int
    """The server's own."""
    is_standby: str
    series: str
    """A table whose column `seq` has the numbers from 1 to {}."""
    imports: tuple[str, ...]
    """They fill a table from the query {}, and add its key when this database's dumps do."""

    def __init__(self, printed: Mapping[str, DriverSettings], password: str) -> None:
        """The application adds nothing to the printed settings but the password."""
        self._settings, self._password = printed[self.driver].text, password

    @abstractmethod
    def open(self, **overrides: Any) -> Any:
        """Return the driver's connection."""

    @abstractmethod
    def connect(self) -> Connection: ...

    def query(self, *statements: str, server: str = "") -> list[Any]:
        """Commit each, and return the last one's first column. `server` bypasses the proxies."""
        address = {"host": server, "port": self.port} if server else {}
        with closing(self.open(autocommit=True, **address)) as connection:
            cursor = connection.cursor()
            for statement in statements:
                cursor.execute(statement)
            return [row[0] for row in cursor.fetchall()] if cursor.description else []


class Postgres(Database):
    kind, driver, port = "postgres", "psycopg", 5432
    is_standby = "SELECT pg_is_in_recovery()"
    series = "(SELECT generate_series(1, {}) AS seq) AS series"
    imports = ("CREATE TABLE archive AS {}", "ALTER TABLE archive ADD PRIMARY KEY (seq)")

    def open(self, **overrides: Any) -> Any:
        return psycopg.connect(self._settings, password=self._password, **overrides)

    def connect(self) -> Connection:
        return PostgresConnection(self.open())


class MariaDb(Database):
    kind, driver, port = "mariadb", "pymysql", 3306
    is_standby = "SELECT CONCAT(@@read_only) NOT IN ('0', 'OFF')"
    series = "seq_1_to_{}"
    imports = ("CREATE TABLE archive (PRIMARY KEY (seq)) AS {}",)

    def open(self, **overrides: Any) -> Any:
        settings = ast.literal_eval(self._settings) | overrides
        return pymysql.connect(**settings, password=self._password)

    def connect(self) -> Connection:
        return MysqlConnection(self.open())

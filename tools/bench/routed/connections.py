"""One caller's connection to each kind of service, and the request that it sends."""

import http.client
import time
from abc import ABC, abstractmethod
from typing import Any, Self

import grpc
import psycopg
import pymysql

TIMEOUT_S = 90
"""Longer than any failover here, so that only the proxy or the server ends a request."""
FAILURES = (OSError, http.client.HTTPException, grpc.RpcError, psycopg.Error, pymysql.Error)
TABLE = ("CREATE TABLE requests (number bigint)", "CREATE INDEX numbers ON requests (number)")
"""Without a unique key, so that a request that is executed twice shows."""
INSERT = "INSERT INTO requests VALUES (%s)"
SELECT = "SELECT count(*) FROM requests WHERE number = %s"


class Connection(ABC):
    begun = False
    """Whether the server has acknowledged a BEGIN, and not yet its COMMIT."""

    @abstractmethod
    def call(self, number: int, work_s: float) -> None:
        """Raises one of FAILURES unless the request is acknowledged."""

    @abstractmethod
    def close(self) -> None: ...


class HttpConnection(Connection):
    def __init__(self, address: str) -> None:
        self._connection = http.client.HTTPConnection(address, timeout=TIMEOUT_S)

    def call(self, number: int, work_s: float) -> None:
        self._connection.request("POST", f"/{number}/{work_s}")
        response = self._connection.getresponse()
        response.read()
        if response.status != http.HTTPStatus.OK:
            raise http.client.HTTPException(f"status {response.status}")

    def close(self) -> None:
        self._connection.close()


class GrpcConnection(Connection):
    def __init__(self, address: str) -> None:
        # Channels would otherwise share one connection.
        options = [("grpc.use_local_subchannel_pool", 1)]
        self._channel = grpc.insecure_channel(address, options)

    def call(self, number: int, work_s: float) -> None:
        call: grpc.UnaryUnaryMultiCallable[bytes, bytes] = self._channel.unary_unary("/bench/Call")
        call(f"{number}/{work_s}".encode(), timeout=TIMEOUT_S)

    def close(self) -> None:
        self._channel.close()


class PostgresConnection(Connection):
    def __init__(self, connection: psycopg.Connection[Any]) -> None:
        self._connection = connection

    @classmethod
    def open(cls, dsn: str, *, prepare: bool = True) -> Self:
        connection = psycopg.connect(dsn, connect_timeout=TIMEOUT_S)
        if not prepare:
            connection.prepare_threshold = None
        return cls(connection)

    def call(self, number: int, work_s: float) -> None:
        with self._connection.transaction():
            self.begun = True
            self._connection.execute(INSERT, (number,))
            if work_s:
                time.sleep(work_s)
            self._connection.execute(SELECT, (number,))
            # On a closed connection, the block would end without a COMMIT and without an error.
            if self._connection.closed:
                raise psycopg.OperationalError("the connection is closed")
        self.begun = False

    def close(self) -> None:
        self._connection.close()


class MysqlConnection(Connection):
    def __init__(self, connection: "pymysql.Connection[Any]") -> None:
        self._connection = connection

    @classmethod
    def open(cls, host: str, port: int, password: str) -> Self:
        connection = pymysql.connect(
            host=host,
            port=port,
            user="caller",
            password=password,
            database="shop",
            read_timeout=TIMEOUT_S,
            ssl_disabled=True,
        )
        return cls(connection)

    def call(self, number: int, work_s: float) -> None:
        self._connection.begin()
        self.begun = True
        cursor = self._connection.cursor()
        cursor.execute(INSERT, (number,))
        if work_s:
            time.sleep(work_s)
        cursor.execute(SELECT, (number,))
        self._connection.commit()
        self.begun = False

    def close(self) -> None:
        self._connection.close()


def describe(failure: Exception) -> str:
    if isinstance(failure, grpc.RpcError):
        return f"{failure.code().name}: {failure.details()}"
    return f"{type(failure).__name__}: {failure}".partition("\n")[0]

"""An application with a pool. Its arguments are a driver and the printed settings.

Each line `NAME SQL` of its input runs concurrently, on the connection that NAME has taken from the
pool. It prints `NAME RESULT` or `NAME error ...`. An error, or `NAME release`, returns the
connection. The pools check their connections as the manual advises.
"""

import asyncio
import os
import shlex
import subprocess
import sys
import threading
from ast import literal_eval
from collections import defaultdict
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing, contextmanager, suppress
from functools import partial
from importlib import import_module

PASSWORD = os.environ["PASSWORD"]


def fetch(connection, sql):
    cursor = connection.cursor()
    cursor.execute(sql)
    return cursor.fetchone()[0] if cursor.description else None


def psycopg(_, text):
    kind = import_module("psycopg_pool").ConnectionPool
    pool = kind(
        text, kwargs={"password": PASSWORD}, max_size=9, check=kind.check_connection, open=True
    )

    def take():
        with pool.connection() as connection:
            yield partial(fetch, connection)

    return take


def sqlalchemy(driver, text):
    """Also the pool for the drivers that have none."""
    arguments = {"password": PASSWORD}
    if dialect := {"pymysql": "pymysql", "mysqlclient": "mysqldb"}.get(driver):
        arguments, text = arguments | literal_eval(text), f"mysql+{dialect}://"
    create = import_module("sqlalchemy").create_engine
    engine = create(text, connect_args=arguments, pool_pre_ping=True)

    def take():
        with closing(engine.raw_connection()) as connection:
            yield partial(fetch, connection)

    return take


def django(_, text):
    databases = {"default": literal_eval(text) | {"PASSWORD": PASSWORD}}
    import_module("django.conf").settings.configure(DATABASES=databases)
    db = import_module("django.db")

    def take():
        try:
            yield partial(fetch, db.connection)
        finally:
            db.close_old_connections()

    return take


def asyncpg(_, text):
    loop = asyncio.new_event_loop()
    threading.Thread(target=loop.run_forever, daemon=True).start()

    def run(awaitable):
        return asyncio.run_coroutine_threadsafe(asyncio.wait_for(awaitable, None), loop).result()

    pool = run(import_module("asyncpg").create_pool(text, password=PASSWORD, min_size=0, loop=loop))

    def take():
        connection = run(pool.acquire())
        try:
            yield lambda sql: run(connection.fetchval(sql))
        finally:
            run(pool.release(connection))

    return take


def command(driver, text):
    """A command-line client has no pool, so each name keeps its own process."""
    line = ["psql", text, "-XAt"] if driver == "psql" else shlex.split(f"{text}={PASSWORD} -Nn")
    os.environ["PGPASSWORD"] = PASSWORD
    own, pipe = threading.local(), subprocess.PIPE

    def ask(sql):
        client = vars(own).pop("client", None)
        client = client or subprocess.Popen(line, stdin=pipe, stdout=pipe, text=True)
        print(f"{sql};", file=client.stdin, flush=True)
        answer, own.client = next(client.stdout), client
        return answer.strip()

    def take():
        yield ask

    return take


def main(driver, text):
    pools = {"psycopg": psycopg, "django": django, "asyncpg": asyncpg}
    pools |= dict.fromkeys(("psql", "mariadb", "mysql"), command)
    take = contextmanager(pools.get(driver, sqlalchemy)(driver, text))
    threads, stacks, taken = defaultdict(lambda: ThreadPoolExecutor(1)), defaultdict(ExitStack), {}

    def run(name, sql):
        try:
            if name not in taken:
                taken[name] = stacks[name].enter_context(take())
            answer = "released" if sql == "release" else taken[name](sql)
        except Exception as error:
            answer, sql = f"error {error!r:.300}", "release"
        if sql == "release":
            taken.pop(name, None)
            with suppress(Exception):
                stacks[name].close()
        os.write(1, f"{name} {answer}\n".encode())

    for line in sys.stdin:
        name, sql = line.strip().split(" ", 1)
        threads[name].submit(run, name, sql)


if __name__ == "__main__":
    main(*sys.argv[1:])

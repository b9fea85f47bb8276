"""For each line `DRIVER SETTINGS` of its input, prints the result of $QUERY or the error."""

import asyncio
import os
import sys
from ast import literal_eval
from importlib import import_module

PASSWORD, QUERY = os.environ["PASSWORD"], os.environ["QUERY"]


def connect(driver, text):
    if driver.startswith("sqlalchemy"):
        create_engine = import_module("sqlalchemy").create_engine
        return create_engine(text, connect_args={"password": PASSWORD}).raw_connection()
    if driver == "django":
        if not (settings := import_module("django.conf").settings).configured:
            settings.configure()
        databases = {"default": literal_eval(text) | {"PASSWORD": PASSWORD}}
        return import_module("django.db").ConnectionHandler(databases)["default"]
    if driver == "psycopg":
        return import_module(driver).connect(text, password=PASSWORD)
    module = import_module("MySQLdb" if driver == "mysqlclient" else driver)
    return module.connect(**literal_eval(text), password=PASSWORD)


async def ask_asyncpg(text):
    connection = await import_module("asyncpg").connect(text, password=PASSWORD)
    return await connection.fetchval(QUERY)


def ask(driver, text):
    if driver == "asyncpg":
        return asyncio.run(ask_asyncpg(text))
    connection = connect(driver, text)
    cursor = connection.cursor()
    cursor.execute(QUERY)
    return cursor.fetchone()[0]


if __name__ == "__main__":
    for line in sys.stdin:
        try:
            print(ask(*line.strip().split(" ", 1)))
        except Exception as error:
            print(type(error).__name__, *str(error).split())

"""A database that is hard to copy, for MariaDB and MySQL, and a way to compare two copies."""

import re
from contextlib import suppress

import pymysql

VALUES = {
    "float DEFAULT 139.69171": ("139.69171", "3.402823466e38", "1e-45", "16777215"),
    "float(12,4)": ("139.6917", "-12345678.9"),
    "double": ("0.1e0 + 0.2e0", "-1.7976931348623157e308", "5e-324", "-1.2345678901234567e-5"),
    "decimal(65,30)": ("-" + "9" * 35 + "." + "1" * 30,),
    "bigint unsigned zerofill": ("1", "18446744073709551615"),
    "bit(64)": ("0", "18446744073709551615"),
    "enum('', '2', '1', '😀', '😁', '?') COLLATE utf8mb4_bin DEFAULT '😁'": "0123456",
    "set('a', '😀', 'it''s')": "0257",
    f"set({','.join(repr(f'm{n}') for n in range(64))})": ("'m0,m63'",),
    "date": ("'0000-00-00'", "'2023-02-31'"),
    "time(6)": ("'-838:59:58.999999'",),
    "datetime(6)": ("'9999-12-31 23:59:59.999999'",),
    "timestamp(6) NULL": ("0", "'2024-10-27 02:30:00.5'"),
    "year": ("0", "2000"),
    "varchar(50) DEFAULT 'a😀'": (r"'\0\r\n\Z\\''😀 '", "''", r"'\nUSE x;SQL_LOG_BIN'"),
    "char(3) CHARSET latin1 DEFAULT 'é'": ("x'81e9'",),
    "text CHARSET cp932": ("x'955ced40'",),
    "tinytext CHARSET utf16": ("'😀a'",),
    "binary(3) DEFAULT x'ff005c'": ("x'e05c27'",),
    "longblob": ("''", "REPEAT(x'00ff', 200000)"),
    "json": ("""'{"a":  [1.0, 1e300, "😀\\\\n"]}'""",),
    "point": ("ST_GeomFromText('POINT(1.1 2)', 4326)",),
}
MARIADB_VALUES = {
    "uuid": ("UUID()",),
    "inet6": ("'1234:678:1234::1'",),
    "inet4": ("'1.2.3.4'",),
    "text COMPRESSED": ("REPEAT('a', 999)",),
}
COMMON = """
CREATE TABLE `a ``b'; é%` (`c\n``` int AUTO_INCREMENT KEY, h int INVISIBLE) AUTO_INCREMENT 90;;
INSERT INTO `a ``b'; é%` (`c\n```, h) VALUES (0, 1), (5, 2);;
CREATE TABLE parent (n int KEY, v int AS (n + 1), s float AS (n / 3) STORED);;
CREATE TABLE child (n int, gone int, FOREIGN KEY (n) REFERENCES parent (n));;
INSERT INTO parent (n) VALUES (1);; INSERT INTO child VALUES (1, 1);;
CREATE TABLE Child (n int) PARTITION BY HASH (n) PARTITIONS 2;; INSERT INTO Child VALUES (1), (2);;
CREATE TABLE zoned (t timestamp NULL, d date AS (DATE(t)) STORED);;
INSERT INTO zoned (t) VALUES ('2024-01-01 00:30:00');;
CREATE TABLE isam (n int) ENGINE MyISAM;; INSERT INTO isam VALUES (1);;
CREATE TABLE merged (n int) ENGINE MERGE UNION (isam) INSERT_METHOD LAST;;
CREATE TABLE csv (n int NOT NULL) ENGINE CSV;; INSERT INTO csv VALUES (1);;
CREATE TABLE archived (n int) ENGINE ARCHIVE;; INSERT INTO archived VALUES (1);;
CREATE TABLE heap (n int KEY, m int, KEY USING BTREE (m)) ENGINE MEMORY;;
CREATE USER former, owner;; GRANT ALL ON *.* TO former, owner;;
CREATE DEFINER = owner FUNCTION f(n int) RETURNS text DETERMINISTIC RETURN /* c */ '😀;';;
CREATE DEFINER = former FUNCTION orphan() RETURNS int DETERMINISTIC RETURN 1;;
CREATE FUNCTION dropped(n int) RETURNS int DETERMINISTIC RETURN 1;;
CREATE TABLE dropped (n int, d date);;
CREATE DEFINER = owner VIEW v2 AS SELECT f(n) AS a, 'é😀' AS b FROM parent;;
CREATE VIEW v1 AS WITH c AS (SELECT * FROM v2) SELECT * FROM c;;
CREATE DEFINER = former VIEW v4 AS SELECT n FROM parent;; CREATE VIEW v3 AS SELECT * FROM v4;;
CREATE VIEW v5 AS SELECT orphan() AS n;;
CREATE VIEW b1 AS SELECT x.n, EXTRACT(YEAR FROM d), count(*) AS c FROM dropped x
  JOIN parent USING (n) GROUP BY 1, 2 HAVING c > 1 ORDER BY c;;
CREATE VIEW b2 AS SELECT * FROM b1;; CREATE VIEW b3 AS SELECT n, gone FROM child;;
CREATE VIEW b4 AS SELECT dropped(n) AS n FROM parent;;
CREATE TRIGGER awkward.t1 BEFORE INSERT ON awkward.isam FOR EACH ROW SET NEW.n = NEW.n + 1;;
CREATE TRIGGER t2 BEFORE INSERT ON isam FOR EACH ROW PRECEDES t1 SET NEW.n = NEW.n * 2;;
CREATE DEFINER = former TRIGGER t3 BEFORE UPDATE ON child FOR EACH ROW SET NEW.gone = 1;;
DROP TABLE dropped;; DROP FUNCTION dropped;; ALTER TABLE child DROP gone;; DROP USER former;;
CREATE EVENT e ON SCHEDULE EVERY 1 DAY STARTS '2037-01-01' DISABLE DO BEGIN DO 1; DO 2; END;;
SET sql_mode = 'ANSI,NO_BACKSLASH_ESCAPES';;
CREATE PROCEDURE "p q"() BEGIN -- it's a comment\n SELECT '\\'; SELECT ';'; END;;
SET sql_mode = '';; ALTER DATABASE COLLATE latin1_bin
"""
MARIADB = """
CREATE SEQUENCE s MAXVALUE 3 NOCACHE CYCLE;; CREATE TABLE numbered (n int DEFAULT NEXTVAL(s));;
INSERT INTO numbered VALUES (), (), (), ();;
INSERT INTO heap VALUES (1, 2);;
CREATE TABLE aria (n int CHECK (n > 0)) ENGINE Aria;;
SET check_constraint_checks = 0;; INSERT INTO aria VALUES (0);;
CREATE TABLE h1 (id int KEY, n int) WITH SYSTEM VERSIONING;;
CREATE TABLE h2 (n int, a timestamp(6) AS ROW START INVISIBLE, z timestamp(6) AS ROW END INVISIBLE,
  PERIOD FOR SYSTEM_TIME (a, z)) WITH SYSTEM VERSIONING PARTITION BY SYSTEM_TIME INTERVAL 1 DAY;;
INSERT INTO h1 VALUES (1, 1), (2, 2);; UPDATE h1 SET n = 3;; DELETE FROM h1 WHERE id = 2;;
INSERT INTO h2 VALUES (1);; UPDATE h2 SET n = 2;;
CREATE TABLE booked (n int, a date, z date, PERIOD FOR p (a, z), UNIQUE (n, p WITHOUT OVERLAPS));;
INSERT INTO booked VALUES (1, '2020-01-01', '2021-01-01');;
CREATE TABLE hashed (t text UNIQUE, FULLTEXT (t));; INSERT INTO hashed VALUES ('word');;
SET sql_mode = ORACLE;; CREATE PACKAGE k AS FUNCTION f RETURN int; END;;
CREATE PACKAGE BODY k AS FUNCTION f RETURN int AS BEGIN RETURN 1; END; END
"""
CATALOG = {
    "routine": "routine_type, routine_definition, security_type",
    "trigger": "action_order, action_statement, event_object_table",
    "event": "event_definition, starts, time_zone",
}


def create(host):
    """The database `awkward`."""
    version = host.sql("SELECT version()")[0][0]
    mariadb = "MariaDB" in version
    values = VALUES | (MARIADB_VALUES if mariadb else {})
    if not version.startswith(("8.", "10.", "11.4.")):
        values["vector(1)"] = ("x'0102c03f'",)
    statements = ["INSTALL SONAME 'ha_archive'"] * mariadb
    statements += ["CREATE DATABASE awkward CHARSET utf8mb4", "USE awkward"]
    statements.append("SET sql_mode = 'NO_AUTO_VALUE_ON_ZERO,ALLOW_INVALID_DATES'")
    for n, (column, rows) in enumerate(values.items()):
        statements.append(f"CREATE TABLE type{n} (c {column})")
        statements.append(f"INSERT INTO type{n} VALUES (NULL), ({'), ('.join(rows)})")
    host.sql(*statements, *COMMON.split(";;"), *MARIADB.split(";;") * mariadb)


def content(host, database="awkward"):
    found = {}
    with host.connect(database=database, use_unicode=False) as session, session.cursor() as cursor:
        session.decoders = {}

        def read(query):
            cursor.execute(query)
            return sorted(cursor.fetchall(), key=repr)

        for name, kind in read("SHOW FULL TABLES"):
            table = "`" + name.decode().replace("`", "``") + "`"
            if kind == b"VIEW":
                with suppress(pymysql.OperationalError):
                    found[table] = read(f"SELECT * FROM {table}")
                continue
            text = read(f"SHOW CREATE TABLE {table}")[0][1].replace(f"`{database}`.".encode(), b"")
            # MySQL adds the character set to a column that was created with a collation.
            found[table] = [re.sub(rb" CHARACTER SET \w+(?= COLLATE)", b"", text)]
            found[table] += read(f"SELECT * FROM {table}")
            if name.startswith(b"type"):
                exact = "{} + 0e0" if b"float" in text else "HEX({})"
                columns = ", ".join(map(exact.format, ("c", "DEFAULT(c)")))
                found[table] += read(f"SELECT {columns} FROM {table}")
            if kind == b"BASE TABLE" and b"GENERATED" not in text and b"json" not in text:
                found[table].append(read(f"CHECKSUM TABLE {table}")[0][1])
            if b"SYSTEM VERSIONING" in text:
                period = "a, z" if b"PERIOD" in text else "row_start, row_end"
                found[table] += read(f"SELECT n, {period} FROM {table} FOR SYSTEM_TIME ALL")
        for kind, columns in CATALOG.items():
            found[kind] = read(
                f"SELECT {kind}_name, definer, sql_mode, collation_connection, database_collation, "
                f"{columns} FROM information_schema.{kind}s WHERE {kind}_schema = '{database}'"
            )
        found["views"] = read(
            f"SELECT table_name, definer, REPLACE(view_definition, '`{database}`.', '') "
            f"FROM information_schema.views WHERE table_schema = '{database}'"
        )
        return found | {"collation": read("SELECT @@collation_database")}

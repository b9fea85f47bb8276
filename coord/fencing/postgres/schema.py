"""The table of terms, and the function that each guarded transaction calls first.

Transactions of one term share an advisory lock, and the first of a newer term takes it exclusively.
Advisory locks queue, so the new primary waits only for transactions that have already begun. Shared
row locks do not queue; the row is locked as well, because that detects an outdated snapshot under
REPEATABLE READ. The server ends a frozen primary's transaction after `IDLE_MS` of idleness.
"""

from typing import Final

IDLE_MS: Final = 5_000
"""A transaction under a term may wait this long for its client's next statement."""
STALE: Final = "CF001"
"""SQLSTATE of a refused term (a class that PostgreSQL leaves to its users)."""

_FUNCTION: Final = f"""
CREATE OR REPLACE FUNCTION coord_check_term(wanted text, presented bigint) RETURNS void
LANGUAGE plpgsql AS $$
DECLARE
    newest bigint;
    lock_key bigint := hashtextextended(wanted, 'coord_fence'::regclass::oid::bigint);
    idle interval := current_setting('idle_in_transaction_session_timeout');
BEGIN
    IF presented IS NULL THEN
        RAISE EXCEPTION '% refuses a write without a term', wanted
            USING ERRCODE = '{STALE}', DETAIL = '0';
    END IF;
    IF idle NOT BETWEEN '1 ms' AND '{IDLE_MS} ms' THEN
        PERFORM set_config('idle_in_transaction_session_timeout', '{IDLE_MS}', true);
    END IF;
    LOOP
        SELECT term INTO newest FROM coord_fence WHERE resource = wanted;
        IF newest > presented THEN
            RAISE EXCEPTION 'term % of % is stale: term % was seen', presented, wanted, newest
                USING ERRCODE = '{STALE}', DETAIL = newest::text;
        ELSIF newest = presented THEN
            PERFORM pg_advisory_xact_lock_shared(lock_key);
            PERFORM 1 FROM coord_fence WHERE resource = wanted AND term = presented FOR SHARE;
        ELSE
            PERFORM pg_advisory_xact_lock(lock_key);
            INSERT INTO coord_fence AS fence VALUES (wanted, presented)
                ON CONFLICT (resource) DO UPDATE SET term = presented WHERE fence.term < presented;
        END IF;
        -- The lock is held now, unless the term rose while this transaction waited for it.
        EXIT WHEN FOUND;
    END LOOP;
END $$"""

STATEMENTS: Final = (
    "SELECT pg_advisory_xact_lock(hashtextextended('coord_fence', 0))",
    "CREATE TABLE IF NOT EXISTS coord_fence (resource text PRIMARY KEY, term bigint NOT NULL)",
    _FUNCTION,
)
"""`INSTALL` for drivers that take one statement at a time, such as asyncpg."""

INSTALL: Final = "".join(f"{statement};\n" for statement in STATEMENTS)
"""The SQL that installs the guard, for use in migrations. Idempotent. From any language, run
`SELECT coord_check_term('payments/0', 17)` as the first statement of a transaction."""

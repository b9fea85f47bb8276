"""The table of terms, and the function that each guarded transaction calls first.

Transactions of one term share an advisory lock, and the first of a newer term takes it exclusively.
Advisory locks queue, so the new primary waits only for transactions that have already begun. Shared
row locks do not queue; the row is locked as well, because that detects an outdated snapshot under
REPEATABLE READ.

The server ends a frozen primary's transaction after `IDLE_MS` of idleness. That timer does not run
during COPY, a pipeline or the sending of a result, so the new primary ends such sessions itself.
The table cannot tell it their terms: its snapshot may be old, or their term uncommitted. Each
transaction therefore shows its term in `pg_locks`, as the keys of two more advisory locks.
"""

from typing import Final

IDLE_MS: Final = 5_000
"""A transaction under a term may wait this long for its client's next statement."""
STALE: Final = "CF001"
"""SQLSTATE of a refused term (a class that PostgreSQL leaves to its users)."""

LIMIT_IDLENESS: Final = f"""set_config('idle_in_transaction_session_timeout', '{IDLE_MS}', true)
    WHERE CAST(current_setting('idle_in_transaction_session_timeout') AS interval)
        NOT BETWEEN '1 ms' AND '{IDLE_MS} ms'"""

_CHECK_MS: Final = 500

# The other transactions at this fence. One that began under the function that 0.1.0 or 0.2.0
# has installed shows no term, but if it shares the lock, it has the committed one.
_OTHERS: Final = """(
    SELECT pid, virtualtransaction AS id, bool_or(is_fence) AS holds, coalesce(
        max(low) FILTER (WHERE objsubid = 2 AND high = tag) << 32
            | max(low) FILTER (WHERE objsubid = 2 AND high = tag # 1),
        CASE WHEN bool_and(mode = 'ShareLock') FILTER (WHERE is_fence)
            AND current_setting('transaction_isolation') = 'read committed'
            THEN (SELECT term FROM coord_fence WHERE resource = wanted) END
    ) AS term
    FROM pg_locks,
        LATERAL (SELECT classid::bigint AS high, objid::bigint AS low) AS halves,
        LATERAL (SELECT objsubid = 1 AND (high << 32 | low) = lock_key AS is_fence) AS kind
    WHERE locktype = 'advisory' AND granted AND pid <> pg_backend_pid()
        AND database = (SELECT oid FROM pg_database WHERE datname = current_database())
    GROUP BY pid, virtualtransaction
) AS others"""

_END_STALLED: Final = f"""
FOR holder IN SELECT * FROM {_OTHERS} WHERE holds AND term < presented LOOP
    -- This stands in for state_change, which not every role may see.
    first_seen := jsonb_build_object(holder.id, clock_timestamp()) || first_seen;
    PERFORM pg_stat_clear_snapshot();
    PERFORM 1 FROM pg_stat_activity
        WHERE pid = holder.pid AND wait_event IS DISTINCT FROM 'SyncRep'
        AND coalesce(state_change, (first_seen ->> holder.id)::timestamptz)
            < clock_timestamp() - interval '{IDLE_MS} ms';
    IF FOUND THEN
        -- Look again, because a pool reuses the session when the transaction has ended.
        PERFORM pg_terminate_backend(pid) FROM pg_locks WHERE pid = holder.pid
            AND locktype = 'virtualxid' AND granted AND virtualxid = holder.id;
    END IF;
END LOOP;"""

# Waits in the queue for at most _CHECK_MS, and starts the function's loop again if that fails.
# Some waits are long enough for the server to look for a deadlock.
_LOCK_EXCLUSIVELY: Final = f"""
BEGIN
    {_END_STALLED}
EXCEPTION WHEN insufficient_privilege THEN
    IF NOT warned THEN
        RAISE WARNING 'term % of % cannot end an older transaction: %', presented, wanted, SQLERRM
            USING HINT = 'Use one role for all members, or grant them pg_signal_backend.';
    END IF;
    warned := true;
END;
BEGIN
    wait_ms := {_CHECK_MS};
    detection := current_setting('deadlock_timeout');
    detect_at := coalesce(detect_at, clock_timestamp() + detection);
    IF clock_timestamp() > detect_at THEN
        wait_ms := wait_ms + 1000 * extract(epoch FROM detection);
        detect_at := clock_timestamp() + 10 * detection;
    END IF;
    PERFORM set_config('lock_timeout', greatest(1, least(wait_ms,
        ceil(1000 * extract(epoch FROM deadline - clock_timestamp()))))::text, true);
    PERFORM pg_advisory_xact_lock(lock_key);
    PERFORM set_config('lock_timeout', own_timeout, true);
EXCEPTION WHEN lock_not_available THEN
    IF clock_timestamp() >= deadline THEN
        RAISE;
    END IF;
    CONTINUE;
END;"""

_FUNCTION: Final = f"""
CREATE OR REPLACE FUNCTION coord_check_term(wanted text, presented bigint) RETURNS void
LANGUAGE plpgsql AS $$
DECLARE
    newest bigint;
    lock_key bigint := hashtextextended(wanted, 'coord_fence'::regclass::oid::bigint);
    tag int := lock_key & 2147483647;
    own_timeout text := current_setting('lock_timeout');
    deadline timestamptz := clock_timestamp() + nullif(own_timeout::interval, '0');
    holder record;
    first_seen jsonb := jsonb_build_object();
    warned boolean := false;
    waiting bigint;
    detection interval;
    detect_at timestamptz;
    wait_ms int;
BEGIN
    IF presented IS NULL THEN
        RAISE EXCEPTION '% refuses a write without a term', wanted
            USING ERRCODE = '{STALE}', DETAIL = '0';
    END IF;
    PERFORM {LIMIT_IDLENESS};
    PERFORM pg_advisory_xact_lock_shared(tag, (presented >> 32)::int),
        pg_advisory_xact_lock_shared(tag # 1, presented::bit(32)::int);
    LOOP
        SELECT term INTO newest FROM coord_fence WHERE resource = wanted;
        newest := greatest(newest, waiting);
        IF newest > presented THEN
            RAISE EXCEPTION 'term % of % is stale: term % was seen', presented, wanted, newest
                USING ERRCODE = '{STALE}', DETAIL = newest::text;
        ELSIF newest = presented THEN
            IF NOT pg_try_advisory_xact_lock_shared(lock_key) THEN
                PERFORM pg_advisory_xact_lock_shared(lock_key);
                -- Do not overtake a newer term that has left the queue for a moment.
                IF has_table_privilege('pg_locks', 'SELECT') THEN
                    SELECT max(term) INTO waiting FROM {_OTHERS};
                    CONTINUE WHEN waiting > presented;
                END IF;
            END IF;
            PERFORM 1 FROM coord_fence WHERE resource = wanted AND term = presented FOR SHARE;
        ELSE
            IF NOT pg_try_advisory_xact_lock(lock_key) THEN
                {_LOCK_EXCLUSIVELY}
            END IF;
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

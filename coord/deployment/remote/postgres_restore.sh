#!/usr/bin/env bash
# PostgreSQL's restore. database.sh is appended to this file, and provides `sql` and $name.
#
# A backup is loaded into a new database, and one transaction then exchanges the names. Loading it
# in one transaction would need a lock for every object, and the server's lock table is small.
# The host's deployment lock ensures that only one restore uses these names.
# shellcheck disable=SC2154,SC2016
new='coord restore new' old='coord restore old' role_comment='for an unfinished restore'

# Runs the input in the given database, whatever that database's settings are.
sql_in() {
  PGOPTIONS+=' -c search_path= -c array_nulls=on -c session_replication_role=replica' \
    sql --dbname "$1" --no-align --tuples-only --set "name=$name" --set "new=$new" \
    --set "old=$old" --set "role_comment=$role_comment" "${@:2}"
}

# Prints a part of the backup as SQL.
unpack() {
  pg_restore --no-subscriptions --file=- "$@" /dev/fd/3
}

# The agents use the first, and pg_cron can be installed only under its configured name.
is_irreplaceable() {
  local found
  found=$(sql_in postgres <<<"SELECT 1 FROM pg_database WHERE datname = :'name'
    AND datname IN ('postgres', 'template1', current_setting('cron.database_name', true))") || exit
  [[ -n $found ]]
}

restore_postgres() {
  local status=0
  exec 3<&0 </dev/null # It is a file.
  clean_up
  trap clean_up EXIT
  create_missing_roles
  warn_of_subscriptions
  if is_irreplaceable; then
    restore_in_place unpack 2>/dev/null || restore_in_place unpack_for_broken_objects
    return
  fi
  create_database
  load unpack 2>/dev/null || status=$?
  if ((status == 3)); then # A statement has failed.
    drop_database "$new"
    create_database
    load unpack_for_broken_objects
  elif ((status)); then
    echo "the file is damaged, or the server has stopped" >&2
    exit 1
  fi
  copy_extension_owners || true # The present database may be missing or damaged.
  load echo "ANALYZE;" 2>/dev/null || true # Autovacuum does what is left.
  trap - EXIT
}

# Runs what the given command prints. Only the last commit waits for the disk and the standbys.
# Without it, a crash of the server could leave `replace_database` an incomplete database.
load() {
  { "$@" && echo 'SET synchronous_commit = on; SELECT lo_unlink(lo_create(0));'; } |
    PGOPTIONS+=' -c synchronous_commit=off' sql_in "$new"
}

# A subscription discards the changes of tables that it does not know, and reports no error.
warn_of_subscriptions() {
  sql_in postgres >&2 <<'SQL'
SELECT format('WARNING:  after a restore, the subscription %I discards all changes until you empty '
  'its tables and run ALTER SUBSCRIPTION %1$I REFRESH PUBLICATION', subname)
FROM pg_subscription JOIN pg_database db ON db.oid = subdbid WHERE datname = :'name'
SQL
}

# A backup names roles, but does not define them. `clean_up` drops those that prove unnecessary.
create_missing_roles() {
  local role='("([^"]|"")+"|[a-z_][a-z0-9_]*)' roles
  roles=$(unpack --create --section=pre-data --section=post-data | sed -nE "
    h; s/^(ALTER ROLE|ALTER DEFAULT PRIVILEGES FOR ROLE|CREATE USER MAPPING FOR) $role .*/\2/p
    g; s/^(ALTER|GRANT|REVOKE) .* (TO|FROM) $role( WITH GRANT OPTION)?;$/\3/p
    g; s/^CREATE POLICY .* TO ($role(, $role)*)( USING .*| WITH CHECK .*|;)$/\1/p" |
    { grep -oE "$role" || true; } | sort -u)
  sql_in postgres --set "roles=$roles" <<'SQL'
SELECT format('CREATE ROLE %s; COMMENT ON ROLE %1$s IS %L', one, :'role_comment')
FROM unnest(string_to_array(:'roles', E'\n')) one
WHERE to_regrole(one) IS NULL AND one !~ '^"?(pg_.*|public|none)"?$'
  AND one NOT IN (SELECT word FROM pg_get_keywords() WHERE catcode <> 'U') \gexec
SQL
}

# With the backup's encoding, locale, settings and privileges. The owner stays the present one,
# because the backup may be another service's.
create_database() {
  local script create
  script=$(unpack --create --use-list <(unpack --create --list | grep -E '^[0-9; ]+[A-Z ]+ - DATABASE ') |
    sed -E '/^\\(connect|encoding) /d; /^(CREATE|ALTER|GRANT|REVOKE|COMMENT|SECURITY) /!b'"
      s/ DATABASE (\"([^\"]|\"\")+\"|[a-z0-9_]+) / DATABASE \"$new\" /")
  create=$(grep -a -m 1 '^CREATE DATABASE ' <<<"$script")
  if ! sql_in postgres <<<"$create"; then
    sql_in postgres <<<'CREATE DATABASE :"new" TEMPLATE template0'
    echo "WARNING:  the database gets this server's default encoding, locale and tablespace" >&2
  fi
  sed '0,/^CREATE DATABASE /{//d}' <<<"$script" | sql_in postgres
  sql_in postgres <<'SQL'
SELECT format('ALTER DATABASE %I OWNER TO %s', :'new', owner)
FROM coalesce((SELECT datdba::regrole FROM pg_database WHERE datname = :'name'),
  to_regrole(quote_ident(:'name'))) owner WHERE owner IS NOT NULL \gexec
SQL
}

# A working database can have objects that pg_restore cannot create again. The arguments are
# options for the data.
unpack_for_broken_objects() {
  cat <<'SQL' &&
-- Functions may rely on the application's search path.
SELECT set_config('search_path', replace(coalesce((
  SELECT substr(setting, 13) FROM pg_db_role_setting, unnest(setconfig) setting
  WHERE setting ~ '^search_path=' AND setdatabase IN (0, db.oid) AND setrole IN (0, datdba)
  ORDER BY setrole DESC, setdatabase DESC LIMIT 1
), '"$user", public'), '"$user"', datdba::regrole::text), false)
FROM pg_database db WHERE datname = current_database();

CREATE PROCEDURE pg_temp.attempt(command text) SET client_min_messages = warning LANGUAGE plpgsql AS $$
DECLARE
  target text := substring(command FROM '^ALTER TABLE (.*?)\n +ADD');
  part regclass;
BEGIN
  EXECUTE command;
EXCEPTION
  WHEN insufficient_resources OR system_error THEN RAISE;
  WHEN foreign_key_violation THEN
    IF target ~ '^ONLY ' THEN
      EXECUTE command || ' NOT VALID';
      RAISE WARNING '%, so that is restored as NOT VALID', SQLERRM;
    ELSE -- Before version 18, a partitioned table's key cannot be NOT VALID.
      RAISE WARNING '%, so only the present partitions of % get that key', SQLERRM, target;
      FOR part IN SELECT relid FROM pg_partition_tree(target::regclass) WHERE isleaf LOOP
        CALL pg_temp.attempt(format('ALTER TABLE ONLY %s%s', part, substring(command FROM '\n +ADD.*')));
      END LOOP;
    END IF;
  WHEN OTHERS THEN RAISE WARNING 'skipped "%": %', command, SQLERRM;
END $$;

-- Fills a generated column. After an error, it tries each row separately.
CREATE PROCEDURE pg_temp.compute(target regclass, col name, expression text, required bool)
SET client_min_messages = warning LANGUAGE plpgsql AS $$
DECLARE
  command text := format('UPDATE ONLY %s SET %I = %s', target, col, expression);
  id tid;
  failures bigint := 0;
  cause text := 'its expression returns NULL';
BEGIN
  BEGIN
    EXECUTE command;
  EXCEPTION WHEN OTHERS THEN
    FOR id IN EXECUTE format('SELECT ctid FROM ONLY %s', target) LOOP
      BEGIN
        EXECUTE command || ' WHERE ctid = $1' USING id;
      EXCEPTION
        WHEN insufficient_resources OR system_error THEN RAISE;
        WHEN OTHERS THEN failures := failures + 1; cause := SQLERRM;
      END;
    END LOOP;
  END;
  IF required THEN
    EXECUTE format('SELECT sum(num_nulls(%I)) FROM ONLY %s', col, target) INTO failures;
  END IF;
  IF failures > 0 THEN
    UPDATE coord_generated one SET failed = true WHERE (one.target, one.col) = ($1, $2);
    RAISE WARNING 'the generated column %.% is NULL in % of its rows: %', target, col, failures, cause;
  END IF;
END $$;
SQL
    unpack --section=pre-data | keep_search_path | mark_attempts && cat <<'SQL' &&
-- Rows may no longer pass a CHECK that reads the time or another table. No statement suspends one,
-- and adding it afterwards would change how it is inherited.
CREATE TEMP TABLE coord_checks (id oid CHECK (true), condition pg_node_tree);
INSERT INTO coord_checks SELECT oid, conbin FROM pg_constraint WHERE contype = 'c';
UPDATE pg_constraint SET conbin = (SELECT conbin FROM pg_constraint WHERE conrelid = 'coord_checks'::regclass)
WHERE contype = 'c';
UPDATE pg_class SET relchecks = relchecks WHERE relchecks > 0; -- Clears the session's cache.

-- A backup lacks the values of generated columns. They are ordinary ones until `compute` has run.
CREATE TEMP TABLE coord_generated AS
SELECT adrelid::regclass target, attname col, attnotnull required, false failed,
  pg_get_expr(adbin, adrelid) AS expression, def
FROM pg_attrdef def JOIN pg_attribute ON (attrelid, attnum) = (adrelid, adnum)
WHERE attgenerated = 's' AND adrelid IN (
  SELECT attrelid FROM pg_attribute JOIN pg_class ON oid = attrelid
  WHERE relkind = 'r' AND attnum > 0 AND NOT attisdropped AND attgenerated = ''); -- COPY names its columns.
DELETE FROM pg_attrdef USING coord_generated WHERE oid = (def).oid;
UPDATE pg_attribute SET attgenerated = '', atthasdef = false, attnotnull = false
FROM coord_generated WHERE (attrelid, attname) = (target, col);
SET client_min_messages = error; -- In a restore in place, a second BEGIN follows.
SQL
    unpack --section=data "$@" | keep_search_path && cat <<'SQL' &&
SELECT format('CALL pg_temp.compute(%L, %L, %L, %L)', target, col, expression, required) FROM coord_generated \gexec
INSERT INTO pg_attrdef SELECT (def).* FROM coord_generated;
UPDATE pg_attribute SET attgenerated = 's', atthasdef = true, attnotnull = required
FROM coord_generated WHERE (attrelid, attname) = (target, col);
SELECT format('ALTER TABLE %s ALTER %I DROP NOT NULL', coalesce(pg_partition_root(target), target), col)
FROM coord_generated WHERE required AND failed \gexec
UPDATE pg_constraint SET conbin = condition FROM coord_checks WHERE oid = id;
SQL
    unpack --section=post-data | keep_search_path | mark_attempts
}

keep_search_path() {
  sed "0,/^SELECT pg_catalog.set_config('search_path'/{//d}"
}

# Passes the statements to `attempt` whose failure loses no table's row. Each ends at a semicolon
# outside quotes.
mark_attempts() {
  local types='(FK )?CONSTRAINT|INDEX( ATTACH)?|COMMENT|MATERIALIZED VIEW DATA|EVENT TRIGGER|FOREIGN DATA WRAPPER'
  local starts='ALTER (TABLE|INDEX|.* OWNER TO)|CREATE (UNIQUE )?INDEX|COMMENT|REFRESH'
  LC_ALL=C sed -E "/^-- Name: .*; Type: ($types);/ {
    n
    :line
    n
    /^--$/b
    /^($starts) /!b line
    :statement
    /^([^'\"]|'[^']*'|\"[^\"]*\")*;$/!{N; b statement}"'
    s/(.*);/CALL pg_temp.attempt($coord$\1$coord$);/
    b line
  }'
}

# A backup does not have them, no statement sets them, and only its owner can update an extension.
copy_extension_owners() {
  sql_in "$name" 2>/dev/null <<'SQL' | load cat
SELECT format($$WITH changed AS (
    UPDATE pg_extension SET extowner = %s WHERE extname = %L AND extowner = 10 RETURNING tableoid, *)
  INSERT INTO pg_shdepend SELECT db.oid, changed.tableoid, changed.oid, 0, 'pg_authid'::regclass, extowner, 'o'
  FROM changed, pg_database db WHERE datname = current_database();$$, extowner, extname)
FROM pg_extension WHERE extowner >= 16384
SQL
}

# A request of its own, so that a restore that was interrupted does not take effect later.
replace_database() {
  local ids slots renaming
  if is_irreplaceable; then return; fi
  trap clean_up EXIT
  ids=$(sql_in postgres <<<"SELECT string_agg(format('(%s, %L)', oid, datname), ', ')
    FROM pg_database WHERE datname IN (:'name', :'new')")
  slots=$(sql_in postgres <<<"SELECT string_agg(slot_name, ', ') FROM pg_replication_slots WHERE database = :'name'")
  sql_in postgres --single-transaction --file=- <<'SQL' &
SELECT format('ALTER DATABASE %I RENAME TO %I', datname, :'old') FROM pg_database WHERE datname = :'name' \gexec
ALTER DATABASE :"new" RENAME TO :"name";
UPDATE pg_subscription SET subdbid = (SELECT oid FROM pg_database WHERE datname = :'name')
WHERE subdbid = (SELECT oid FROM pg_database WHERE datname = :'old');
SQL
  renaming=$!
  # A renaming keeps new sessions out, and waits 5 s for the present ones to end.
  while kill -0 "$renaming" 2>/dev/null; do
    sql_in postgres <<<"SELECT pg_terminate_backend(pid) FROM pg_stat_activity
      WHERE (datid, datname) IN ($ids)" || break
    sleep 0.1
  done
  wait "$renaming"
  [[ -z $slots ]] || echo "WARNING:  these slots are dropped, and their consumers must copy the data again: $slots" >&2
}

drop_database() {
  sql_in postgres --set "which=$1" <<'SQL'
SELECT format('ALTER DATABASE %I IS_TEMPLATE false', datname) FROM pg_database
WHERE datname = :'which' AND datistemplate \gexec
DROP DATABASE IF EXISTS :"which" WITH (FORCE);
SQL
}

# Removes what this restore or an interrupted one has left. Its failure does not change the result.
clean_up() {
  { drop_database "$new" && drop_database "$old" && sql_in postgres; } >&2 <<'SQL' || true
SELECT format('DROP ROLE %s', objoid::regrole) FROM pg_shdescription
WHERE description = :'role_comment' AND objoid NOT IN (SELECT refobjid FROM pg_shdepend)
  AND objoid NOT IN (SELECT setrole FROM pg_db_role_setting) \gexec
SELECT 'WARNING:  these roles were missing, and were created without a login: '
  || string_agg(objoid::regrole::text, ', ')
FROM pg_shdescription WHERE description = :'role_comment' HAVING count(*) > 0;
SELECT format('COMMENT ON ROLE %s IS NULL', objoid::regrole) FROM pg_shdescription
WHERE description = :'role_comment' \gexec
SQL
}

# One transaction, which commits only if the given command succeeds. In a deadlock, the caller gives way.
restore_in_place() {
  {
    cat <<'SQL'
BEGIN;
SET deadlock_timeout = '10min';
SELECT pg_terminate_backend(pid) FROM pg_stat_activity
WHERE datname = current_database() AND backend_type = 'client backend' AND usename <> user;
SELECT format('DROP EXTENSION IF EXISTS %I CASCADE', extname) FROM pg_extension
WHERE extname <> 'plpgsql' \gexec
SELECT format('DROP EVENT TRIGGER %I', evtname) FROM pg_event_trigger
UNION ALL SELECT format('DROP PUBLICATION %I', pubname) FROM pg_publication
UNION ALL SELECT format('DROP FOREIGN DATA WRAPPER %I CASCADE', fdwname) FROM pg_foreign_data_wrapper
UNION ALL SELECT format('DROP CAST IF EXISTS (%s AS %s) CASCADE', castsource::regtype, casttarget::regtype)
FROM pg_cast WHERE oid >= 16384 AND castmethod <> 'f' \gexec
SELECT format('DROP SCHEMA IF EXISTS %I CASCADE', nspname) FROM pg_namespace
WHERE nspname !~ '^pg_|^information_schema$' \gexec
SELECT lo_unlink(oid) FROM pg_largeobject_metadata;
CREATE SCHEMA public AUTHORIZATION pg_database_owner;
GRANT USAGE ON SCHEMA public TO PUBLIC;
SQL
    "$1" --single-transaction | remove_commit && echo 'COMMIT;'
  } | sql_in "$name"
}

# Removes pg_restore's last statement, but no row or line of a function that looks the same.
remove_commit() {
  LC_ALL=C sed -E ':more
    /^COMMIT;(\n[^\n]*){0,2}$/{N; b more}
    /^COMMIT;\n\n--\n-- PostgreSQL database dump complete$/d
    P; D'
}

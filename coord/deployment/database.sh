#!/usr/bin/env bash
# Works on a service's database, on its primary's host and as the service's user.
#
# The arguments are a function below, the kind of server, the data directory, the port, the directory
# of the programs or "", the agents' role, the file with its password, and the database's name.
set -euo pipefail
action=$1 kind=$2 data=$3 port=$4 programs=$5 role=$6 name=$8
read -r password < <(tr '\r' '\n' <"$7" | grep '[^[:space:]]')

if [[ $kind == postgres ]]; then
  PATH=${programs:-/usr/lib/postgresql/$(cat "$data/PG_VERSION")/bin}:$PATH
  PGHOST=$(sed -n 5p "$data/postmaster.pid")
  export PGHOST PGPORT=$port PGUSER=$role PGPASSWORD=$password PGDATABASE=$name
  export PGOPTIONS='-c client_min_messages=error -c statement_timeout=0' PGTARGETSESSIONATTRS=primary
  client=(psql --no-psqlrc --quiet --no-password --set ON_ERROR_STOP=1)
  dump=(pg_dump --no-password --format=custom --no-subscriptions)
else
  PATH=${programs:-/usr/bin}:$PATH
  export MYSQL_PWD=$password
  login=(--no-defaults "--socket=$data/server.sock" "--user=$role" --max-allowed-packet=1G)
  login+=(--default-character-set=utf8mb4)
  [[ $kind == mysql ]] || login+=(--skip-ssl)
  client=("$kind" "${login[@]}" --batch --skip-column-names --binary-mode)
  dump=(mariadb-dump "${login[@]}")
  [[ $kind == mariadb ]] || dump=(mysqldump "${login[@]}" --set-gtid-purged=OFF)
  dump+=(--single-transaction --routines --events --hex-blob "$name")
  # The agents' account could write to a standby.
  if [[ $("${client[@]}" -e 'SELECT @@read_only + 0' </dev/null) != 0 ]]; then
    echo "this server is not the primary" >&2
    exit 1
  fi
fi

sql() {
  "${client[@]}" "$@"
}

backup() {
  "${dump[@]}"
}

restore() {
  if [[ $kind == postgres ]]; then restore_postgres; else restore_mysql; fi >/dev/null
}

# One transaction, which only pg_restore's last line commits. In a deadlock, the caller gives way.
restore_postgres() {
  sql --dbname postgres <<SQL
SELECT format('CREATE DATABASE %I OWNER %s', '$name', coalesce(to_regrole('"$name"')::text, 'DEFAULT'))
WHERE '$name' NOT IN (SELECT datname FROM pg_database) \gexec
SQL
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
    pg_restore --single-transaction --file=-
  } | sql
}

# These servers commit each table, so the application's user is locked until all are there.
restore_mysql() {
  local create
  create=$(sql <<<"CREATE DATABASE IF NOT EXISTS \`$name\`; SHOW CREATE DATABASE \`$name\`" | cut -f 2)
  sql <<<"ALTER USER IF EXISTS \`$name\` ACCOUNT LOCK"
  sql <<<"SELECT CONCAT('KILL ', id, ';') FROM information_schema.processlist
    WHERE '$name' IN (user, db) AND id != CONNECTION_ID()" | sql --force 2>/dev/null || true
  sql <<<"DROP DATABASE \`$name\`; $create"
  sql "$name"
}

"$action"

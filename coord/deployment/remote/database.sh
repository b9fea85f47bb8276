#!/usr/bin/env bash
# Works on a service's database, on its primary's host and as the service's user.
#
# The arguments are a function below, the kind of server, the data directory, the port, the directory
# of the programs or "", the agents' role, the file with its password, and the database's name.
# Any others are the function's.
set -euo pipefail
action=$1 kind=$2 data=$3 port=$4 programs=$5 role=$6 name=$8
read -r password < <(sed '1s/^\xef\xbb\xbf//' -- "$7" | tr '\r' '\n' | grep '[^[:space:]]')
# Marks this script's sessions on the server: as their application's name, or as a lock that they hold.
tag=coordctl-$$-$RANDOM
repair='' # SQL that must follow if the present statement is stopped.

if [[ $kind == postgres ]]; then
  version=$(<"$data/PG_VERSION")
  PATH=${programs:-/usr/lib/postgresql/$version/bin}:$PATH
  PGHOST=$(sed -n 5p "$data/postmaster.pid")
  export PGHOST PGPORT=$port PGUSER=$role PGPASSWORD=$password PGDATABASE=$name
  export PGAPPNAME=$tag PGTARGETSESSIONATTRS=read-write # libpq 13 does not know `primary`.
  # A person's statements get only `options`. The script's own do not depend on any default.
  options='-c role=none'
  disabled=({statement,lock,idle_in_transaction_session}_timeout default_transaction_read_only)
  if ((version >= 14)); then
    PGTARGETSESSIONATTRS=primary
    # This also ends a session that has changed its name.
    options+=' -c client_connection_check_interval=100'
    disabled+=(idle_session_timeout)
  fi
  ((version < 17)) || disabled+=(transaction_timeout)
  export PGOPTIONS="$options -c client_min_messages=error -c standard_conforming_strings=on"
  PGOPTIONS+=' -c default_transaction_isolation=read\ committed'
  PGOPTIONS+=$(printf ' -c %s=0' "${disabled[@]}")
  client=(psql --no-psqlrc --quiet --no-password --set ON_ERROR_STOP=1)
  mark=()
else
  PATH=${programs:-/usr/bin}:$PATH
  export MYSQL_PWD=$password
  login=(--no-defaults "--socket=$data/server.sock" "--user=$role" --max-allowed-packet=1G)
  login+=(--default-character-set=utf8mb4)
  [[ $kind == mysql ]] || login+=(--skip-ssl)
  # Only a person's session keeps the defaults of the application's. The last --init-command counts.
  own='SET SESSION TRANSACTION READ WRITE; SET sql_mode = 0, autocommit = 1, completion_type = 0'
  own+=', sql_select_limit = ~0, sql_big_selects = 1, sql_quote_show_create = 1'
  own+=', lock_wait_timeout = 86400, wait_timeout = 28800 /*!80000 , max_execution_time = 0 */'
  own+=' /*M! , max_statement_time = 0, default_regex_flags = 0 */'
  client=("$kind" "${login[@]}" --batch --skip-column-names --binary-mode --skip-reconnect)
  client+=("--init-command=$own")
  lock="@coordctl = GET_LOCK('$tag', 5)"
  mark=("--init-command=$own, $lock")
  # The agents' account could write to a standby.
  if [[ ! $("${client[@]}" -e 'SELECT @@read_only' </dev/null) =~ ^(0|OFF)$ ]]; then
    echo "this server is not the primary" >&2
    exit 1
  fi
fi

sql() {
  "${client[@]}" "${mark[@]}" "$@"
}

# A server goes on with a statement whose client has gone, and commits it. Succeeds once none runs.
end_sessions() {
  local found end=$((SECONDS + 10))
  while ((SECONDS < end)); do
    if [[ $kind == postgres ]]; then
      found=$(PGAPPNAME='' sql --dbname postgres --no-align --tuples-only <<<"SELECT
        pg_terminate_backend(pid) FROM pg_stat_activity WHERE application_name = '$tag'") || return 1
    else
      found=$("${client[@]}" -e "SELECT IFNULL(IS_USED_LOCK('$tag'), '')") || return 1
      [[ -z $found ]] || "${client[@]}" -e "KILL $found" || true
    fi
    sleep 0.2
    [[ -n $found ]] || return 0
  done
  return 1
} 2>/dev/null

# The clients have got SIGTERM too. remote.sh passes the note on.
stop() {
  trap '' TERM
  local note='the server runs none of its statements any more'
  end_sessions || note='its last statement may still run or roll back: look at the sessions on the server'
  [[ $action == backup ]] || echo "coord-deploy: note $note" >&4
  [[ -z $repair ]] || "${client[@]}" -e "$repair"
  exit 1
}

# Succeeds on a running primary, even if the database is missing.
probe() {
  PGDATABASE=postgres sql <<<'SELECT 1'
}

# A person's statements. Results are `rows` of tab-separated values, or `tables`. With `prompt`,
# the input is a terminal too. Further arguments are options for the client of MariaDB or MySQL.
session() {
  export LC_CTYPE=C.UTF-8 PGCLIENTENCODING=UTF8
  export PSQL_HISTORY=/dev/null MYSQL_HISTFILE=/dev/null # It would keep passwords.
  [[ $kind == postgres ]] || mark=("--init-command=SET $lock")
  if [[ $1 == prompt ]]; then
    trap : INT
    trap - TERM
    trap 'trap "" HUP; end_sessions || true' EXIT # Unlike a signal's trap, it does not wait for the client.
  fi
  # After a switchover, a client that reconnected could write to a standby.
  case $kind-$1 in
    postgres-prompt) PGOPTIONS=$options psql --no-psqlrc --no-password ;;
    postgres-tables) PGOPTIONS=$options sql --set QUIET=off --file=- ;;
    postgres-rows) PGOPTIONS=$options sql --no-align --tuples-only --field-separator=$'\t' --file=- ;;
    *-prompt) "$kind" "${login[@]}" "${mark[@]}" --skip-reconnect "$name" ;;
    *-tables) sql "${@:2}" --table --column-names "$name" ;;
    *-rows) sql "${@:2}" "$name" ;;
  esac
}

# The arguments are the text of spool.py, its query for blocked sessions, and pg_dump's options.
backup() {
  local dump=(dump_mysql) blocked=(-e "$2 AND time >= 2")
  if [[ $kind == postgres ]]; then
    # A planned move does not wait for a session with the agents' name.
    dump=(env PGAPPNAME=coord-agent pg_dump "${@:3}")
    blocked=(--no-align --tuples-only --command "$2")
  fi
  "${dump[@]}" |
    PATH=/opt/coord/bin:$PATH python3 -I -c "$1" /var/tmp "$data" "${client[@]}" "${blocked[@]}"
}

# The input is a ZIP archive of the package coord.sqldump.
dump_mysql() {
  archive=$(mktemp)
  trap 'rm "$archive"' EXIT
  cat >"$archive"
  local who="\"user\": \"$role\", \"program_name\": \"coord-agent\""
  PYTHONPATH=$archive /opt/coord/bin/python -P -m coord.sqldump \
    "{$who, \"unix_socket\": \"$data/server.sock\", \"ssl_disabled\": true}" "$name"
}

restore() {
  if [[ $kind == postgres ]]; then restore_postgres; else restore_mysql; fi >/dev/null
}

# The input already takes its room. The binary log and the tables each need about as much again, and
# the present tables make room only for the latter.
require_room() {
  local size present free needed
  size=$(stat -c %s -)
  present=$(du -sB1 "$data/${name//-/@002d}/" 2>/dev/null | cut -f 1) || true
  free=$(($(stat -f -c '%a * %S' "$data") >> 20))
  needed=$(((size + (size > present ? size - present : 0) >> 20) + 128))
  ((free < needed)) || return 0
  echo "it has not begun: free another $((needed - free)) MiB for the tables and the binary log in $data" >&2
  return 1
}

# These servers commit each table, so the application's user is locked until all are there.
restore_mysql() {
  local create limit
  require_room
  create=$(sql <<<"CREATE DATABASE IF NOT EXISTS \`$name\`; SHOW CREATE DATABASE \`$name\`" | cut -f 2)
  sql <<<"ALTER USER IF EXISTS \`$name\` ACCOUNT LOCK"
  sql <<<"SELECT CONCAT('KILL ', id, ';') FROM information_schema.processlist
    WHERE '$name' IN (user, db) AND id != CONNECTION_ID()" | "${client[@]}" --force 2>/dev/null || true
  repair=${create/DATABASE/DATABASE IF NOT EXISTS}
  sql <<<"SET foreign_key_checks = 0; DROP DATABASE \`$name\`; $create"
  # A row is longer as SQL. A session keeps the limit that was in force at its login.
  limit=$(sql <<<'SELECT @@GLOBAL.max_allowed_packet')
  repair="SET GLOBAL max_allowed_packet = $limit"
  sql <<<'SET GLOBAL max_allowed_packet = 1 << 30'
  # A nightly backup does not run while this lock is held.
  mark[0]+=", @restore = GET_LOCK('coord restore', 5)"
  "${client[@]}" --comments "${mark[0]}, GLOBAL max_allowed_packet = $limit" "$name"
}

exec 4>&2
trap stop TERM
"$action" "${@:9}"

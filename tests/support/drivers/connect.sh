#!/usr/bin/env bash
# For each line `CLIENT SETTINGS` of its input, prints the result of $QUERY or the error.
while read -r client text; do
  if [[ $client == psql ]]; then
    PGPASSWORD=$PASSWORD psql "$text" -XAtc "$QUERY"
  else
    eval "$text=\$PASSWORD -Ne \"\$QUERY\""
  fi 2>&1 </dev/null | grep -v 'Using a password' | paste -s
done

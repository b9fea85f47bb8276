#!/bin/sh
# Writes a line every 0.1 s. It does not use coord, and must never run twice at the same time.
while :; do
  echo "$COORD_MEMBER $COORD_TERM" >>"$1"
  sleep 0.1
done

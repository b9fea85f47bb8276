# shellcheck shell=bash
# Answers --help with the opening comment of the script that sources this file, unless that comment
# refers to the --help of the program that the script runs.
if [[ ${1:-} == -h || ${1:-} == --help ]]; then
  usage=$(sed -n '1d; /^# shellcheck /d; /^#/!q; s/^# \?//p' "$0")
  [[ $usage == *'ee --help.'* ]] || { echo "$usage" && exit; }
fi

#!/usr/bin/env bash
# The host's side of `coordctl deploy`. It runs as root for as long as the ssh connection lasts, and
# uses only programs that every Debian system has.
#
# A request is a line with a size, and then a tar file of that size. Its member `arguments` names a
# function below and that function's arguments, each ended by a zero byte. No shell parses them.
# A reply is a line with the exit status and a size, and then the output.
set -u
export LC_ALL=C.UTF-8 PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin
umask 022
state=/var/lib/coord-deploy

fact() {
  printf '%s\0' "$1" "$2" "$3"
}

# Changes nothing. The arguments are pairs of a kind of question and a name.
survey() {
  local unit name files=() sums=() modes=()
  local -A answered=()
  # shellcheck source=/dev/null
  fact host system "$(. /etc/os-release && echo "$ID ${VERSION_ID:-} ${ID_LIKE:-}")"
  fact host time "$(date +%s)"
  fact host free "$(df --output=avail --block-size=1M /opt | tail -n 1)"
  fact host addresses "$(hostname -I || true)"
  fact host listening "$(cat /proc/net/tcp /proc/net/tcp6 2>/dev/null | grep ' 0A ' || true)"
  [[ -d /run/systemd/system ]] || return 0
  fact host systemd yes
  for name in deployment origin passwords; do
    [[ ! -e $state/$name ]] || fact host "$name" "$(<"$state/$name")"
  done
  # After an upgrade of Debian, the former Python's packages are still there.
  fact host version "$(find /opt/coord/lib -maxdepth 3 -name 'coord-*.dist-info' -printf '%f\n' |
    sort -V | tail -n 1)"
  if /opt/coord/bin/python -I -c 'import coord' 2>/dev/null; then
    # An installation by hand makes the record outdated.
    [[ /opt/coord/bin/coordd -nt $state/package ]] || fact host package "$(cat "$state/package")"
  fi
  while read -r unit _; do
    set -- "$@" unit "$unit"
  done < <(systemctl list-units --plain --no-legend 'coordd@*' 'coord-agent@*' 'coord-router@*')
  for unit in "$state"/files/* "$state"/pending/*; do
    [[ ! -e $unit ]] || set -- "$@" unit "${unit##*/}"
  done
  while (($#)); do
    case ${answered["$1 $2"]:-$1} in
      yes) ;;
      unit)
        fact active "$2" "$(systemctl is-active -- "$2" || true)"
        fact enabled "$2" "$(systemctl is-enabled -- "$2" 2>/dev/null || true)"
        [[ ! -e $state/pending/$2 ]] || fact pending "$2" "$(<"$state/pending/$2")"
        [[ ! -e $state/files/$2 ]] || fact written "$2" "$(<"$state/files/$2")"
        # systemd creates this link when it starts the unit.
        fact outdated "$2" "$(find "/run/systemd/units/invocation:$2" ! -newer /opt/coord/bin/coordd)"
        ;;
      service)
        # An administrator's own unit cannot be masked.
        [[ -f /etc/systemd/system/$2.service ]] ||
          fact service "$2" "$(systemctl is-active -- "$2") $(systemctl is-enabled -- "$2")"
        ;;
      mount)
        name=$2
        until [[ -e $name ]]; do name=$(dirname "$name"); done
        fact mount "$2" "$(findmnt --noheadings --output OPTIONS --target "$name" | tail -n 1)"
        ;;
      name) getent ahosts -- "$2" >/dev/null || fact unresolved "$2" yes ;;
      versions) fact versions "$2" "$(versions "$2")" ;;
      file) [[ ! -f $2 ]] || files+=("$2") ;;
      text) [[ ! -f $2 ]] || fact text "$2" "$(<"$2")" ;;
      package) fact package "$2" "$(dpkg-query -W -f '${db:Status-Status}' -- "$2" 2>/dev/null)" ;;
      program) fact program "$2" "$(type -P -- "$2" || true)" ;;
      user) fact user "$2" "$(getent passwd -- "$2" || true)" ;;
    esac
    answered["$1 $2"]=yes
    shift 2
  done
  ((${#files[@]})) || return 0
  sha256sum --zero -- "${files[@]}" >sums
  stat -L -c '%a %U %G' -- "${files[@]}" >modes
  mapfile -d '' sums <sums
  mapfile -t modes <modes
  for name in "${!files[@]}"; do fact file "${files[name]}" "${sums[name]::64} ${modes[name]}"; done
}

# The major versions of a database server that are installed, and then those that apt offers.
versions() {
  case $1 in
    postgres)
      find /usr/lib/postgresql/*/bin/postgres | cut -d / -f 5 | sort -rn
      apt-cache search --names-only '^postgresql-[0-9]+$' | sed 's/^postgresql-//; s/ .*//' | sort -rn
      ;;
    mariadb)
      apt-cache policy mariadb-server | grep -m 1 -oP '(Installed|Candidate): (\d+:)?\K\d+\.\d+'
      ;;
    mysql) mysqld --version | grep -v MariaDB | grep -oP 'Ver \K\d+\.\d+' ;;
  esac
}

# Prints lines with a kind of delay and its samples in microseconds. The arguments are the node's
# data directory or an empty string, and then a host and a port for each other node.
measure() {
  local folder=$1 end=$((${EPOCHREALTIME/./} + 1000000)) start round step file
  printf busy
  # On a current server, a round takes half of the default of `assume_busy`.
  for ((round = 0; round < 4 || (round < 100 && ${EPOCHREALTIME/./} < end); round++)); do
    start=${EPOCHREALTIME/./}
    for ((step = 0; step < 10000; step++)); do :; done
    printf ' %d' $((${EPOCHREALTIME/./} - start))
  done
  until [[ -z $folder || -d $folder ]]; do folder=$(dirname "$folder"); done
  if [[ -n $folder ]] && file=$(mktemp "$folder/.coord-deploy.XXXXXX"); then
    exec 3>"$file"
    rm "$file"
    printf '\nfsync'
    for round in 1 2 3 4 5; do
      dd if=/dev/zero of=/dev/fd/3 bs=4k count=1 conv=notrunc,fdatasync 2>&1 |
        awk '/ copied, / { printf " %d", $(NF - 3) * 1000000 }'
    done
  fi
  shift
  while (($#)); do
    printf '\nround_trip'
    # Nothing listens yet, but a refusal takes a round trip too. A firewall leaves no samples.
    # shellcheck disable=SC2016
    timeout 3 bash -c 'for _ in 1 2 3; do
        start=${EPOCHREALTIME/./}
        : <>"/dev/tcp/$0/$1"
        printf " %d" $((${EPOCHREALTIME/./} - start))
      done' "$(getent ahosts "$1" | awk '{ print $1; exit }')" "$2" || true
    shift 2
  done
  echo
}

# The arguments are a label, a host and a port for each attempt. Prints each label with a result.
# The options make a reset end the handshake, so that no server sees or logs a connection.
try_ports() {
  while (($#)); do
    perl -MIO::Socket::IP -MSocket=:all -e '
      my @options = ([IPPROTO_TCP, TCP_DEFER_ACCEPT], [SOL_SOCKET, SO_LINGER, pack "ii", 1, 0]);
      my $result = IO::Socket::IP->new(
        PeerHost => $ARGV[1], PeerPort => $ARGV[2], Timeout => 4, Sockopts => \@options
      ) ? "open" : $!{ECONNREFUSED} ? "refused" : "failed";
      print "$ARGV[0] $result\n"' -- "$1" "$2" "$3" &
    shift 3
  done | cat
}

# Debian would start and enable the packages' own services, such as a PostgreSQL server on the port
# that the agent needs. policy-rc.d prevents the former, and a systemd preset the latter.
install_packages() {
  policy=/usr/sbin/policy-rc.d preset=/run/systemd/system-preset/00-coord-deploy.preset
  [[ ! -e $policy ]] || grep -q 'coordctl deploy' "$policy" || mv "$policy" "$policy.before-coord"
  trap 'rm -f "$preset" "$policy"; [[ ! -e $policy.before-coord ]] || mv "$policy.before-coord" "$policy"' EXIT
  printf '#!/bin/sh\n# coordctl deploy is installing packages.\nexit 101\n' >"$policy"
  chmod 755 "$policy"
  mkdir -p "${preset%/*}"
  echo 'disable *' >"$preset"
  # Without internet access, the lists that the host already has may be enough.
  apt-get -q update || true
  DEBIAN_FRONTEND=noninteractive apt-get -q -o DPkg::Lock::Timeout=300 install --yes --no-remove \
    --no-upgrade --no-install-recommends -- "$@"
  # systemd looks for this library only once, and ignores SocketBindDeny without it.
  [[ " $* " != *' libbpf1 '* ]] || systemctl daemon-reexec
}

# Replaces a file of $state, or removes it if the text is empty.
record() {
  [[ -d $state/files ]] || install -d -m 0700 "$state" "$state/pending" "$state/files"
  if [[ -z $2 ]]; then
    rm -f "$state/$1"
  else
    printf '%s\n' "$2" >"$state/new"
    sync "$state/new"
    mv -T "$state/new" "$state/$1"
  fi
  sync "$(dirname "$state/$1")"
}

make_folder() {
  [[ ! -d $1 ]] || return 0
  make_folder "$(dirname "$1")" "$2"
  if [[ $2 == root ]]; then mkdir "$1"; else install -d -m 0750 -g "$2" "$1"; fi
}

keep_previous() {
  [[ -d $state ]] || install -d -m 0700 "$state"
  rm -f "$state/previous$1"
  mkdir -p "$state/previous${1%/*}"
  [[ ! -e $1 ]] || cp -a "$1" "$state/previous$1"
  [[ ! -e $1 || $1 != *password ]] || record passwords "$(tail -n 99 "$state/passwords"; sha256sum "$1")"
}

# The arguments are a path, a mode and a group for each of the request's members 0, 1, and so on.
# All files are complete before the first is replaced, so a key and its certificate change together.
place() {
  local paths=() path
  while (($#)); do
    make_folder "${1%/*}" "$3"
    keep_previous "$1"
    install -T -m "$2" -o root -g "$3" "${#paths[@]}" "$1.coord-new"
    paths+=("$1")
    shift 3
  done
  ((${#paths[@]})) || return 0
  sync "${paths[@]/%/.coord-new}"
  for path in "${paths[@]}"; do mv -T "$path.coord-new" "$path"; done
  sync "${paths[@]%/*}"
}

remove() {
  local path
  for path; do
    # Another unit that shares the file may have removed it, and its copy must stay.
    [[ ! -e $path ]] || keep_previous "$path"
    rm -f "$path"
  done
}

# Undoes `place` or `remove`.
restore() {
  local path
  for path; do
    if [[ -e $state/previous$path ]]; then
      cp -a "$state/previous$path" "$path.coord-new"
      sync "$path.coord-new"
      mv -T "$path.coord-new" "$path"
    else
      rm -f "$path"
    fi
  done
}

# Keeps package upgrades from starting these services of the distribution.
mask() {
  record masked "$(cat "$state/masked" 2>/dev/null; printf '%s\n' "$@")"
  systemctl mask -- "$@"
}

# Stops a unit for good.
stop() {
  systemctl stop -- "$1"
  systemctl disable -- "$1"
  systemctl reset-failed -- "$1" || true
}

# The arguments are a stopped unit, and files that it may have beside those on record.
forget() {
  local paths=() path
  [[ ! -e $state/files/$1 ]] || mapfile -t paths <"$state/files/$1"
  for path in "${paths[@]}" "${@:2}"; do rm -f "$path" "$path.coord-new" "$state/previous$path"; done
  find /etc/coord-* "/etc/systemd/system/$1.d" -type d -empty -delete || true
  rm -f "$state/files/$1" "$state/pending/$1"
}

# Deletes folders, but nothing that is mounted below them.
delete() {
  local path
  for path; do
    [[ ! -d $path ]] || find "$path/" -xdev -mindepth 1 ! -type d -delete
    find "$path" -xdev -type d -empty -delete || true
  done
}

# Removes what setup-debian has installed. Debian's packages, users and files of others stay.
uninstall() {
  [[ ! -e $state/masked ]] || xargs systemctl unmask -- <"$state/masked"
  rm -f /usr/local/bin/{coordd,coordctl,coord-agent} \
    /etc/systemd/system/{coordd,coord-agent,coord-router}@.service
  rm -rf /opt/coord /usr/local/lib/coord \
    "${state:?}"/{deployment,files,masked,new,origin,package,passwords,pending,previous}
  find /etc/coord "$state" -maxdepth 1 -type d -empty -delete || true
  systemctl daemon-reload
}

run() {
  timeout 30m "$@"
}

# Runs a command on the given number of bytes, which follow the request. Each part of its output is
# a reply with the status 256, so neither has to fit on the disk. The last reply has its messages.
stream() {
  set +e -o pipefail
  # shellcheck disable=SC2016
  head -c "$1" <&7 | {
    "${@:2}" 7<&- 8>&-
    status=$?
    cat >/dev/null
    exit $status
  } | SHELL=/bin/sh split --bytes=4M --filter='cat >part &&
    echo "coord-deploy: reply 256 $(stat -c %s part)" && cat part && echo coord-deploy: ready' >&8
}

# Lasts as long as this script. The operation under way ends even if the connection is lost.
lock() {
  flock --wait 5 9
}

exec 9>/run/coord-deploy.lock
chmod 600 /run/coord-deploy.lock
work=$(mktemp -d /var/tmp/coord-deploy.XXXXXX) || exit
trap 'rm -rf "$work"' EXIT
echo "coord-deploy: ready"
while read -r size; do
  mkdir "$work/request"
  head -c "$size" >"$work/tar" && [[ $(stat -c %s "$work/tar") == "$size" ]] || exit
  tar -xmf "$work/tar" -C "$work/request" --no-same-owner || exit
  mapfile -d '' arguments <"$work/request/arguments"
  (
    set -e
    cd "$work/request"
    [[ ${arguments[0]} == stream ]] || exec 7<&- 8>&-
    [[ ${arguments[0]} == lock ]] || exec 9>&-
    "${arguments[@]}"
  ) 7<&0 8>&1 </dev/null >"$work/output" 2>"$work/errors"
  status=$?
  kept=$((status ? 4000 : 1000000)) # A restore's warnings name all that it has left out.
  [[ $status == 0 && ${arguments[0]} != stream ]] || tail -c "$kept" "$work/errors" >>"$work/output"
  rm -rf "$work/request" "$work/tar"
  echo "coord-deploy: reply $status $(stat -c %s "$work/output")"
  cat "$work/output"
done
